"""Replicas that start from a snapshot, or jump to one."""

import shutil

import pytest

from noria._core import HistoryRemoved, StoreFull
from noria.bindings.portal.calls import ask_call, deliver_call, expire_call, send_call
from noria.bindings.portal.views import LetterState, read_status
from noria.childchain.follower.calls import next_escape_call
from noria.childchain.hub import calls
from noria.childchain.hub.events import Proven
from noria.childchain.hub.periods import answer_end
from noria.childchain.replica import capacity, pruning
from noria.childchain.replica.chain import UnknownOutcome
from noria.childchain.replica.portal_state import OWED, PortalState, slot_of
from noria.childchain.snapshots import download
from noria.childchain.snapshots.download import load_snapshot
from noria.childchain.snapshots.sources import SnapshotUnavailable
from noria.execution.system_contracts import GATEWAY, PORTAL
from noria.primitives import rlp
from tests.childchain.follower.world import ALICE, CHILD, NOR, OPERATOR, PAYEE, TERMS
from tests.childchain.snapshots.nodes import DAY, Node, busy_history, contents, finalised, opened, started

pytestmark = pytest.mark.slow


async def test_a_snapshot_of_a_snapshot_pays_old_messages_proves_and_escapes(world):
    source = await busy_history(world)
    pending = await world.operator.commit([world.withdrawal()])
    replica = await started(world, Node(await started(world, Node(source), name="middle")))
    assert contents(replica) == contents(source)
    assert [len(each) for each in contents(replica)[1:]] == [4, 1, 2, 1]
    assert (replica.start_batch, replica.first_fault, replica.history.batch(4)) == (5, None, None)
    assert (replica.outcome(1), replica.outcome(2)) == (UnknownOutcome(), None)
    with pytest.raises(HistoryRemoved):
        replica.engine.logs_range_json(1, 2, [], [], 100)

    ((message, letter),) = replica.sent_letters()
    assert [*replica.sent_letters(letter.id), *replica.sent_letters(letter.hash)] == [(message, letter)] * 2
    for index in range(3):
        await world.claim(replica.message_proof(index))
    await world.parent.transact(ALICE, deliver_call(letter), to=PORTAL)
    assert (await read_status(world.access, CHILD, letter.hash)).state == LetterState.FAILED

    await world.challenge(pending)
    assert isinstance((await world.parent.transact(ALICE, await replica.prove_call(pending, 0)))[0], Proven)
    await world.finalize(pending)
    await world.parent.transact(OPERATOR, calls.halt_call(CHILD))
    await world.force(world.withdrawal())
    await replica.sync()
    last = await started(world, Node(replica), name="last")
    await world.parent.transact(ALICE, await next_escape_call(last))
    await last.sync()
    escaped = await started(world, Node(last), name="escaped")
    await world.claim(escaped.message_proof(4))
    assert await world.access.balance(PAYEE) == 3 * NOR


async def test_a_replica_jumps_twice_and_asks_nobody_when_it_is_current(world):
    replica = await opened(world)
    await replica.sync()
    source = await busy_history(world)
    for n in (5, 7):
        assert await load_snapshot(replica, [Node(source)])
        await replica.sync()
        assert (contents(replica), replica.start_batch) == (contents(source), n)
        assert not await load_snapshot(replica, [])
        for _ in range(2):
            await world.operator.commit([world.withdrawal()])
        await finalised(world)
    assert (replica.outcome(0).block_number, replica.outcome(1)) == (1, UnknownOutcome())
    assert not (world.folder / "new/snapshot").exists()


async def test_a_jump_over_a_slash_forgets_what_the_removed_batch_did(world):
    await world.deposit()
    letter = world.operator.sign(ALICE, PORTAL, 1, send_call(0, PAYEE, b"undone", 0))
    removed = await world.operator.commit([letter])
    replica = await opened(world)
    await replica.sync()
    assert len(list(replica.sent_letters())) == 1
    await world.parent.pass_deadline(answer_end(TERMS, await world.challenge(removed)))
    await world.parent.transact(ALICE, calls.slash_call(removed, 0, world.first))
    await world.finalize(world.first)
    source = world.operator.replica
    await source.sync()
    await world.parent.transact(ALICE, await next_escape_call(source))
    await world.parent.transact(OPERATOR, calls.take_call(CHILD), TERMS.bond_min_wei)
    await world.operator.commit([world.withdrawal()])
    assert await load_snapshot(replica, [Node(await finalised(world))])
    await replica.sync()
    assert contents(replica) == contents(source)
    assert (list(replica.sent_letters()), replica.outcome(1)) == ([], UnknownOutcome())


async def test_a_refused_refund_of_two_wei_does_not_block_later_snapshots(world):
    operator = world.operator
    await operator.commit([operator.sign(ALICE, PORTAL, 2, ask_call(bytes(32), b"", 0, GATEWAY))])
    middle = await started(world, Node(await finalised(world)), name="middle")
    (asked,) = middle.portal.open_requests(middle.safe.hash)
    await world.parent.advance(2 * DAY)
    await operator.commit([operator.sign(ALICE, PORTAL, 0, expire_call(asked.id))])
    await finalised(world)
    await middle.sync()
    replica = await started(world, Node(middle))
    assert PortalState(replica.engine, replica.safe.hash, CHILD).read(slot_of(OWED, GATEWAY)) == 2
    assert len(replica.portal.failed_letters(replica.safe.hash, asked.id)) == 1


async def test_a_false_final_root_is_found_among_skipped_batches_and_survives_a_jump(world):
    await world.operator.steal("outbox-root", PAYEE, NOR)
    source = await finalised(world)
    early = await started(world, Node(source), name="early")
    assert early.first_fault == source.first_fault
    for _ in range(2):
        await world.operator.commit([world.withdrawal()])
        await finalised(world)
        late = await started(world, Node(source), name="late")
        assert str(late.first_fault).startswith("batch 2 is false")
        await late.close()
    assert await load_snapshot(early, [Node(source)])
    assert early.first_fault == source.first_fault


async def test_a_restarted_replica_does_not_jump_over_a_false_block(world):
    batch, posted = await world.operator.draft()
    _, other = await world.operator.draft([world.withdrawal()])
    false = await world.operator.post(
        batch, [other[0].replace(rlp.decode(other[0])[0], rlp.decode(posted[0])[0])]
    )
    thief = await finalised(world)
    thief.checked.add(false, 0, None, has_false_root=False)
    watcher = await opened(world)
    await watcher.sync()
    await watcher.close()
    watcher = await opened(world)
    assert not await load_snapshot(watcher, [Node(thief)])
    await watcher.sync()
    assert (watcher.first_fault.batch, watcher.start_batch) == (false, 0)


async def test_a_batch_that_a_reorganisation_can_reopen_is_refused(world):
    node = Node(await finalised(world))
    world.parent.finality_lag = 1
    with pytest.raises(SnapshotUnavailable, match="not yet final"):
        await started(world, node)


@pytest.mark.parametrize("step", ["fetch_preimages", "StateTransfer"])
@pytest.mark.parametrize("resumes", [True, False])
async def test_an_interrupted_import_continues_or_leaves_the_history_whole(world, monkeypatch, step, resumes):
    def fail(*_):
        raise StoreFull("the disk is full")

    source = await busy_history(world)
    replica = await opened(world)
    with monkeypatch.context() as patch:
        patch.setattr(download, step, fail)
        with pytest.raises(StoreFull):
            await load_snapshot(replica, [Node(source)])
    await replica.close()
    replica = await opened(world)
    if resumes:
        assert await load_snapshot(replica, [node := Node(source)])
        assert "state" not in node.asked
    await replica.sync()
    assert (contents(replica), replica.start_batch) == (contents(source), 5 * resumes)


async def test_either_half_of_a_folder_can_be_restored(world):
    source = await busy_history(world)
    await world.operator.commit()
    await (await started(world, Node(source))).close()
    (world.folder / "new/history.sqlite").unlink()
    replica = await opened(world)
    assert await load_snapshot(replica, [Node(source)])
    assert replica.engine.head.hash == source.safe.hash
    await replica.sync()
    assert contents(replica) == contents(source)
    await replica.close()
    shutil.rmtree(world.folder / "new/chain")
    replica = await opened(world)
    await replica.sync()
    assert (contents(replica), replica.start_batch) == (contents(source), 0)


@pytest.mark.parametrize(("hold_seconds", "start"), [(pruning.HOLD_SECONDS, 1), (0, 2)])
async def test_a_slow_client_keeps_its_state_or_moves_to_the_next(world, monkeypatch, hold_seconds, start):
    monkeypatch.setattr(capacity, "FINAL_STATES_KEPT", 0)
    monkeypatch.setattr(pruning, "HOLD_SECONDS", hold_seconds)

    class Busy(Node):
        async def ask(self, *arguments, kind):
            answer = await super().ask(*arguments, kind=kind)
            if self.asked == ["offer", "state"]:
                await world.operator.commit([world.withdrawal()])
                await finalised(world)
            return answer

    source = await finalised(world)
    replica = await started(world, Busy(source))
    assert (contents(replica), replica.start_batch) == (contents(source), start)
