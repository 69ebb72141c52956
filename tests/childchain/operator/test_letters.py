"""An operator and its followers on a child with `Portal`, whose letters do not wait for finality."""

from dataclasses import replace

import pytest

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.portal import calls as portal_calls
from noria.bindings.portal.letters import Letter
from noria.childchain.hub import calls
from noria.childchain.hub.limits import RATE_MIN
from noria.childchain.operator import sequencer
from noria.childchain.operator.policy import Policy
from noria.execution.spec.hub_parameters import GROUP_HUB, LOCAL_HUB, MAIN_HUB
from noria.execution.system_contracts import MEMBERS, PORTAL
from noria.primitives.hashes import keccak256
from noria.primitives.types import NOR
from tests.childchain.operator.shop import (
    ALICE,
    BOB,
    CAROL,
    HUB,
    OWNER,
    POLICY,
    Shop,
    balance,
    serving,
    settle,
)
from tests.childchain.parent import local_parent

pytestmark = pytest.mark.slow


@pytest.fixture
async def farm(tmp_path, monkeypatch):
    """A child in which Alice has deposited. After that, no block of the main chain becomes final."""
    monkeypatch.setattr(sequencer, "ANSWER_SECONDS", 120)
    async with local_parent(tmp_path / "parent", HUB) as parent:
        await parent.transact(OWNER, calls.create_call(RATE_MIN, portal=True), HUB.bond_min_wei)
        farm = Shop(parent, tmp_path)
        await farm.deposit(ALICE)
        final = parent.chain.head
        await parent.mine()
        monkeypatch.setattr(parent.access._chain, "payload_at", lambda _: final)
        yield farm


async def post(farm, data=b"hello") -> Letter:
    call = portal_calls.send_call(1, BOB.address, data, 0)
    [queued] = await farm.parent.transact(CAROL, call, NOR, PORTAL)
    return Letter.decode(queued.entry.raw)


def has_arrived(node, letter) -> bool:
    return any(node.chain.engine.storage(node.chain.head.hash, PORTAL, keccak256(bytes(32) + letter.hash)))


@pytest.mark.long
async def test_a_letter_waits_for_ten_blocks_and_takes_only_earlier_deposits_along(farm):
    async with farm.node() as node:
        await farm.deposit(BOB)
        letter, block = await post(farm), farm.parent.chain.head
        await farm.deposit(CAROL)
        await farm.parent.mine(8)
        await settle(node)
        assert (has_arrived(node, letter), balance(node, BOB)) == (False, 0)
        await farm.parent.mine()
        await settle(node)
        assert (has_arrived(node, letter), balance(node, BOB)) == (True, 100 * NOR)
        await farm.parent.mine(20)
        await farm.commit(node)
        assert (balance(node, CAROL), node.chain.head.parent_beacon_block_root) == (0, block.hash)


def test_only_a_local_network_needs_fewer_confirmations():
    hubs = (MAIN_HUB, GROUP_HUB, LOCAL_HUB)
    assert [Policy.of(hub.force_seconds).confirmations for hub in hubs] == [10, 10, 4]


async def test_an_operator_can_let_letters_wait_for_finality(farm):
    async with farm.node(policy=replace(POLICY, confirmations=None)) as node:
        letter = await post(farm)
        await farm.parent.mine(30)
        await settle(node)
        assert not has_arrived(node, letter)
        await farm.parent.advance(HUB.force_seconds // 2)
        await settle(node)
        assert has_arrived(node, letter)


@pytest.mark.long
@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
async def test_the_child_survives_a_reorganisation_past_its_anchor(farm, restarts):
    async def reorganise():
        await farm.parent.revert_to(before)
        await farm.parent.mine(15)

    async def check(node):
        await settle(node)
        assert (has_arrived(node, lost), balance(node, BOB)) == (False, 11)
        assert node.replica.history.last_letter_block(10**6) is None
        again = await post(farm, b"again")
        await farm.parent.mine(10)
        await farm.commit(node)
        await settle(follower)
        assert follower.chain.head.hash == node.chain.head.hash
        assert (has_arrived(follower, lost), has_arrived(follower, again)) == (False, True)
        assert (follower.replica.fault, node.replica.history.operator) == (None, OWNER.address)

    async with farm.follower() as follower:
        async with farm.node() as node:
            before, lost = farm.parent.chain.head.hash, await post(farm)
            await farm.parent.mine(10)
            await settle(node)
            await farm.pay(node, ALICE, 0, value=1)
            await farm.commit(node)
            await farm.pay(node, ALICE, 1, value=10)
            await settle(follower)
            assert has_arrived(follower, lost)
            await reorganise()
            if not restarts:
                await check(node)
        if restarts:
            async with farm.node() as node:
                await check(node)


async def test_a_follower_replaces_signed_blocks_whose_anchor_is_gone(farm):
    async with (
        farm.node() as node,
        serving(node) as operator,
        RpcAccess(operator.url) as upstream,
        farm.follower(upstream) as follower,
    ):
        before, lost = farm.parent.chain.head.hash, await post(farm)
        await farm.parent.mine(10)
        await node.follower.step()
        await node.operator.sequencer.follow_parent()
        await farm.pay(node, ALICE, 0, value=1)
        await follower.step()
        assert await follower.upstream.fetch()
        assert (has_arrived(follower, lost), follower.replica.history.inbox_taken) == (True, 1)
        await farm.parent.revert_to(before)
        await farm.parent.mine(15)
        await settle(node)
        await follower.step()
        await follower.upstream.fetch()
        assert follower.chain.head.hash == node.chain.head.hash
        assert (has_arrived(follower, lost), balance(follower, BOB)) == (False, 1)


async def test_portal_takes_money_and_followers_know_its_letters(farm):
    async with farm.node() as node:
        [refusal] = await node.submit([farm.sign(ALICE, 0, MEMBERS, 1, gas=50_000)])
        assert refusal.kind == "wrong-chain"
        data = portal_calls.send_call(0, BOB.address, b"up", 0)
        await farm.pay(node, ALICE, 0, PORTAL, NOR, data=data, gas=2_000_000)
        await farm.commit(node)
        [message] = node.replica.messages(sender=PORTAL)
        assert (message.value, message.chain > 2**64) == (NOR, True)


@pytest.mark.parametrize(("to", "words"), [(PORTAL, "has no Portal"), (MEMBERS, "on the main chain")])
async def test_an_older_child_refuses_money_for_newer_contracts(shop, to, words):
    async with shop.node() as node:
        [refusal] = await node.submit([shop.sign(ALICE, 0, to, 1)])
        assert (refusal.kind, words in refusal.message) == ("wrong-chain", True)
        await shop.pay(node, ALICE, 0, to)
