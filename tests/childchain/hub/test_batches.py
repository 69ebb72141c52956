"""Creating a child, and committing and finalising its batches."""

from dataclasses import replace

import pytest

from noria.childchain.hub import calls, events, periods, prices, views
from noria.childchain.hub.limits import RATE_MAX
from noria.childchain.messages import EMPTY_OUTBOX_ROOT, blocks_root
from noria.childchain.rules import MAX_BATCH_BYTES, MAX_WORK
from noria.execution.spec.hub_parameters import LOCAL_HUB
from noria.execution.system_contracts import CHAIN_HUB
from noria.primitives.types import NOR, ZERO_HASH
from tests.childchain.hub.readers import read_view
from tests.childchain.hub.world import (
    BOND,
    FALSE,
    HUB,
    OPERATOR,
    RECIPIENT,
    STRANGER,
    Draft,
    World,
    call,
    overriding,
    refused,
)

pytestmark = pytest.mark.usefixtures("both_sides")


def test_children_are_numbered_and_start_at_the_genesis(world):
    with refused("bond is too small"):
        world.create(BOND - 1)
    first, second = world.create(), world.create(BOND + 1)
    assert (first.number, second.number, world.read(views.read_count)) == (1, 2, 2)
    state = second.state
    assert (state.operator, state.bond, state.created) == (
        OPERATOR.address,
        BOND + 1,
        world.engine.head.number,
    )
    assert state.last_hash == second.engine.genesis_hash
    assert world.read(views.read_child, 0) is world.read(views.read_child, 3) is None


def test_the_numbers_end_before_chain_ids_overlap(world):
    def create(count):
        overrides = overriding(CHAIN_HUB, "ChainHub", "count", count)
        return call(
            world.engine, world.mine().hash, CHAIN_HUB, calls.create_call(), BOND, state_overrides=overrides
        )

    assert int.from_bytes(create(2**24 - 2)) == 2**24 - 1
    with refused("too many children"):
        create(2**24 - 1)


def test_the_hub_fills_in_who_committed_and_when(world, child):
    with refused("only the operator"):
        child.commit(key=STRANGER)
    draft, at = child.draft([], []), world.next
    batch = child.commit(draft, operator=RECIPIENT, time=1, number=1).batch
    assert batch == replace(draft.batch, operator=OPERATOR.address, time=at.timestamp, number=at.number)
    assert world.read(views.read_batch_hash, 1, 1) == batch.hash
    with refused("does not follow"):
        child.commit(draft)


@pytest.mark.long
@pytest.mark.parametrize(
    ("field", "change", "reason"),
    [
        ("child", 1, "only the operator"),
        ("n", 1, "does not follow"),
        ("first", 1, "does not follow"),
        ("before", FALSE, "does not follow"),
        ("last", 1, "do not match"),
        ("last", -1, "do not match"),
        ("blocks_root", FALSE, "do not match"),
        ("first_time", -1, "do not match"),
        ("last_time", -1, "do not match"),
        ("anchor", -1, "unknown anchor"),
        ("anchor_hash", FALSE, "unknown anchor"),
        ("inbox", -1, "wrong inbox"),
        ("inbox_hash", FALSE, "wrong inbox"),
    ],
)
def test_a_false_field_is_refused(child, field, change, reason):
    draft = child.draft([], [])
    with refused(reason):
        child.commit(draft, **{field: change if change == FALSE else getattr(draft.batch, field) + change})


def test_zero_is_not_the_hash_of_what_does_not_exist(child):
    with refused("unknown anchor"):
        child.commit(anchor=99, anchor_hash=ZERO_HASH)
    with refused("wrong inbox"):
        child.commit(child.draft(entries=[child.queued[0].entry] * 2), inbox_hash=ZERO_HASH)


def test_a_batch_cannot_claim_entries_that_its_blocks_did_not_take(child):
    with refused("do not match"):
        child.commit(child.draft(entries=[]), inbox=1, inbox_hash=child.queued[0].inbox_hash)


def test_blocks_must_be_well_formed_and_bounded(world, child):
    draft = child.draft()
    for blocks in b"", draft.posted[:-1], draft.posted + b"\0", bytes(MAX_BATCH_BYTES):
        with refused("malformed blocks"):
            world.send(OPERATOR, calls.commit_call(draft.batch, blocks))
    with refused("execution reverted"):
        world.send(OPERATOR, calls.commit_call(draft.batch, bytes(MAX_BATCH_BYTES + 1)))


def test_anchors_do_not_go_back(world, child):
    old, new = world.mine(), world.mine()
    child.commit()
    with refused("anchor is older"):
        child.commit(child.draft(anchor=old))
    child.commit(child.draft(anchor=new))


def test_a_commit_from_before_a_reorganisation_fails_and_costs_no_bond(world, child):
    common = world.engine.head
    child.deposit()
    drafts = {"unknown anchor": child.draft(), "wrong inbox": child.draft(anchor=common)}
    world.engine.set_head(common.hash)
    child.deposit(NOR)
    for reason, draft in drafts.items():
        with refused(reason):
            child.commit(draft)
    assert child.state.bond == BOND


@pytest.mark.parametrize(
    ("limit", "step", "reason"), [(0, 1, "future"), (-HUB.force_seconds // 2, -1, "too old")]
)
def test_block_times_are_bounded(world, child, limit, step, reason):
    anchor = world.engine.head
    world.mine(HUB.force_seconds)
    with refused(reason):
        child.commit(child.draft(anchor=anchor, time=world.next.timestamp + limit + step))
    child.commit(child.draft(anchor=anchor, time=world.next.timestamp + limit))


def test_a_child_cannot_outrun_its_followers(tmp_path):
    with World(tmp_path, LOCAL_HUB) as world:
        child, other = world.create(), world.create()
        child.deposit()
        child.commit()

        def commit(count):
            draft = child.draft([child.sign(b"", data=b"\xfe", gas=MAX_WORK)])
            draft.blocks *= count
            child.commit(draft, last=draft.batch.first + count - 1, blocks_root=blocks_root(draft.leaves))

        commit(700)
        burst, work = 600 * RATE_MAX, 700 * (MAX_WORK + prices.WORK_PER_BLOCK)
        assert world.read(views.read_work_left, child.number) == burst - work
        assert world.read(views.read_work_left, other.number) == burst
        world.mine((2 * work - burst) // RATE_MAX - 2)
        with refused("more work than followers"):
            commit(700)
        commit(700)
        assert world.read(views.read_work_left, child.number) == 0


def test_children_need_the_history_of_block_hashes(tmp_path):
    with World(tmp_path, hardforks=(("cancun", 0), ("prague", 2**31))) as world:
        with refused("needs Prague"):
            world.create()
        world.mine(2**31)
        child = world.create()
        with refused("unknown anchor"):
            child.commit(anchor=0, anchor_hash=ZERO_HASH)
        with refused("blocks of 2"):
            call(
                world.engine,
                world.mine().hash,
                CHAIN_HUB,
                calls.create_call(),
                BOND,
                block_overrides=b'{"gasLimit":"0xffffff"}',
            )


def test_a_batch_leaves_no_overdue_entry(world, child):
    queued = child.force()
    world.reach(periods.force_end(HUB, queued.entry.time, queued.number), early=1)
    child.commit(child.draft(entries=[child.queued[0].entry]))
    with refused("overdue"):
        child.commit(child.draft(entries=[]))
    assert child.commit().batch.inbox == 2


def test_batches_become_final_once_and_in_order_after_the_window(world, child):
    first, second, third = child.commit(), child.commit(), child.commit()
    world.reach(periods.window_end(HUB, first.batch), early=1)
    with refused("still open"):
        child.finalize(first)
    assert world.read(read_view, "outbox_root", 1, 1) == ZERO_HASH
    assert child.finalize(first) == events.Finalized(1, 1, first.batch.hash, EMPTY_OUTBOX_ROOT)
    assert world.read(read_view, "outbox_root", 1, 1) == EMPTY_OUTBOX_ROOT != ZERO_HASH
    forged = Draft(replace(second.batch, outbox_root=FALSE), [])
    for draft, reason in (first, "is final"), (third, "earlier batch"), (forged, "unknown"):
        with refused(reason):
            child.finalize(draft)


def test_each_final_batch_earns_the_fees_of_its_entries(world, child):
    pairs = [(child.force(room=room).fee, child.commit()) for room in (2_000, 3_000)]
    child.force()
    world.mine(HUB.window_seconds)
    for fee, draft in pairs:
        assert world.owed(OPERATOR) == 0
        child.finalize(draft)
        assert world.owed(OPERATOR) == fee > 0
        world.send(OPERATOR, calls.collect_call())


@pytest.mark.long
@pytest.mark.parametrize("move", ["finalize", "slash", "halt"])
def test_no_period_ends_while_the_main_chain_halts(tmp_path, move):
    hub = replace(LOCAL_HUB, block_seconds=3)
    with World(tmp_path, hub) as world:
        child = world.create()
        argument, queued = child.commit(), child.force()
        deadline = periods.window_end(hub, argument.batch)
        if move == "slash":
            deadline = periods.answer_end(hub, child.challenge(argument))
        elif move == "halt":
            argument, deadline = STRANGER, periods.halt_start(hub, queued.entry.time, queued.number)
        world.mine(10**6)
        assert deadline.seconds_left(world.next) > 0
        while not deadline.has_passed(world.next):
            with refused("still open|not yet due|long enough"):
                getattr(child, move)(argument)
        assert deadline.seconds_left(world.next) == 0
        getattr(child, move)(argument)
