"""Real chains behind light servers whose answers a test can falsify, in memory and in virtual time."""

import functools
import inspect
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

from noria.account.providers.light.access import LightAccess
from noria.account.providers.light.folder import Memory, read_folder, write_folder
from noria.bindings.sending import TransactionSender
from noria.execution.accounts import dev_accounts
from noria.market.requester.job_contract import JobContract, JobPlan
from noria.network.discovery.peer_lists import socket_of
from noria.network.errors import DialFailed
from noria.network.joining.steps import steps_protocol
from noria.network.light import light_protocol
from noria.network.topics import chain_topics, protocol_specs
from noria.network.transport import peer_id
from noria.node.services.market_access import NodeAccess
from noria.node.sync.light_server import LightServer
from noria.node.sync.step_service import StepService
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from tests.chain.harness import PARAMETERS, PROGRAM, fast_network, running, with_wages
from tests.consensus.world import FAKE
from tests.network.memory import MemoryNetwork
from tests.virtual_time import run_virtually

USER = PrivateKey(dev_accounts()[9].private_key)
SESSION = PrivateKey(b"\x05" * 32)
PLAN = JobPlan(
    program=PROGRAM,
    details=b"",
    budget=NOR,
    share=NOR // 4,
    max_price=10**9,
    miners=1,
    replicas=1,
    public=True,
)


class Server(LightServer):
    """A node's light server under a peer ID of its own. `lies` replaces the answers to kinds of query."""

    def __init__(self, world, node):
        self.seed = bytes([len(world.servers) + 1]) * 32
        self.peer, self.lies, self.asked = peer_id(self.seed), {}, []
        self.address = f"/ip4/127.0.0.1/tcp/{self.seed[0]}/p2p/{self.peer}"
        self.transport = world.memory.connect(self.peer)
        self.access = NodeAccess(node.chain, SimpleNamespace(peer_id="", peers=list))
        super().__init__(node.chain, self.access)
        self.serve(self.transport)
        self.transport.serve(world.steps_protocol, world.steps[node].answer)
        world.servers.append(self)

    async def truth(self, query):
        return await super().reply(query)

    async def reply(self, query):
        self.asked.append(query)
        return await self.lies.get(type(query), self.truth)(query)

    def falsify(self, kind, change):
        """Pass the true answers to one kind of query through `change`."""

        async def lie(query):
            return change(await self.truth(query))

        self.lies[kind] = lie


class World:
    def __init__(self, folder: Path, miners: int, has_wages: bool = True, **parameters):
        self.folder, self.servers, self.laptops, self.warnings = folder, [], [], []
        self.network = network = fast_network(
            folder, miners, parameters=replace(PARAMETERS, epoch_slots=8, **parameters)
        )
        named = [
            replace(each, peer_id=peer_id(bytes([n]) * 32).encode())
            for n, each in enumerate(network.spec.miners, 1)
        ]
        network.spec = replace(network.spec, miners=tuple(named))
        if has_wages:
            network.spec = with_wages(network.spec, 0)

    async def run(self, test, **arguments):
        try:
            await self.start()
            await test(self, **arguments)
        finally:
            for laptop in self.laptops:
                await laptop.close()
            await self.network.stop()

    async def start_nodes(self):
        await running(self.network)

    async def start(self):
        await self.start_nodes()
        self.nodes = self.network.nodes
        self.root = root = self.nodes[0].chain.rules.genesis_root
        self.topics, self.steps_protocol = chain_topics(root), steps_protocol(root).name
        shared = protocol_specs(self.topics, PARAMETERS)
        self.memory = MemoryNetwork(
            (), (light_protocol(root), steps_protocol(root), *shared), delay=(0.02, 0.02)
        )
        self.steps = {node: StepService(node.chain, self.memory.connect("steps")) for node in self.nodes}
        for service in self.steps.values():
            service.start()
        for number in range(4):
            Server(self, self.nodes[number % len(self.nodes)])
        self.honest = self.servers[0].access
        await self.blocks(2)

    async def blocks(self, count):
        last = self.nodes[0].execution.head.number + count
        await self.network.run_until(lambda: self.nodes[0].execution.head.number >= last)

    async def laptop(self, *servers, clock_error=0.0) -> LightAccess:
        """Start a light client that knows these servers, or all."""
        write_folder(
            self.folder / "laptop", self.network.spec, [each.address for each in servers or self.servers]
        )
        folder = read_folder(self.folder / "laptop")
        folder = replace(folder, rules=replace(folder.rules, scheme=FAKE))
        transport = self.memory.connect(f"laptop{len(self.laptops)}")

        async def dial(address):
            raise DialFailed("connection refused")  # All running servers are connected from the start.

        transport.dial = dial
        memory = Memory(self.folder / "memory")
        access = LightAccess(
            folder, memory, transport, self.warnings.append, lambda: self.network.wall() + clock_error
        )
        self.laptops.append(access)
        return await access.start()

    def first(self, laptop) -> Server:
        """The server that gets the laptop's next query."""
        return next(server for server in self.servers if server.peer == laptop.nodes.active[0].peer)

    async def assert_replaced(self, laptop, liar, reason):
        """Assert that the user was told of this liar alone, and that all other servers are now in use."""
        others = {server.peer for server in self.servers} - {liar.peer}
        await self.network.run_until(lambda: {node.peer for node in laptop.nodes.active} == others)
        [warning] = self.warnings
        assert f"node {liar.peer} at {socket_of(liar.address)} lied" in warning
        assert reason in warning


def jobs(access) -> JobContract:
    return JobContract(access, TransactionSender(access, USER))


def in_world(miners: int = 1, *, has_wages: bool = True, **parameters):
    """Run an asynchronous test, whose first argument is a started `World`."""

    def decorate(test):
        @functools.wraps(test)
        def run(tmp_path, **arguments):
            run_virtually(World(tmp_path, miners, has_wages, **parameters).run(test, **arguments))

        first, *others = inspect.signature(test).parameters.values()
        run.__signature__ = inspect.Signature([first.replace(name="tmp_path"), *others])
        return run

    return decorate
