"""Neither a stranger's tip nor a tight balance keeps a follower from its duties."""

import pytest

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.sending import TransactionSender
from noria.bindings.transactions import sign_transaction
from noria.childchain.follower.duties import OPERATOR_DUTIES, WATCHER_DUTIES
from noria.childchain.hub.prices import challenge_deposit
from noria.execution.fees import DEFAULT_TIP
from noria.primitives.keys import PrivateKey
from noria.rpc import Backend, RpcConfig, RpcServer
from noria.rpc.methods import eth
from tests.childchain.follower.world import ALICE, MALLORY, NOR, OPERATOR, PAYEE

GENEROUS = 2 * 10**13
WATCHER = PrivateKey(b"\x09" * 32)


@pytest.fixture
async def node(world, monkeypatch):
    """A node that suggests whatever was paid last, as those of release 0.2.0 do."""
    monkeypatch.setattr(eth, "capped_tip", lambda suggestion, _: suggestion)
    async with (
        RpcServer(Backend(world.parent.chain, "noria/test"), RpcConfig(port=0)) as server,
        RpcAccess(server.http_url) as access,
    ):
        yield access


async def tip_generously(world, node):
    await world.parent.mine(20)
    fields = {"tip": GENEROUS, "fee": 2 * GENEROUS, "gas": 21_000, "to": PAYEE, "value": 0, "data": b""}
    raw = sign_transaction(MALLORY, chain_id=node.chain_id, nonce=await world.sent(MALLORY), **fields)
    await world.parent.chain.wait_for_transaction(await world.access.send(raw), 30)
    assert (await node.asked_tip(), await node.tip()) == (GENEROUS, DEFAULT_TIP)


@pytest.mark.long
async def test_a_watcher_challenges_despite_a_strangers_tip(world, node):
    await world.parent.transact(ALICE, b"", 5 * NOR, WATCHER.address)
    await world.operator.steal("mint", PAYEE, 10 * NOR)
    await tip_generously(world, node)
    watcher = await world.follower(WATCHER, WATCHER_DUTIES, node)
    await watcher.settle()
    assert watcher.replica.history.open_challenges(), watcher.problem


@pytest.mark.long
async def test_a_proof_stays_cheap_despite_a_strangers_tip(world, node):
    await world.challenge(await world.operator.commit(await world.operator.heavy_calls()))
    await tip_generously(world, node)
    before = await node.balance(OPERATOR.address)
    follower = await world.follower(OPERATOR, OPERATOR_DUTIES, node)
    await follower.settle()
    assert not follower.replica.history.open_challenges()
    assert before - await node.balance(OPERATOR.address) < NOR // 20


async def test_a_watcher_gives_up_its_margin_to_challenge_a_false_block(world, node):
    await world.operator.steal("mint", PAYEE, 10 * NOR)
    base_fee = 100 * DEFAULT_TIP
    await world.parent.transact(ALICE, b"", challenge_deposit(base_fee) + NOR, WATCHER.address)
    world.parent.chain.choose(base_fee=base_fee)
    await world.parent.mine()
    watcher = await world.follower(WATCHER, WATCHER_DUTIES, node)
    await watcher.settle()
    assert watcher.replica.history.open_challenges(), watcher.problem


async def test_the_fee_cap_falls_to_what_the_balance_allows(world, node):
    money = 21_000 * ((await node.head()).base_fee + DEFAULT_TIP // 2)
    await world.parent.transact(ALICE, b"", money + 5, WATCHER.address)
    result = await TransactionSender(node, WATCHER).send_call(MALLORY.address, b"", 5, gas=21_000)
    assert result.ok
    assert result.fee + await node.balance(WATCHER.address) == money
