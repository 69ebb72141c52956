"""Challenges, proofs and exits on the real hub."""

import asyncio
from dataclasses import replace

import pytest

from noria.bindings.access import CallReverted, ChainAccessError
from noria.childchain.follower import service as following
from noria.childchain.follower.duties import LEAVER_DUTIES, OPERATOR_DUTIES, WATCHER_DUTIES, Duty
from noria.childchain.follower.service import Follower
from noria.childchain.follower.waits import batch_wait, entry_wait, message_wait
from noria.childchain.hub import calls
from noria.childchain.hub.events import Proven, decode_event, topic_of
from noria.childchain.hub.periods import answer_end, answer_half, window_end
from noria.childchain.hub.views import read_child, read_open_challenges, read_owed
from noria.execution.system_contracts import CHAIN_HUB
from noria.primitives.keys import PrivateKey
from tests.childchain.follower.world import (
    ALICE,
    CHILD,
    MALLORY,
    NOR,
    OPERATOR,
    PAYEE,
    TERMS,
    WATCHER,
    Spy,
    funded_child,
)
from tests.childchain.thief import FRAUDS

pytestmark = pytest.mark.slow


async def proven(world):
    logs = await world.access.logs([CHAIN_HUB], [[topic_of(Proven)]], 0, world.parent.chain.head.number)
    return [decode_event(log) for log in logs]


async def sit_out(world, follower, wait_of, index):
    """Jump to the announced end of each wait, check that it does not end earlier, and return the steps."""
    steps = []
    await follower.settle()
    while wait := wait_of(follower.replica, index):
        assert wait.step not in steps
        assert follower.problem is None
        steps.append(wait.step)
        await world.parent.advance(wait.ends - 1 - world.parent.now())
        await follower.replica.sync()
        assert wait_of(follower.replica, index).ends == wait.ends
        await world.parent.mine()
        await follower.settle()
    return steps


@pytest.mark.long
@pytest.mark.parametrize("kind", FRAUDS)
async def test_a_watcher_removes_a_thief_and_is_paid(world, kind):
    loot = await world.operator.steal(kind, PAYEE, 10 * NOR)
    before = await world.access.balance(WATCHER.address)
    watcher = await world.follower(WATCHER, WATCHER_DUTIES)
    await watcher.settle()
    (challenge,) = watcher.replica.history.open_challenges()
    assert (challenge.batch_hash, challenge.index) == (loot.batch.hash, loot.batch.count - 1)
    assert sum("is false" in line for line in world.reports) == 1
    await world.parent.pass_deadline(answer_end(TERMS, challenge))
    await watcher.settle()
    state = await read_child(world.access, CHILD)
    assert state.operator is watcher.replica.history.operator is watcher.replica.fault is None
    assert state.last_hash == watcher.replica.safe.hash == loot.batch.before
    assert await world.access.balance(WATCHER.address) > before + TERMS.bond_min_wei // 4 - NOR // 100
    assert await world.sent(WATCHER) == 3


async def test_a_true_block_without_a_proof_is_followed_but_removed(world):
    batch = await world.operator.post(*await world.operator.draft_unprovable())
    watcher = await world.follower(WATCHER, WATCHER_DUTIES)
    replica = watcher.replica
    await watcher.settle()
    assert (replica.fault, replica.unprovable.batch, replica.safe.hash) == (None, batch, batch.last_hash)
    with pytest.raises(CallReverted, match="too large"):
        await world.access.call(CHAIN_HUB, await replica.prove_call(batch, 0))
    await world.parent.pass_deadline(answer_end(TERMS, replica.history.challenge(batch, 0)))
    await watcher.settle()
    assert (replica.unprovable, replica.engine.head.hash) == (None, batch.before)


async def test_a_true_block_without_a_proof_stays_after_its_window(world):
    batch = await world.operator.post(*await world.operator.draft_unprovable())
    await world.parent.pass_deadline(window_end(TERMS, batch))
    leaver = await world.follower(ALICE, LEAVER_DUTIES)
    await leaver.settle()
    assert leaver.replica.final.hash == batch.last_hash


async def test_a_refused_proof_ends_in_a_slash_but_only_after_the_deadline(world):
    challenge = await world.challenge(world.first)
    watcher = await world.follower(WATCHER, WATCHER_DUTIES)
    watcher.replica.engine.child_proof = lambda _: b"\xc0"
    await world.parent.pass_deadline(answer_half(TERMS, challenge))
    await watcher.settle()
    assert "cannot prove block 1" in watcher.problem
    await world.parent.pass_deadline(answer_end(TERMS, challenge))
    await watcher.settle()
    assert (watcher.replica.safe.number, watcher.problem) == (0, None)


async def test_a_challenge_is_refunded_if_the_thief_slashes_itself(world):
    loot = await world.operator.steal("mint", PAYEE, NOR)
    own = await world.challenge(loot.batch)
    before = await world.access.balance(WATCHER.address)
    watcher = await world.follower(WATCHER, WATCHER_DUTIES)
    await watcher.settle()
    assert await world.access.balance(WATCHER.address) < before - NOR
    await world.parent.pass_deadline(answer_end(TERMS, own))
    await world.parent.transact(MALLORY, calls.slash_call(loot.batch, 0, world.first))
    await watcher.settle()
    assert await world.access.balance(WATCHER.address) > before - NOR // 100


async def test_a_thief_can_burn_half_of_a_watchers_deposit_and_the_watcher_warns(tmp_path):
    # With so small a bond, one refund uses up what the slash leaves.
    async with funded_child(tmp_path, replace(TERMS, bond_min_wei=NOR)) as world:
        poor = PrivateKey(b"\x09" * 32)
        await world.parent.transact(ALICE, b"", 2 * NOR, to=poor.address)
        true, posted = await world.operator.draft(blocks=3)
        bait = await world.operator.post(replace(true, outbox_root=b"\xfa" * 32), posted)
        own = [await world.challenge(bait, index) for index in (0, 1)]
        watcher = await world.follower(poor, WATCHER_DUTIES)
        assert await watcher.shortage(10 * NOR) is None
        await watcher.settle()
        await world.parent.pass_deadline(answer_end(TERMS, own[0]))
        await world.parent.transact(MALLORY, calls.slash_call(bait, 0, world.first))
        await world.parent.transact(MALLORY, calls.refund_call(bait, 1))
        await watcher.settle()
        lost = 2 * NOR - await world.access.balance(poor.address)
        assert 0 < lost - own[0].deposit // 2 < NOR // 100, "the rest is gas"
        assert "unable to pay for a challenge" in await watcher.shortage(10 * NOR)


async def test_a_late_watcher_uses_any_open_challenge(world):
    loot = await world.operator.steal("outbox-root", PAYEE, NOR)
    await world.challenge(loot.batch, 0)
    await world.parent.pass_deadline(window_end(TERMS, loot.batch))
    await (await world.follower(WATCHER, WATCHER_DUTIES)).settle()
    assert (await read_child(world.access, CHILD)).batches == 1


@pytest.mark.long
@pytest.mark.parametrize("restarts", [False, True])
async def test_calls_that_a_reorganisation_drops_are_made_again(world, restarts):
    loot = await world.operator.steal("mint", PAYEE, NOR)
    watcher = await world.follower(WATCHER, WATCHER_DUTIES)
    for batches, open_challenges in ((2, 1), (1, 0)):
        fork = world.parent.chain.head
        await watcher.settle()
        await world.revert_to(fork)
        if restarts:
            watcher = await world.follower(WATCHER, WATCHER_DUTIES)
        await watcher.settle()
        assert (await read_child(world.access, CHILD)).batches == batches
        assert await read_open_challenges(world.access, loot.batch.hash) == open_challenges
        await world.parent.pass_deadline(answer_end(TERMS, watcher.replica.history.challenge(loot.batch, 1)))
    assert await read_owed(world.access, WATCHER.address) == 0


async def test_a_watcher_without_money_says_so_and_challenges_once_it_has_some(world):
    poor = PrivateKey(b"\x09" * 32)
    loot = await world.operator.steal("mint", PAYEE, NOR)
    watcher = await world.follower(poor, WATCHER_DUTIES)
    await watcher.settle()
    assert "send money to the account" in watcher.problem
    assert message_wait(watcher.replica, 0).ends == window_end(TERMS, loot.batch).time
    await world.parent.transact(ALICE, b"", 2 * NOR, to=poor.address)
    await watcher.settle()
    assert (await read_open_challenges(world.access, loot.batch.hash), watcher.problem) == (1, None)


@pytest.mark.long
@pytest.mark.parametrize("count", [40, pytest.param(1_000, marks=pytest.mark.soak)])
async def test_the_operator_proves_at_once_in_the_order_of_deadlines(world, count):
    batch = await world.operator.commit([world.withdrawal()], blocks=count)
    order = [index * 7 % count for index in range(count)]
    for index in order:
        await world.challenge(batch, index)
    sent = await world.sent(OPERATOR)
    await (await world.follower(OPERATOR, Duty.PROVE)).settle()
    assert [event.index for event in await proven(world)] == order
    assert await world.sent(OPERATOR) == sent + count


@pytest.mark.long
@pytest.mark.parametrize("moment", [answer_half, answer_end])
async def test_a_watcher_proves_in_the_second_half_and_never_slashes_a_true_block(world, moment):
    challenge = await world.challenge(world.first)
    watcher = await world.follower(WATCHER, WATCHER_DUTIES)
    await world.parent.advance(answer_half(TERMS, challenge).time - 1 - world.parent.now())
    await watcher.settle()
    assert await world.sent(WATCHER) == 0
    await world.parent.pass_deadline(moment(TERMS, challenge))
    await watcher.settle()
    assert [event.payee for event in await proven(world)] == [WATCHER.address]


@pytest.mark.long
async def test_batches_are_finalised_up_to_a_limit_or_an_open_challenge(world):
    batches = [await world.operator.commit() for _ in range(20)]
    await world.challenge(batches[-2])
    await world.parent.pass_deadline(window_end(TERMS, batches[-1]))
    follower = await world.follower(WATCHER, Duty.FINALIZE)
    for follower.finalize_until, final in ((2, 2), (None, 19)):
        await follower.settle()
        assert follower.replica.history.final_count() == await world.sent(WATCHER) == final
    assert "batch 20 is challenged" in batch_wait(follower.replica.history, 21).reason
    await (await world.follower(OPERATOR, OPERATOR_DUTIES)).settle()
    assert (await read_child(world.access, CHILD)).final == 21


@pytest.mark.long
@pytest.mark.parametrize(
    ("steals", "first_step"),
    [(False, "waiting for the operator"), (True, "waiting to remove batch 2 and its operator")],
)
async def test_a_user_leaves_alone_and_every_wait_ends_when_announced(world, steals, first_step):
    if steals:
        await world.operator.steal("mint", MALLORY.address, 10 * NOR)
    for _ in range(2):
        await world.force(b"junk", room=250_000)
    queued = await world.force(world.withdrawal(9 * NOR))
    await world.force(b"somebody else's", room=250_000)
    leaver = await world.follower(ALICE, LEAVER_DUTIES)
    leaver.escape_until = queued.index + 1
    steps = await sit_out(world, leaver, entry_wait, 1)
    assert steps == [first_step, "waiting for batch 1 to become final"]
    assert leaver.replica.history.inbox_taken == queued.index + 1
    fresh = await world.replica()
    assert entry_wait(fresh, queued.index) is message_wait(fresh, 0) is None
    await world.claim(fresh.message_proof(0))
    assert await world.access.balance(PAYEE) == 9 * NOR


@pytest.mark.long
async def test_a_new_operator_continues_after_an_escape_from_genesis(world):
    await world.parent.pass_deadline(answer_end(TERMS, await world.challenge(world.first)))
    await world.parent.transact(MALLORY, calls.slash_call(world.first, 0, None))
    leaver = await world.follower(ALICE, LEAVER_DUTIES)
    await leaver.settle()
    await world.parent.transact(OPERATOR, calls.take_call(CHILD), TERMS.bond_min_wei)
    await world.operator.commit([world.withdrawal()])
    assert await sit_out(world, leaver, message_wait, 0) == ["waiting for batch 2 to become final"]
    assert leaver.replica.history.operator == OPERATOR.address


async def test_a_wait_counts_the_blocks_that_a_halted_main_chain_owes(tmp_path):
    async with funded_child(tmp_path, replace(TERMS, block_seconds=1_000)) as world:
        await world.parent.advance(2 * TERMS.window_seconds)
        follower = await world.follower(WATCHER, Duty.FINALIZE)
        await follower.settle()
        assert batch_wait(follower.replica.history, 1).ends == world.parent.now() + 8 * 500
        await world.parent.mine(8)
        await follower.settle()
        assert batch_wait(follower.replica.history, 1) is None


async def test_with_a_clock_a_follower_wakes_an_idle_chain_and_hesitates(world, monkeypatch):
    monkeypatch.setattr(following.random.SystemRandom, "uniform", staticmethod(max))
    now, world.parent.finality_lag = world.parent.now(), 1
    follower = await world.follower(WATCHER, Duty.FINALIZE, clock=lambda: now)
    for seconds, sent, final in (
        (100, 0, 0),
        (TERMS.window_seconds, 1, 0),
        (TERMS.answer_seconds // 8, 2, 1),
    ):
        now += seconds
        world.parent.wait_until(world.parent.chain.now + seconds)
        await follower.settle()
        assert (await world.sent(WATCHER), follower.replica.history.final_count()) == (sent, final)


async def test_a_running_follower_outlasts_its_node(world, monkeypatch):
    monkeypatch.setattr(following, "POLL_SECONDS", 0.01)
    node, lines = Spy(world.access), asyncio.Queue()
    replica = await world.replica(access=node)

    async def head():
        raise ChainAccessError("connection refused")

    node.head = head
    follower = Follower(replica, world.parent.sender(WATCHER), WATCHER_DUTIES, report=lines.put_nowait)
    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(follower.run())
        assert await lines.get() == "cannot read the main chain: connection refused"
        await world.operator.steal("last-hash", PAYEE, NOR)
        del node.head
        assert "claims the last hash" in await lines.get()
        assert await lines.get() == "done: challenge block 3 of batch 2"
        running.cancel()
    assert await world.sent(WATCHER) == 1


async def test_a_thief_that_challenges_its_own_false_block_is_slashed(world):
    loot = await world.operator.steal("mint", PAYEE, NOR)
    await world.parent.pass_deadline(answer_end(TERMS, await world.challenge(loot.batch, 1)))
    await (await world.follower(WATCHER, WATCHER_DUTIES)).settle()
    assert (await read_child(world.access, CHILD)).batches == await world.sent(WATCHER) == 1


@pytest.mark.long
async def test_a_watcher_keeps_its_last_deposit_for_a_false_block(world):
    poor = PrivateKey(b"\x09" * 32)
    await world.parent.transact(ALICE, b"", 2 * NOR, to=poor.address)
    await world.operator.post(*await world.operator.draft_unprovable())
    watcher = await world.follower(poor, WATCHER_DUTIES)
    await watcher.settle()
    assert "keeps its last" in watcher.problem
    loot = await world.operator.steal("mint", PAYEE, NOR)
    await watcher.settle()
    assert await read_open_challenges(world.access, loot.batch.hash) == await world.sent(poor) == 1


async def test_a_follower_that_is_behind_proves_while_it_catches_up(world, monkeypatch):
    monkeypatch.setattr(following, "CHECK_SECONDS", 0)
    follower = await world.follower(OPERATOR, Duty.PROVE)
    await world.operator.commit()
    last = await world.operator.commit()
    await world.challenge(world.first)
    challenged = world.parent.chain.head.number
    open_at_the_end = []

    async def adopt(header):
        if header.hash == last.last_hash:
            await world.access.wait_head(challenged, 60)
            open_at_the_end.append(await read_open_challenges(world.access, world.first.hash))

    follower.replica.adopt = adopt
    await follower.step()
    assert open_at_the_end == [0]
