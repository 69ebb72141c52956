"""What `test_leases.py` shares with other tests."""

import asyncio
from dataclasses import dataclass, field
from itertools import count

import pytest

from noria.cluster import messages
from noria.cluster.messages import SANDBOX, Ended, Failed, Join, Offer, Put, Report, Take, encode
from noria.cluster.miner import spool
from noria.cluster.miner.attempts import AttemptSupervisor
from noria.cluster.miner.server import FleetServer
from noria.cluster.miner.work import ResourceNeed
from noria.cluster.tickets import TicketStore
from noria.primitives.releases import own_version

GIB = 1 << 30
CALL = "call"


@dataclass
class Named:
    """Work whose order is its name."""

    name: bytes
    need: ResourceNeed = field(default_factory=ResourceNeed)
    account: bytes = b"alice"
    marks: frozenset = frozenset()
    on_log: object = None
    seconds_max = 1000
    put_bytes_max = 100

    async def order(self, lease):
        return self.name

    async def read(self, lease, name, offset):
        return self.name

    async def accept(self, lease, result):
        return lease.file.read_bytes() if lease.file else result


async def settle():
    for _ in range(16):
        await asyncio.sleep(0)


class Miner:
    def __init__(self, folder):
        self.now = 0.0
        self.tickets = TicketStore(folder)
        self.tickets.publish(["/ip4/127.0.0.1/tcp/1/p2p/unused"])
        self.ticket = self.tickets.issue(native=True)
        self.attempts = AttemptSupervisor(spool.UploadSpool(folder / "spool"), lambda: self.now, lambda: None)
        self.attempts.spool.open()
        self.server = FleetServer(self.attempts, self.tickets)
        self.peers = count()
        self.tasks = []

    def run(self, name=b"a", *arguments, **fields):
        self.tasks.append(asyncio.create_task(self.attempts.run(Named(name, *arguments, **fields))))
        return self.tasks[-1]

    async def join(self, cores=1, memory=64 * GIB, gpus=(), seconds=None, ticket=None):
        agent = Puppet(self.server, f"peer-{next(self.peers)}")
        offer = Offer(f"{agent.peer}\x1b", cores, memory, frozenset({SANDBOX, CALL}), gpus)
        agent.joined = await agent.ask(
            Join((ticket or self.ticket).secret, own_version(), encode(offer), seconds)
        )
        return agent

    async def wait(self, seconds, *polling):
        self.now += seconds
        for agent in polling:
            await agent.poll()
        self.server.sweep()
        await settle()


class Puppet:
    def __init__(self, server, peer):
        self.server = server
        self.peer = peer
        self.held = {}
        self.numbers = count(1)

    @property
    def session(self):
        return self.joined.session

    async def ask(self, request):
        await settle()
        answer = await self.server.answer(self.peer, encode(request))
        await settle()
        return answer

    async def poll(self):
        held = frozenset(order.lease for order in self.held.values())
        return await self.ask(Take(self.session, next(self.numbers), held, frozenset()))

    async def take(self):
        """Accept and confirm the new orders, and return their names."""
        orders = {order.body: order for order in (await self.poll()).start}
        self.held |= orders
        await self.poll()
        return list(orders)

    async def end(self, name=b"a", data=b"done", **fields):
        event = (Failed if isinstance(data, str) else Ended)(self.held.pop(name).lease, data, **fields)
        return await self.ask(Report(self.session, next(self.numbers), [event]))

    async def put(self, name, size, offset, data):
        return await self.ask(Put(self.session, self.held[name].lease, size, offset, data))


@pytest.fixture
async def miner(tmp_path, monkeypatch):
    monkeypatch.setattr(messages, "POLL_SECONDS", 0)
    monkeypatch.setattr(spool, "FREE_BYTES_MIN", 0)
    miner = Miner(tmp_path)
    yield miner
    for task in miner.tasks:
        task.cancel()
    await asyncio.gather(*miner.tasks, return_exceptions=True)
    await miner.attempts.spool.close()
