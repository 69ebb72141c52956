"""A kept child whose operator and three keepers all serve their real RPC. Two keepers must sign."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from noria.childchain.client.history.choice import USUAL_HISTORY
from noria.childchain.client.keepers import reports as keeper_reports
from noria.childchain.client.keepers.directory import NETWORKS_VARIABLE, RpcDirectory
from noria.childchain.client.names import KnownChild
from noria.childchain.client.opening import open_session
from noria.childchain.hub import calls
from noria.childchain.hub.keepers import NamedKeeper, Roster
from noria.childchain.hub.limits import RATE_MAX
from noria.childchain.operator import collector, sequencer
from noria.primitives.types import NOR
from noria.rpc import Backend, RpcConfig, RpcServer
from noria.rpc.methods.child import child_registry
from tests.childchain.keepers.shop import KEEPERS
from tests.childchain.operator.shop import ALICE, HUB, OWNER, POLICY, Shop, settle
from tests.childchain.parent import local_parent
from tests.node.free_ports import free_port

OPERATOR = "operator"


class Town(Shop):
    """A node's name is `OPERATOR` or a keeper's index."""

    def __init__(self, parent, folder):
        super().__init__(parent, folder)
        self.ports = {name: free_port() for name in (OPERATOR, 0, 1, 2)}
        self.roster = Roster(2, tuple(NamedKeeper(KEEPERS[i].address, self.url(i)) for i in range(3)))
        self.child = KnownChild(parent.access.genesis_root, 1, None, self.url(OPERATOR))
        self.nodes, self.stacks, self.steps = {}, {}, []

    def url(self, name):
        return f"http://127.0.0.1:{self.ports[name]}"

    async def start(self, *names):
        for name in names:
            role = {} if name == OPERATOR else {"key": KEEPERS[name], "keeps": True, "policy": None}
            stack = self.stacks[name] = AsyncExitStack()
            directory = await stack.enter_async_context(RpcDirectory())
            node = await stack.enter_async_context(self.node(str(name), directory=directory, **role))
            backend = Backend(node.chain, "noria/test", finality=node, child=node)
            server = RpcServer(backend, RpcConfig(port=self.ports[name]), child_registry())
            await stack.enter_async_context(server)
            self.nodes[name] = node

    async def stop(self, *names):
        for name in names:
            self.nodes.pop(name, None)
            await self.stacks.pop(name).aclose()

    async def pass_time(self, seconds=int(POLICY.commit_seconds)):
        """Let time pass, and let every running node do what is due."""
        await self.parent.advance(seconds)
        for name in sorted(self.nodes, key=lambda each: each != OPERATOR):
            await settle(self.nodes[name])
            await self.nodes[name].follower.settle()

    async def commit_payment(self):
        node = self.nodes[OPERATOR]
        await self.pay(node, ALICE, node.chain.engine.account(node.chain.head.hash, ALICE.address).nonce)
        await self.pass_time()

    @asynccontextmanager
    async def customer(self, wanted=USUAL_HISTORY):
        async with open_session(self.parent.access, self.child, ALICE, self.steps.append, wanted) as session:
            session._clock = self.parent.now
            yield session

    @property
    def said(self):
        return "\n".join(map(str, self.steps))


@pytest.fixture
async def town(tmp_path, monkeypatch):
    """Alice's 100 NOR are in the first batch."""
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "customer"))
    monkeypatch.setenv(NETWORKS_VARIABLE, "127.0.0.1")
    # No time limit may end early on a loaded machine.
    monkeypatch.setattr(sequencer, "ANSWER_SECONDS", 120)
    monkeypatch.setattr(collector, "ATTEMPT_SECONDS", 120)
    monkeypatch.setattr(keeper_reports, "ANSWER_SECONDS", 120)
    monkeypatch.setattr(keeper_reports, "CATCH_UP_SECONDS", 0)
    monkeypatch.setattr("noria.childchain.client.light.session.CATCH_UP_SECONDS", 0)
    async with local_parent(tmp_path / "parent", HUB) as parent:
        town = Town(parent, tmp_path)
        await parent.transact(OWNER, calls.create_kept_call(RATE_MAX, town.roster), HUB.bond_min_wei)
        await parent.transact(
            ALICE, calls.deposit_call(1, ALICE.address, 100 * NOR, town.roster.hash), 101 * NOR
        )
        try:
            await town.start(0, 1, 2, OPERATOR)
            await town.pass_time()
            yield town
        finally:
            await town.stop(*list(town.stacks))
