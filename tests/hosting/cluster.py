"""Real hosts in one process, on a development chain and a network in memory."""

import asyncio
import secrets
import shutil
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from itertools import count
from pathlib import Path

from noria.execution.spec.upgrades import has_strangers
from noria.hosting import messages as wire
from noria.hosting.heads import Certificate
from noria.hosting.host.events import Timing
from noria.hosting.host.replica import Replica
from noria.hosting.host.service import Host
from noria.hosting.hub.calls import app_id
from noria.hosting.links import Links
from noria.hosting.protocol import app_protocol
from noria.hosting.runner import Runner
from noria.hosting.version import Update
from noria.node.services.market_access import FinalAccess, NodeAccess
from noria.primitives.concurrency.background import stop_tasks
from noria.work.files.manifest import Folder
from tests.hosting.chain import OWNER, HostingChain, hosting_chain
from tests.network.memory import MemoryNetwork

PATIENT = Timing(silence=30)
"""No host fails, however busy the machine is."""
QUICK = Timing(silence=3, vacancy=4)


class Cluster:
    """`hosts` are the running ones, by address. Gateways and owners get their `Links` from `links`."""

    def __init__(self, folder: Path, chain: HostingChain, runner: Runner, timing: Timing) -> None:
        self.folder, self.chain, self.runner, self.timing = folder, chain, runner, timing
        self.protocol = app_protocol(chain.access.genesis_root)
        self.network = MemoryNetwork((), (self.protocol,), delay=(0, 0.001))
        self.hosts: dict[bytes, Host] = {}
        self._running: dict[bytes, tuple[asyncio.Task, Links]] = {}
        self.owner = self.links()

    def links(self, peer: str = "") -> Links:
        transport = self.network.connect(peer or secrets.token_hex(4))
        return Links(_Access(self.chain.access._chain, transport), transport)

    def peer(self, miner: bytes) -> str:
        return f"peer {list(self.chain.miners).index(miner)}"

    def start(self, miner: bytes, limit: int = 16) -> None:
        key, links = self.chain.miners[miner], self.links(self.peer(miner))
        final, sender = FinalAccess(self.chain.access._chain, None), self.chain.sender(key)
        self.hosts[miner] = host = Host(
            self.folder / miner.hex(),
            key,
            links,
            final,
            sender,
            self.runner,
            timing=self.timing,
            limit=limit,
            has_strangers=lambda timestamp: has_strangers(self.chain.spec, timestamp),
        )
        links.transport.serve(self.protocol.name, host.answer)
        self._running[miner] = asyncio.create_task(host.run()), links

    async def stop(self, miner: bytes, *, loses_disk: bool = False) -> None:
        task, links = self._running.pop(miner)
        del self.hosts[miner]
        await links.transport.close()
        await stop_tasks([task])
        if loses_disk:
            shutil.rmtree(self.folder / miner.hex())

    def replica(self, miner: bytes, name: str = "notes") -> Replica | None:
        return self.hosts[miner].replicas.get(app_id(name))

    async def until(self, is_done: Callable[[], object], seconds: float = 60) -> None:
        """Wait for a condition. Like a real chain, this one makes blocks meanwhile."""
        async with asyncio.timeout(seconds):
            for turn in count(1):
                if is_done():
                    return
                await asyncio.sleep(0.02)
                if turn % 20 == 0:
                    await self.chain.mine()

    def members(self, name: str = "notes") -> tuple[bytes, ...]:
        """Return the members of the newest confirmed head that a running host knows, the leader first."""
        replicas = filter(None, (self.replica(miner, name) for miner in self.hosts))
        heads = [each.record.confirmed.head for each in replicas if each.record.confirmed]
        return max(heads, key=lambda head: head.counter).members if heads else ()

    async def open(self, name: str = "notes", **terms) -> tuple[bytes, ...]:
        """Open an application, and wait until its hosts take part. Return them."""
        hosts = (await self.chain.open(name, **terms)).hosts
        await self.until(lambda: all((r := self.replica(h, name)) and r.record.confirmed for h in hosts))
        return hosts

    async def ask(self, miner: bytes, body, kind=None, name="notes", *, key=OWNER, links=None):
        """Call a host as the owner, as another account, or with None as a stranger."""
        links = links or self.owner
        digest = wire.caller_digest(self.chain.access.genesis_root, links.transport.peer_id)
        answer = await links.call(miner, wire.Call(name, body, key.sign(digest) if key else b""))
        return answer if kind is None else wire.decode(answer, kind)

    async def visit(self, miner: bytes, request: bytes, name="notes", links=None, **fields) -> wire.Response:
        """Send a request to one host, as a gateway that checks nothing."""
        fields = {"time": int(time.time()), "is_read": request.startswith(b"GET"), **fields}
        body = wire.Visit(request, nonce=secrets.token_bytes(16), **fields)
        return await self.ask(miner, body, wire.Response, name, key=None, links=links)

    async def install(
        self, version: Folder, read: Callable[[bytes], bytes], number=1, name="notes", **fields
    ) -> tuple[Certificate, bytes]:
        """Upload a version to the leader alone, and apply it. Return the head and the response."""
        app, leader = await self.chain.app(name), self.members(name)[0]
        missing = (await self.ask(leader, wire.Offer(version.manifest), wire.Missing, name)).ids
        for at in range(0, len(missing), wire.CHUNKS_MAX):
            await self.ask(
                leader, wire.Chunks(tuple(map(read, missing[at : at + wire.CHUNKS_MAX]))), None, name
            )
        update = Update(number, version.id, **fields).signed(app.lease, OWNER)
        answer = await self.ask(leader, wire.Install(update.encode()), wire.Response, name)
        confirmed = Certificate.checked(answer.confirmed, app.lease, app.hosts)
        replicas = [self.replica(host, name) for host in confirmed.head.members]
        await self.until(lambda: all(each.roots == confirmed.head.roots for each in replicas))
        return confirmed, answer.data


class _Access(NodeAccess):
    def _addresses(self, peer: str) -> list[str]:
        return []


@asynccontextmanager
async def hosting_cluster(
    folder: Path, miners: int = 3, timing: Timing = PATIENT, **fields
) -> AsyncIterator[Cluster]:
    """Run a host for each miner. They share one runner."""
    # At the base fee of a quiet chain, even a test's small payments are worth collecting.
    async with hosting_chain(folder / "chain", miners, base_fee_per_gas=7, **fields) as chain:
        await chain.advance(int(time.time()) - chain.now())
        cluster = Cluster(folder, chain, Runner(2), timing)
        try:
            for miner in chain.miners:
                cluster.start(miner)
            yield cluster
        finally:
            for miner in list(cluster.hosts):
                await cluster.stop(miner)
            await cluster.runner.close()
