"""Which miner gets a native call, and what the requester pays. All tests run in virtual time."""

import asyncio
import errno
from concurrent.futures import CancelledError
from dataclasses import replace

import msgspec
import pytest

from noria.client.receipt_files import InvalidReceiptFile, JobReceipt, verify_receipt
from noria.jail.protocol.outputs import split_output, spooled
from noria.market.messages import DISK_FULL, Ordered, Refused
from noria.market.requester.closing_report import closing_lines, shortfalls
from noria.market.requester.errors import BudgetSpent, JobClosed, JobStalled, NoAgreement, NoMachine
from noria.market.requester.journal import JobJournal
from noria.market.requester.status import explain
from noria.native.assignment import session, state
from noria.primitives.hashes import blake3
from noria.primitives.types import NOR
from noria.work.files.source import ChunkUnavailable
from noria.work.units.receipts import Status
from tests.market.requester.fakes import ROOT, content_of
from tests.native.fake_miners import (
    CHUNK,
    CORE_SECOND,
    GIB,
    Miner,
    Side,
    Submitted,
    call_of,
    config_of,
    ended,
    folder_of,
    native_job,
    now,
)
from tests.native.virtual_jobs import calls, miner_of, restart, virtual

CONTENT = b"".join(blake3(b"%d" % number) * (CHUNK // 32) for number in range(60))
LIMIT = 3600 * CORE_SECOND


@pytest.fixture
def journal(tmp_path):
    journal = JobJournal(tmp_path / "jobs.sqlite")
    yield journal
    journal.close()


# ---------------------------------------------------------------- placing


@pytest.mark.slow
@virtual
async def test_short_calls_keep_two_miners_busy_without_waiting_for_a_block():
    miners = Miner(1), Miner(2)
    async with native_job(*miners) as world:
        began = now()
        units = await world.run(*calls(100))
        assert now() - began < 51
        assert [unit.result().cost for unit in units] == [CORE_SECOND] * 100
        assert "raise_cap" not in world.chain.calls
    assert [miner.most_running for miner in miners] == [1, 1]
    assert all(miner.side.approved and not miner.side.results for miner in miners)
    view = world.job.view()
    assert (view.done, int(view.spent)) == (100, 100 * CORE_SECOND)
    assert "not verified" in explain(view).summary
    assert "native results are not verified" in closing_lines(view)


@virtual
async def test_calls_share_a_miners_cores_and_memory():
    miner = Miner(1, cores=8, memory=6 * GIB)
    async with native_job(miner) as world:
        await world.run(*calls(6, 20, cores=4))
        assert miner.most_running == 2
        await world.run(*calls(6, 20, memory=2 * GIB))
        assert miner.most_running == 3


@virtual
async def test_small_calls_do_not_starve_a_large_one():
    miner, large = Miner(1, cores=2), call_of(cores=2)
    async with native_job(miner) as world:
        await world.run(call_of(0.5), call_of(1), large, *calls(6, 0.7))
    assert miner.begun.index(large.nonce) == 2


@virtual
async def test_a_later_call_goes_only_to_a_miner_that_fits_it():
    small, large = Miner(1), Miner(2, cores=4)
    async with native_job(small, large) as world:
        fits, too_large = await world.run(call_of(cores=4), call_of(cores=8, memory=65 * GIB))
    assert miner_of(fits) == large.address
    assert isinstance(too_large.error, NoMachine)
    assert "has 1 core (needed: 8)" in str(too_large.error)
    assert "has 4 cores (needed: 8), has 65,536 MiB of memory (needed: 66,560)" in str(too_large.error)


@virtual
async def test_a_call_leaves_a_busy_miner_for_free_but_a_slow_one_stays():
    busy, slow = Miner(1), Miner(2, slowness=20)
    async with native_job(busy, slow) as world:
        busy.busy_until = 1000  # Its last report still shows room.
        units = await world.run(*calls(2))
        assert now() < 50
        assert {miner_of(unit) for unit in units} == {slow.address}
    assert (busy.orders, busy.begun, busy.side.allowed, len(slow.begun)) == ([1], [], 0, 2)


@virtual
async def test_a_call_waits_for_its_turn_beyond_the_patience_and_says_why():
    warnings = []
    async with native_job(Miner(1, busy_until=60), patience=5, warn=warnings.append) as world:
        (unit,) = await world.run(call_of())
    assert unit.result().cost == CORE_SECOND
    assert ["busy with other jobs" in each for each in warnings] == [True]


@virtual
async def test_the_wait_for_a_turn_has_a_limit():
    async with native_job(Miner(1, busy_until=1000), queue=20) as world:
        (unit,) = await world.run(call_of())
        assert 20 < now() < 30
    assert isinstance(unit.error, JobStalled)


@virtual
async def test_a_waiting_call_tries_every_miner():
    *busy, idle = Miner(1), Miner(2), Miner(3)
    async with native_job(*busy, idle) as world:
        for miner in busy:
            miner.busy_until = 100
        (unit,) = await world.run(call_of())
    assert miner_of(unit) == idle.address


@virtual
async def test_a_call_beyond_the_patience_is_neither_duplicated_nor_failed():
    miners = Miner(1), Miner(2)
    async with native_job(*miners, patience=5) as world:
        (unit,) = await world.run(call_of(60))
    assert unit.result().cost == 60 * CORE_SECOND
    assert sum(len(miner.begun) for miner in miners) == 1


@virtual
async def test_a_kept_unit_goes_to_its_miner_and_needs_no_room():
    kept = Submitted(call_of(is_resumable=True))
    other, keeper = Miner(1, cores=4), Miner(2, free_nonces={kept.call.nonce})
    keeper.machine = msgspec.structs.replace(keeper.machine, kept=[kept.unit.unit_id])
    async with native_job(other, keeper) as world:
        world.submit(*calls(8, 100))
        await asyncio.sleep(1)
        world.job.add(kept.unit)
        await asyncio.sleep(1)
        assert (miner_of(kept), kept.result().cost) == (keeper.address, 0)


@virtual
async def test_a_budget_that_covers_one_limit_fetches_the_paid_results_of_two_miners():
    units = [Submitted(call_of(is_resumable=True)) for _ in range(2)]
    miners = [Miner(number, free_nonces={unit.call.nonce}) for number, unit in enumerate(units)]
    for miner, unit in zip(miners, units, strict=True):
        miner.machine = msgspec.structs.replace(miner.machine, kept=[unit.unit.unit_id])
    async with native_job(*miners, budget=3 * LIMIT // 2) as world:
        for unit in units:
            world.job.add(unit.unit)
        await ended(units)
        assert world.job.view().spent == "0"
    assert [miner_of(unit) for unit in units] == [miner.address for miner in miners]


# ---------------------------------------------------------------- money


def test_a_budget_below_one_call_is_refused_with_the_amount():
    with pytest.raises(BudgetSpent, match=r"reserves 72 NOR .* the budget is 71 NOR"):
        config_of([Miner(1), Miner(2)], budget=71 * NOR, replicas=2)


@pytest.mark.long
@virtual
async def test_a_small_budget_is_not_stranded_and_needs_few_blocks():
    miners = [Miner(number) for number in range(4)]
    async with native_job(*miners, budget=3 * LIMIT // 2) as world:
        units = world.submit(*calls(40))
        await asyncio.sleep(10)
        assert "reserves its whole time limit" in str(explain(world.job.view()))
        assert all(unit.result() for unit in await ended(units))
        assert world.chain.calls.count("raise_cap") == 1


@virtual
async def test_no_call_is_ordered_that_the_budget_cannot_cover_in_full():
    miner = Miner(1, cores=4)
    async with native_job(miner, budget=25 * CORE_SECOND, first=call_of(limit=10)) as world:
        units = await world.run(*calls(4, 8, limit=10))
        assert (len(miner.begun), miner.most_running) == (2, 2)
        assert [type(unit.error) for unit in units[2:]] == [BudgetSpent] * 2
        await world.job.top_up(10 * CORE_SECOND)
        assert (await world.run(call_of(8, limit=10)))[0].result().cost == 8 * CORE_SECOND


@virtual
async def test_a_budget_that_runs_out_warns_once_for_each_top_up():
    warnings, call = [], lambda: call_of(9, limit=10)
    async with native_job(Miner(1), budget=10 * CORE_SECOND, first=call(), warn=warnings.append) as world:
        for count in (1, 2):
            await world.run(call())
            await asyncio.sleep(2)
            assert len(warnings) == count
            await world.job.top_up(10 * CORE_SECOND)
    assert warnings[0].startswith("spent 0.09 NOR of the budget of 0.1 NOR")


@virtual
async def test_the_last_lines_name_a_voucher_whose_result_did_not_arrive():
    async with native_job(Miner(1)) as world:
        await world.run(call_of())
    view = world.job.view()
    assert shortfalls(view) == []
    away = msgspec.structs.replace(view.assignments[0], earned="0", received="0")
    assert shortfalls(msgspec.structs.replace(view, assignments=(away,))) == [
        "miners may charge 0.01 NOR more, for results that did not arrive"
    ]


@virtual
async def test_a_demand_above_the_limits_gets_no_voucher():
    miner = Miner(1)
    miner.behaviour.demands = LIMIT
    async with native_job(miner, patience=10) as world:
        (unit,) = await world.run(call_of())
    assert isinstance(unit.error, JobStalled)
    assert "holds 1 result" in str(unit.error)
    assert miner.side.allowed == 0


@pytest.mark.parametrize("milliseconds", range(996, 1024, 3))
@virtual
async def test_a_call_cancelled_as_it_ends_is_free_or_has_its_receipt(milliseconds):
    miner = Miner(1, cores=2)
    async with native_job(miner) as world:
        stopped, other = world.submit(call_of(1), call_of(3))
        await asyncio.sleep(milliseconds / 1000)
        was_asked = miner.side.told[2] or miner.side.allowed
        world.job.stop(stopped.unit)
        await ended([other])
    assert int(world.job.view().spent) == miner.side.earned
    if not was_asked:
        assert isinstance(stopped.error, CancelledError)
        assert miner.side.earned == other.result().cost


# ---------------------------------------------------------------- failures


@virtual
async def test_a_free_failure_moves_the_call_and_the_last_error_shows_pips_lines():
    broken, sound = Miner(1, cores=4, failure="pip failed:\nERROR: No matching \x1bdistribution"), Miner(2)
    async with native_job(broken, sound) as world:
        assert {miner_of(unit) for unit in await world.run(*calls(3))} == {sound.address}
        sound.failure = "the jail did not start"
        (unit,) = await world.run(call_of())
    assert isinstance(unit.error, NoMachine)
    assert "pip failed:\n    ERROR: No matching" in str(unit.error)
    assert "\x1b" not in str(unit.error)
    assert broken.side.earned == 0


@pytest.mark.long
async def test_a_paid_failure_is_not_repeated():
    miners = Miner(1, status=Status.FAILED), Miner(2, status=Status.FAILED)
    async with native_job(*miners) as world:
        (unit,) = await world.run(call_of())
    assert (unit.result().status, unit.result().output) == (Status.FAILED, b"exit code 3")
    assert sum(len(miner.begun) for miner in miners) == 1


@virtual
async def test_a_restarted_miner_gets_its_call_again_but_not_for_ever():
    miner = Miner(1)
    async with native_job(miner) as world:
        (unit,) = world.submit(call_of(10))
        await asyncio.sleep(5)
        await restart(miner)
        assert (await unit).cost == 10 * CORE_SECOND
        assert len(miner.begun) == 2
        (unit,) = world.submit(call_of(10))
        for _ in range(state.REPEATS_MAX + 2):
            await asyncio.sleep(5)
            await restart(miner)
    assert "restarts during the call" in str(unit.error)


@pytest.mark.long
@virtual
async def test_a_call_moves_after_its_miner_is_away_for_as_long_as_it_has_run():
    lost, other = Miner(1, cores=2), Miner(2)
    async with native_job(lost, other) as world:
        (unit,) = world.submit(call_of(60))
        await asyncio.sleep(30)
        lost.is_up = False
        await asyncio.sleep(28)
        assert not other.begun
        await asyncio.sleep(6)
        assert other.begun
        # The first miner comes back with a finished result, while another call's limit would cover it.
        lost.is_up = True
        await world.run(call_of(20))
        await unit
    assert miner_of(unit) == other.address
    assert lost.side.earned == 20 * CORE_SECOND


@pytest.mark.long
@virtual
async def test_a_requester_that_is_offline_for_an_hour_loses_and_repeats_nothing():
    miners = Miner(1), Miner(2), Miner(3, cores=2)
    async with native_job(*miners, patience=10) as world:
        units = world.submit(*calls(3, 30))
        await asyncio.sleep(5)
        world.connect(False)
        await asyncio.sleep(3600)
        assert "cannot query the node" in str(explain(world.job.view()))
        world.connect(True)
        assert [unit.result().cost for unit in await ended(units)] == [30 * CORE_SECOND] * 3
    assert sum(len(miner.begun) for miner in miners) == 3


@virtual
async def test_a_pause_of_the_process_moves_no_call():
    away, other = Miner(1, cores=2), Miner(2)
    async with native_job(away, other, patience=10) as world:
        (unit,) = world.submit(call_of(30))
        await asyncio.sleep(5)
        away.is_up = False
        await asyncio.sleep(2)
        asyncio.get_running_loop().now += 3600
        await asyncio.sleep(5)
        away.is_up = True
        await unit
    assert (miner_of(unit), other.begun) == (away.address, [])


@virtual
async def test_a_job_whose_only_miner_is_gone_ends_with_the_reason():
    miner = Miner(1)
    async with native_job(miner, patience=10) as world:
        (unit,) = world.submit(call_of(100))
        await asyncio.sleep(5)
        miner.is_up = False
        await unit
        assert now() < 45
    assert isinstance(unit.error, JobStalled)
    assert "cannot be reached" in str(unit.error)


@virtual
async def test_a_call_that_never_ends_is_given_up(monkeypatch):
    monkeypatch.setattr(state, "SETUP_SECONDS", 10)
    async with native_job(Miner(1)) as world:
        (unit,) = await world.run(call_of(1000, limit=5))
    assert "long after its time limit" in str(unit.error)


@virtual
async def test_a_miner_with_agents_gets_time_to_start_a_call_again(monkeypatch):
    monkeypatch.setattr(state, "SETUP_SECONDS", 10)
    miner = Miner(1, slowness=20.0)
    miner.machine = msgspec.structs.replace(miner.machine, has_agents=True)
    async with native_job(miner) as world:
        (unit,) = await world.run(call_of(4, limit=5))
    assert unit.error is None


@virtual
async def test_a_cancellation_by_another_process_stops_the_calls(journal):
    miner = Miner(1)
    async with native_job(miner, journal=journal) as world:
        units = world.submit(*calls(2, 100))
        await asyncio.sleep(2)
        journal.ask_close(world.job.row)
        await ended(units)
    assert [type(unit.error) for unit in units] == [JobClosed] * 2
    assert (miner.running, miner.side.allowed, world.job.is_closed_on_chain) == (0, 0, True)


# ---------------------------------------------------------------- replicas and receipts


@virtual
async def test_replicas_may_differ_in_fuel_and_their_receipt_verifies():
    async with native_job(Miner(1, cores=1024), Miner(2, cores=1024, slowness=2), replicas=2) as world:
        (unit,) = await world.run(call_of(4, cores=1000, limit=10))
    assert unit.result().cost == 12_000 * CORE_SECOND
    data = JobReceipt("sleep", unit.result()).encode()
    assert "not verified" in "".join(verify_receipt(data).lines())
    with pytest.raises(InvalidReceiptFile, match="does not match"):
        verify_receipt(data.replace(b'"fuel": %d' % unit.result().fuel, b'"fuel": 1', 1))
    assert "only compared" in explain(world.job.view()).summary


@virtual
async def test_different_replicas_are_both_paid_and_nobody_is_banned(journal, tmp_path):
    miners = Miner(1, content=b"one"), Miner(2, content=b"two")
    async with native_job(*miners, replicas=2, journal=journal, spool=tmp_path) as world:
        (unit,) = await world.run(call_of())
        assert {place.state for place in world.job.view().assignments} == {"ready"}
    assert isinstance(unit.error, NoAgreement)
    assert [content_of(result.files) for result in unit.error.results] == [b"one", b"two"]
    assert [miner.side.earned for miner in miners] == [CORE_SECOND] * 2
    assert (len(journal.receipts(world.job.row)), journal.bans(ROOT)) == (2, {})


@pytest.mark.parametrize("slowness", [1, 3])
@virtual
async def test_the_equal_files_of_two_replicas_travel_once(tmp_path, slowness):
    content = b"".join(b"%8d" % number for number in range(20_000))
    miners = Miner(1, content=content), Miner(2, content=content, slowness=slowness)
    async with native_job(*miners, replicas=2, spool=tmp_path) as world:
        result = await world.submit(call_of(), releases=False)[0]
    assert content_of(result.files) == content
    assert sorted(len(each.reads) for each in miners) == [1, len(result.files.folder.chunks)]


@virtual
async def test_a_replica_that_has_only_the_list_of_its_files_is_banned(tmp_path):
    copier = Miner(2, content=b"file", slowness=3, change_chunk=lambda data: bytes(len(data)))
    async with native_job(Miner(1, content=b"file"), copier, replicas=2, spool=tmp_path) as world:
        await world.run(call_of())
        assert [place.state for place in world.job.view().assignments] == ["ready", "banned"]


@virtual
async def test_a_miner_keeps_a_megabyte_of_results_until_their_replicas_arrive():
    fast, slow = (Miner(number, cores=36, stdout=bytes(30_000)) for number in (1, 2))
    slow.slowness = 10
    async with native_job(fast, slow, replicas=2) as world:
        units = world.submit(*(call_of(1 + number / 20) for number in range(36)))
        await asyncio.sleep(8)
        assert len(fast.side.results) == (1 << 20) // 30_000
        assert all(unit.result() for unit in await ended(units))


@virtual
async def test_a_reorganisation_that_renumbers_the_job_loses_no_call():
    miner = Miner(1)
    async with native_job(miner) as world:
        (unit,) = world.submit(call_of(10))
        await asyncio.sleep(1)
        world.chain.stored = replace(world.chain.stored, number=8)
        assert (await unit).replicas[0].receipt.job == 8
    assert [side.earned for side in miner.assignments.values()] == [0, 10 * CORE_SECOND]


# ---------------------------------------------------------------- files


@virtual
async def test_a_result_is_acknowledged_only_when_it_is_released(tmp_path):
    miner = Miner(1, content=CONTENT, stdout=bytes(1 << 20))
    async with native_job(miner, spool=tmp_path) as world:
        result = await world.submit(call_of(), releases=False)[0]
        await asyncio.sleep(5)
        assert (content_of(result.files), split_output(result.output)[0]) == (CONTENT, miner.stdout)
        assert miner.side.results
        result.release()
    assert (miner.side.results, list(tmp_path.iterdir())) == ({}, [])


@pytest.mark.parametrize("direction", ["uploads", "reads"])
@virtual
async def test_a_transfer_resumes_and_does_not_delay_another_miner(tmp_path, direction):
    (tmp_path / "file").write_bytes(CONTENT)
    miner, other = Miner(1, cores=2, content=CONTENT if direction == "reads" else b""), Miner(2)
    miner.behaviour.chunk_seconds, miner.behaviour.run = 1.5, lambda data, limit, *_: miner.run(data, limit)
    folder = spooled(folder_of(CONTENT), tmp_path / "file") if direction == "uploads" else None
    async with native_job(miner, other, spool=tmp_path, patience=4) as world:
        (unit,) = world.submit(call_of(0.1, cores=2), folder=folder, releases=False)
        await world.run(call_of(2))
        early = list(getattr(miner, direction))
        assert 8 < len(early) < 50
        miner.is_up = False
        await asyncio.sleep(1)
        miner.is_up = True
        assert content_of((await unit).files) == miner.content
    moved = getattr(miner, direction)
    assert len(set(moved)) == 60
    assert all(moved.count(chunk) == 1 for chunk in early)
    assert len(miner.begun) == 1


@virtual
async def test_a_changed_file_fails_its_call_and_blames_nobody(tmp_path):
    (tmp_path / "file").write_bytes(b"changed")
    async with native_job(Miner(1)) as world:
        (unit,) = await world.run(call_of(), folder=spooled(folder_of(b"content"), tmp_path / "file"))
        assert isinstance(unit.error, ChunkUnavailable)
        assert (await world.run(call_of()))[0].result()


@virtual
async def test_a_wrong_chunk_bans_its_miner_and_never_reaches_the_user(tmp_path):
    liar = Miner(1, cores=2, content=CONTENT, change_chunk=lambda data: data[::-1])
    async with native_job(liar, Miner(2, content=CONTENT), spool=tmp_path) as world:
        result = await world.submit(call_of(), releases=False)[0]
        assert [place.state for place in world.job.view().assignments] == ["banned", "ready"]
    assert content_of(result.files) == CONTENT
    assert len(list(tmp_path.iterdir())) == 1


@virtual
async def test_a_full_disk_blames_nobody_and_loses_nothing(tmp_path, monkeypatch):
    def refuse(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    miner, warnings = Miner(1, content=CONTENT), []
    async with native_job(miner, spool=tmp_path, patience=2, warn=warnings.append) as world:
        with monkeypatch.context() as patch:
            patch.setattr(session, "_write", refuse)
            (unit,) = world.submit(call_of(), releases=False)
            await asyncio.sleep(10)
            assert "No space left" in world.job.view().problem == warnings[0]
        assert content_of((await unit).files) == CONTENT
        assert not world.job.view().problem
    assert (len(miner.begun), len(warnings)) == (1, 1)


@virtual
async def test_full_disks_are_named_at_once_and_end_the_job_after_its_patience(monkeypatch):
    def refuse(side, order):
        return Ordered([Refused(unit.number, "busy", DISK_FULL) for unit in order.units])

    monkeypatch.setattr(Side, "order", refuse)
    told = []
    async with native_job(Miner(0), Miner(1), warn=told.append, patience=15) as world:
        async with asyncio.timeout(25):
            (unit,) = await world.run(call_of())
    assert isinstance(unit.error, JobStalled)
    assert DISK_FULL in str(unit.error)
    assert DISK_FULL in told[0]
