"""A group of four miners that host services, as their nodes assemble them."""

import asyncio
import math
import sqlite3
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from noria.bindings.members import is_member, retire, vouch
from noria.bindings.sending import TransactionSender
from noria.hosting.heads import Head
from noria.hosting.host.service import Host
from noria.hosting.host.store import FREE_BYTES_MIN
from noria.hosting.hub.calls import app_id
from noria.hosting.hub.views import App
from noria.hosting.links import Links
from noria.hosting.protocol import app_protocol
from noria.hosting.services.host.consent import ServiceMachine
from noria.hosting.services.host.server import ServiceServer
from noria.hosting.services.host.supervisor import Supervisor
from noria.hosting.services.messages import service_links
from noria.hosting.services.probe import await_answer
from noria.hosting.services.protocol import service_protocol
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.machine import MachineSettings
from noria.jail.mounts.view import View
from noria.node.services.hosting import assemble_host
from noria.primitives.concurrency.background import stop_tasks
from tests.hosting.chain import OWNER, STRANGER
from tests.simulation.kernel.chain import ChainView
from tests.simulation.kernel.network import SimulatedTransport
from tests.simulation.kernel.processes import Computer, Process
from tests.simulation.kernel.trace import now, say
from tests.simulation.kernel.world import World
from tests.simulation.services.database import Database
from tests.simulation.services.jail import DATABASE, IDLE_CORES, START_SECONDS, Jail
from tests.simulation.services.sandbox import Sandbox

NAME = "notes"
MEMBER = STRANGER
"""A member that is neither the owner nor a host."""
ROLES = ("leader", "second", "third", "spare")
"""Stories name hosts by their present role. A host that the others have dropped is the third."""


@dataclass
class Miner:
    """One miner's computer, and the node that runs on it or has run last."""

    computer: Computer
    process: Process | None = None
    host: Host | None = None
    services: ServiceServer | None = None
    reserved_bytes: int = 0
    tasks: tuple[asyncio.Task, ...] = ()


@dataclass
class Loss:
    """A miner that is for good ``dead``, ``full``, ``expelled``, or ``unwilling`` to run the service."""

    number: int
    how: str
    expelled_at: float = math.inf


class Group:
    """Starts and stops the nodes, and follows the service on the chain.

    Attributes
    ----------
    app
        The service in the newest block, or None before it is opened.
    led_since
        When the chain has last shown another leader or lease.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.keys = list(world.chain.direct.miners.values())
        self.addresses = [key.address for key in self.keys]
        self.miners = [Miner(world.computer(f"host{number}")) for number in range(len(self.keys))]
        self.jails: list[Jail] = []
        self.database = Database(world)
        self.cores = IDLE_CORES
        self.app: App | None = None
        self.led_since = 0.0
        self.loss: Loss | None = None
        self.process = Process("group", world.computer("elsewhere"))
        """Runs what no fault stops: the founders and the visitors."""
        self.transport: SimulatedTransport | None = None

    @classmethod
    async def create(cls, world: World) -> "Group":
        chain = await world.create_chain(len(ROLES))
        group = cls(world)
        # The yes of an expelled founder no longer counts.
        for founder in group.keys[:2]:
            for account in (OWNER, MEMBER):
                await vouch(chain.direct.sender(founder), account.address, True)
        await chain.start()
        for number in range(len(group.miners)):
            group.start(number)
        await group.process.spawn(group._connect())
        group.process.serve(group._follow())
        return group

    def protocols(self) -> list:
        root = self.world.chain.direct.access.genesis_root
        return [app_protocol(root), service_protocol(root)]

    def supervisor(self, number: int) -> Supervisor | None:
        return self.miners[number].services.supervisor(app_id(NAME))

    def number_of(self, role: str) -> int:
        known = [*self.app.term.members, *self.app.hosts] if self.app else []
        order = list(dict.fromkeys([*known, *self.addresses]))
        return self.addresses.index(order[ROLES.index(role)])

    def newest_head(self) -> Head | None:
        """Return the newest head of the present lease that any host knows to be confirmed."""
        replicas = [miner.host.replicas.get(app_id(NAME)) for miner in self.miners if miner.host]
        heads = [each.record.confirmed.head for each in replicas if each and each.record.confirmed]
        present = [head for head in heads if head.lease == self.app.lease]
        return max(present, key=lambda head: head.counter, default=None)

    @property
    def is_stranded(self) -> bool:
        """Whether the lost miner is one of only two members. A change needs both, so none can follow."""
        if self.loss is None:
            return False
        head = self.newest_head()
        members = head.members if head and head.term == self.app.term.hash else self.app.term.members
        return len(members) == 2 and self.addresses[self.loss.number] in members

    def reasons(self) -> list[str]:
        """Return what the living hosts say about the service."""
        supervisors = [self.supervisor(n) for n, miner in enumerate(self.miners) if not miner.process.is_dead]
        found = []
        for each in filter(None, supervisors):
            # A supervisor outlives its closed store by a moment, in which its host refuses all requests.
            with suppress(sqlite3.ProgrammingError):
                found.append(f"{each.status().phase}: {each.status().reason}")
        return found

    def start(self, number: int) -> None:
        """Start a miner's node, unless it runs or is dead for good."""
        miner = self.miners[number]
        if self.loss == Loss(number, "dead"):
            return
        if miner.process is None or miner.process.is_dead:
            miner.process = Process(miner.computer.name, miner.computer)
            miner.process.serve(self._run_node(number))

    async def shut_down(self, number: int) -> None:
        """Stop a node cleanly, in the node's own order."""
        miner = self.miners[number]

        async def stop() -> None:
            say("shuts down")
            for task in reversed(miner.tasks):
                await stop_tasks([task])

        await miner.process.run(stop())

    def lose(self, number: int, how: str) -> None:
        miner = self.miners[number]
        say(miner.computer.name, "is", how, "for good")
        self.loss = Loss(number, how)
        if how == "dead":
            miner.process.kill()
        elif how == "full":
            self.free_disk(miner.computer)
        elif how == "expelled":
            self.process.serve(self._expel(number))

    def load(self, cores: float) -> None:
        """Let each server keep this many cores busy."""
        self.cores = cores
        for jail in self.jails:
            jail.cpu_seconds()
            jail.cores = cores

    def free_disk(self, computer: Computer) -> None:
        """Let writes succeed. A disk that is full for good keeps less than a host leaves to its node."""
        is_full = self.loss and self.loss.how == "full" and self.miners[self.loss.number].computer is computer
        computer.free_bytes = FREE_BYTES_MIN // 2 if is_full else Computer.free_bytes

    def calm(self) -> None:
        """End all faults but the `loss`."""
        self.world.calm()
        self.load(IDLE_CORES)
        for number, miner in enumerate(self.miners):
            self.free_disk(miner.computer)
            self.start(number)

    async def _expel(self, number: int) -> None:
        """All miners are founders, so the others retire this one."""
        access = ChainView(self.world.chain, self.transport)
        final = ChainView(self.world.chain, self.transport, is_final=True)
        address = self.addresses[number]
        voters = [TransactionSender(access, key) for key in self.keys if key.address != address]
        # A vote fails if a node takes its nonce, and a reorganisation can undo it.
        while await is_member(final, address):
            if await is_member(access, address):
                await asyncio.gather(
                    *(retire(each, address, True) for each in voters), return_exceptions=True
                )
            await asyncio.sleep(1)
        say("the expulsion is final")
        self.loss.expelled_at = now()

    async def refresh(self) -> None:
        """Read the service in the newest block."""
        old, self.app = self.app, await self.world.chain.direct.app(NAME)
        if _lead_of(old) != _lead_of(self.app):
            self.led_since = now()

    async def _connect(self) -> None:
        self.transport = SimulatedTransport(self.world.network, "gateway", self.protocols())

    async def _follow(self) -> None:
        while True:
            await asyncio.sleep(1.01 - now() % 1)
            await self.refresh()

    async def _run_node(self, number: int) -> None:
        miner = self.miners[number]
        key = self.keys[number]
        chain = self.world.chain
        transport = SimulatedTransport(self.world.network, f"peer {number}", self.protocols())
        access = ChainView(chain, transport)
        links = Links(access, transport)
        policy = ConnectionPolicy.parse(DATABASE)
        settings = MachineSettings(
            miner.computer.folder, 8, 4 << 30, 64 << 20, niceness=0, connections=policy
        )
        reserve = partial(setattr, miner, "reserved_bytes")

        async def serves(account: bytes) -> bool:
            return self.loss != Loss(number, "unwilling") and await is_member(access, account)

        miner.host, miner.services = assemble_host(
            miner.computer.folder,
            chain.direct.spec,
            TransactionSender(access, key),
            key,
            links,
            service_links(links),
            ChainView(chain, transport, is_final=True),
            Sandbox(),
            ServiceMachine(settings, View((), (), ()), None, serves, reserve, await_answer),
            limit=16,
            start_jail=partial(self._start_jail, number),
        )
        miner.tasks = asyncio.create_task(miner.host.run()), asyncio.create_task(miner.services.run())
        await asyncio.gather(*miner.tasks)

    async def _start_jail(self, number: int, folder, data, *_, access, **__) -> Jail:
        lease = self.miners[number].host.replicas[app_id(NAME)].record.term.lease
        supervisor = self.supervisor(number)
        await asyncio.sleep(START_SECONDS)
        jail = Jail(len(self.jails), number, lease, data)
        jail.supervisor = supervisor
        jail.cores = self.cores
        if DATABASE in access.destinations:
            jail.relay(access.gate, self.database.note_write)
        self.jails.append(jail)
        return jail


def _lead_of(app: App | None) -> object:
    return app and (app.lease, app.term.members[:1])
