"""A feed and a child chain, each chain behind its real RPC server."""

import json
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from types import SimpleNamespace

import pytest

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.sending import TransactionSender
from noria.childchain.client.names import KnownChild, remember_child
from noria.childchain.hub import calls
from noria.childchain.node.service import ChildNode
from noria.childchain.operator import sequencer
from noria.execution.system_contracts import CHAIN_HUB
from noria.oracle.client import mirror_keeper
from noria.oracle.client.mirror_keeper import MirrorKeeper
from noria.oracle.mirror import update_call
from noria.oracle.terms import FeedDefinition, FeedTerms
from noria.primitives.addresses import create_address
from noria.primitives.hexes import parse_data
from noria.primitives.types import NOR, ZERO_HASH
from noria.rpc import Backend, RpcConfig, RpcServer
from tests.childchain.operator.shop import ALICE, CAROL, HUB, OWNER, POLICY, Shop, serving, settle
from tests.oracle.chain import oracle_chain

FEED = FeedDefinition(ZERO_HASH, b"ETH-USD", FeedTerms(10, 600, 0, 1000), (CAROL.address,))


@dataclass
class World:
    shop: Shop
    node: ChildNode
    main: RpcAccess
    operator: RpcAccess
    child: KnownChild
    rounds: list = field(default_factory=list)

    def keeper(self, key=ALICE, feed=FEED, **options):
        return MirrorKeeper(self.main, self.operator, self.child, feed, key, **options)

    async def post(self, value, feed=FEED):
        """Report a value, and let enough time pass for the child to adopt a new anchor."""
        self.rounds.append(await self.shop.parent.post(feed, value, [CAROL]))
        await self.advance(int(POLICY.commit_seconds))

    async def advance(self, seconds):
        await self.shop.parent.advance(seconds)
        await settle(self.node)

    async def anchor(self):
        assert await self.node.operator.sequencer.refresh()

    async def keep(self, feed=FEED):
        """Run a new keeper until it waits, and return what it has found."""
        keeper = self.keeper(feed=feed)
        await until_waiting(keeper)
        return keeper.mirrored

    def proof(self, account=FEED.address, slot=0, block=None):
        """Return the arguments of `update` for the anchor of the child's head."""
        head, engine = self.node.chain.head, self.shop.parent.chain.engine
        block = block or head.parent_beacon_block_root
        found = json.loads(engine.proof_json(block, account, [slot.to_bytes(32)]))
        return {
            "anchored_at": head.timestamp,
            "header": engine.header(block).rlp(),
            "account_proof": [*map(parse_data, found["accountProof"])],
            "storage_proof": [*map(parse_data, found["storageProof"][0]["proof"])],
        }

    async def update(self, mirror, proof):
        return await TransactionSender(self.operator, ALICE).send_call(mirror, update_call(**proof), 0)

    async def deposit(self, key):
        await self.shop.parent.sender(key).send_call(CHAIN_HUB, calls.deposit_call(1, key.address), NOR)

    async def sent(self):
        return await self.operator.mined_nonce(ALICE.address)


async def until_waiting(keeper):
    for _ in range(10):
        if reason := await keeper.step():
            return reason
    raise AssertionError("the keeper does not come to rest")


async def deploy(access, code):
    address = create_address(ALICE.address, await access.nonce(ALICE.address))
    await TransactionSender(access, ALICE).send_call(b"", code, 0)
    return address


@asynccontextmanager
async def mirror_world(folder):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_DATA_HOME", str(folder / "home"))
        patch.setattr(sequencer, "ANSWER_SECONDS", 120)
        patch.setattr(mirror_keeper, "POLL_SECONDS", 0.001)
        async with oracle_chain(folder / "parent", reporters=0, hub=HUB) as parent:
            await parent.sender(OWNER).send_call(CHAIN_HUB, calls.create_call(), HUB.bond_min_wei)
            await parent.sender(OWNER).send_call(CHAIN_HUB, calls.deposit_call(1, ALICE.address), 100 * NOR)
            await parent.open(FEED)
            shop = Shop(parent, folder)
            final = lambda: parent._final("finalized").hash  # noqa: E731
            backend = Backend(
                parent.chain, "noria/test", finality=SimpleNamespace(safe=final, finalized=final)
            )
            async with (
                RpcServer(backend, RpcConfig(port=0)) as server,
                RpcAccess(server.http_url) as main,
                shop.node() as node,
                serving(node) as rpc,
                RpcAccess(rpc.url) as operator,
            ):
                remember_child(child := KnownChild(main.genesis_root, 1, "shop", rpc.url))
                yield World(shop, node, main, operator, child)
