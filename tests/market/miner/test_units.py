"""Unit processing: commitments, reveals, cancellation, blob inputs and fairness between jobs."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from noria.bindings.typed_data import result_commitment
from noria.market.messages import INLINE_BYTES_MAX, PIECE_BYTES_MAX, BlobPart
from noria.market.miner import request_handler, unit_scheduler
from noria.market.miner.assignment import Assignment
from noria.market.miner.storage import uploads as upload_store
from noria.market.miner.unit_scheduler import JOIN_BYTES_MAX
from noria.work.units.ids import ProgramId, blob_id, program_id
from noria.work.units.receipts import Status
from noria.work.workers import WorkerPool
from tests.market.miner.fake_chain import MINER, PRICE, ROOT
from tests.market.miner.working_units import COPIES, ENDLESS_TURNS, ENOUGH, LONG, LONG_TURNS, copying, working
from tests.market.miner.world import Miner, Requester, a_miner, declined
from tests.work.modules import ECHO, TRAP, turns

pytestmark = pytest.mark.slow


def custom_section(number: int) -> bytes:
    """Return a section that changes a module's id but not its behaviour."""
    return bytes([0, 2, 1, number])


async def test_a_result_comes_back_with_a_receipt(miner: Miner, echo: ProgramId) -> None:
    requester = await working(miner, echo)
    assert await requester.order(requester.unit(1, b"hel", b"lo"), voucher=ENOUGH) == []
    await requester.collect_all(1)
    result = requester.results[1]
    assert (result.output, result.log, result.output_bytes) == (b"hello", b"hello", 5)
    assert result.output_id == blob_id(b"hello")
    assert result.weight == result.fuel > 0
    assert result.nonce == bytes(32)
    assert requester.last is not None
    assert int(requester.last.earned) == result.fuel * PRICE


async def test_results_are_resent_until_acknowledged(miner: Miner, echo: ProgramId) -> None:
    requester = await working(miner, echo)
    await requester.order(*[requester.unit(n, b"%d" % n) for n in range(3)], voucher=ENOUGH)
    while len(requester.results) < 3:
        await requester.collect(1_000, acknowledge=False)
    again = await requester.collect(0, taken=[0])
    assert [result.number for result in again.results] == [1, 2]
    assert [result.index for result in again.results] == sorted(result.index for result in again.results)
    # A new `Hello` makes the miner resend all results immediately.
    assert sorted((await requester.hello()).known) == [1, 2]
    assert len((await requester.collect(20_000, taken=[])).results) == 2
    assert (await requester.collect(0, taken=[1, 2])).results == []
    assert (await requester.hello()).known == []


async def test_unacknowledged_results_are_resent_soon(
    miner: Miner, echo: ProgramId, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert request_handler.RESEND_SECONDS < 5
    monkeypatch.setattr(request_handler, "RESEND_SECONDS", 0.1)
    requester = await working(miner, echo)
    await requester.order(requester.unit(1, b"x"), voucher=ENOUGH)
    while not requester.results:
        await requester.collect(1_000, acknowledge=False)
    loop = asyncio.get_running_loop()
    began = loop.time()
    again = await requester.collect(20_000, acknowledge=False)
    assert [result.number for result in again.results] == [1]
    assert loop.time() - began < 15


async def test_a_newer_poll_ends_an_older_one(miner: Miner, echo: ProgramId) -> None:
    requester = await working(miner, echo)
    await requester.collect(0)
    older = asyncio.create_task(requester.collect(20_000))
    await asyncio.sleep(0)
    newer = asyncio.create_task(requester.collect(20_000))
    answer = await asyncio.wait_for(older, 15)
    assert answer.results == []
    assert not newer.done()
    await requester.order(requester.unit(1, b"x"), voucher=ENOUGH)
    assert [result.number for result in (await asyncio.wait_for(newer, 20)).results] == [1]


async def test_a_unit_that_fails_is_a_result_and_is_billed(
    tmp_path: Path, pool: WorkerPool, modules: object
) -> None:
    path = tmp_path / "trap.wasm"
    path.write_bytes(TRAP)
    trap = program_id(TRAP)
    async with a_miner(tmp_path / "m", pool, {trap: path}) as miner:
        requester = await working(miner, trap)
        await requester.order(requester.unit(1, b"why"), requester.unit(2, b"x", limit=10), voucher=ENOUGH)
        await requester.collect_all(2)
        assert requester.results[1].status == Status.FAILED
        assert requester.results[1].log == b"why"
        assert requester.results[1].fuel > 0
        assert requester.results[2].status == Status.OUT_OF_FUEL
        assert requester.results[2].fuel == 10
        assert requester.last is not None
        assert int(requester.last.earned) == sum(result.fuel for result in requester.results.values()) * PRICE


# ---------------------------------------------------------------- result commitments


async def test_the_commitment_precedes_the_result(miner: Miner, echo: ProgramId) -> None:
    requester = await working(miner, echo)
    await requester.order(
        requester.unit(1, b"secret", sealed=True), requester.unit(2, b"open"), voucher=ENOUGH
    )
    await requester.collect_all(1)
    while not requester.seals:
        await requester.collect(1_000)
    assert list(requester.results) == [2]
    assert requester.results[2].index == 0
    shown = requester.seals[1]
    await requester.collect_all(2, open=[1])
    result = requester.results[1]
    assert (result.index, result.output) == (1, b"secret")
    receipt = requester.receipt(result)
    assert shown == result_commitment(
        ROOT,
        1,
        receipt.unit_id,
        result.nonce,
        result.status,
        result.output_id,
        result.fuel,
        MINER.address,
    )
    assert result.nonce != bytes(32)
    assert (await requester.collect(0)).seals == []


async def test_a_result_commitment_is_the_same_after_a_restart(miner: Miner, echo: ProgramId) -> None:
    requester = await working(miner, echo)
    unit = requester.unit(1, b"secret", sealed=True)
    await requester.order(unit, voucher=ENOUGH)
    while not requester.seals:
        await requester.collect(1_000)
    shown = requester.seals.pop(1)
    await miner.restart()
    assert (await requester.hello()).known == []
    await requester.order(unit)
    while not requester.seals:
        await requester.collect(1_000)
    assert requester.seals[1] == shown
    await requester.collect_all(1, open=[1])


async def test_a_reveal_may_be_requested_before_the_unit_has_run(miner: Miner, echo: ProgramId) -> None:
    requester = await working(miner, echo)
    await requester.order(requester.unit(1, b"x", sealed=True), voucher=ENOUGH)
    await requester.collect_all(1, open=[1])


async def test_a_reveal_matches_the_commitment_from_before_a_restart(miner: Miner, echo: ProgramId) -> None:
    requester = await working(miner, echo)
    units = [requester.unit(number, b"x%d" % number, sealed=True) for number in range(20)]
    await requester.order(*units, voucher=ENOUGH)
    while len(requester.seals) < 20:
        await requester.collect(1_000)
    await miner.restart()
    assert (await requester.hello()).known == []
    await requester.order(*units)
    # The requester has the commitments and asks for the reveal before the units have run again.
    await requester.collect_all(20, open=list(range(20)))
    for number, result in requester.results.items():
        receipt = requester.receipt(result)
        shown = result_commitment(
            ROOT,
            1,
            receipt.unit_id,
            result.nonce,
            result.status,
            result.output_id,
            result.fuel,
            MINER.address,
        )
        assert shown == requester.seals[number]


# ---------------------------------------------------------------- cancelling


async def test_cancelling_running_and_queued_units_is_free(miner: Miner, spin: ProgramId) -> None:
    requester = await working(miner, spin)
    before = miner.pool.stats().cancelled
    slow = turns(ENDLESS_TURNS)
    units = [requester.unit(n, slow, limit=5 * 10**12) for n in range(5)]
    await requester.order(*units, requester.unit(9, turns(5)), voucher=ENOUGH)
    await miner.wait_until(lambda: miner.pool.stats().running)
    answer = await requester.collect(0)
    assert (answer.running, answer.queued) == (2, 4)
    await requester.collect(0, cancel=[0, 1, 2, 3, 4, 77])
    await requester.collect_all(1)
    assert list(requester.results) == [9]
    assert requester.failures == dict.fromkeys(range(5), "cancelled")
    assert requester.last is not None
    assert int(requester.last.earned) == requester.results[9].fuel * PRICE
    assert miner.pool.stats().cancelled > before
    assert miner.pool.stats().running == 0


async def test_cancelling_unrevealed_and_held_results_is_free(miner: Miner, echo: ProgramId) -> None:
    requester = await working(miner, echo)
    await requester.order(requester.unit(1, b"x", sealed=True), requester.unit(2, b"y"))
    while not requester.seals or requester.last is None or not requester.last.held:
        await requester.collect(1_000)
    answer = await requester.collect(0, cancel=[1, 2], allow=requester.voucher(ENOUGH))
    assert (answer.earned, answer.held, answer.needed) == ("0", 0, "0")
    assert requester.failures == {1: "cancelled", 2: "cancelled"}
    # A number can be reused once its failure is acknowledged.
    await requester.collect(0)
    await requester.order(requester.unit(1, b"z"))
    await requester.collect_all(1)


async def test_a_released_result_cannot_be_cancelled(miner: Miner, echo: ProgramId) -> None:
    requester = await working(miner, echo)
    await requester.order(requester.unit(1, b"x"), voucher=ENOUGH)
    await requester.collect_all(1)
    answer = await requester.collect(0, cancel=[1], taken=[])
    assert [result.number for result in answer.results] == [1]
    assert answer.failures == []


# ---------------------------------------------------------------- fairness


async def test_a_second_job_does_not_wait_for_the_first_ones_queue(miner: Miner, spin: ProgramId) -> None:
    first = await working(miner, spin)
    miner.chain.open(2, program=spin)
    second = Requester(miner, spin, job=2)
    await second.hello()
    slow = turns(2_000_000)
    await first.order(*[first.unit(n, slow, limit=10**9) for n in range(60)], voucher=10**15)
    await second.order(*[second.unit(n, slow, limit=10**9) for n in range(3)], voucher=10**15)
    await second.collect_all(3)
    await first.collect(0)
    assert len(first.results) < 30
    await first.collect(0, cancel=list(range(60)))


async def test_a_long_unit_ends_a_burst_and_loses_no_unit(
    miner: Miner, spin: ProgramId, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(unit_scheduler, "SHORT_MILLISECONDS", 60_000)
    monkeypatch.setattr(unit_scheduler, "OUTPUT_BYTES_MAX", 1)
    put_back = Mock(side_effect=Assignment.put_back)
    monkeypatch.setattr(Assignment, "put_back", lambda *both: put_back(*both))
    requester = await working(miner, spin)
    lengths = [ENDLESS_TURNS if number == 3 else 1 for number in range(20)]
    units = [requester.unit(number, turns(length), limit=10**12) for number, length in enumerate(lengths)]
    assert await requester.order(*units, voucher=10**15) == []
    # The long unit delays neither the results before it nor, with extra units in the pool, another job.
    await requester.collect_all(3)
    await miner.wait_until(lambda: put_back.called)
    async with asyncio.timeout(20):
        while (answer := await requester.collect(20)).running > 2:
            pass
    assert (answer.running, answer.queued) == (2, 15)
    await requester.collect(0, cancel=[3])
    await requester.collect_all(19)
    assert requester.failures == {3: "cancelled"}
    in_order = sorted(requester.results.values(), key=lambda result: result.index)
    assert [result.number for result in in_order] == [0, 1, 2, *range(4, 20)]


async def test_the_poll_that_reveals_a_result_brings_it(
    miner: Miner, echo: ProgramId, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(request_handler, "WRITE_SECONDS", 20.0)
    monkeypatch.setattr(request_handler, "GATHER_SECONDS", 0.0)
    requester = await working(miner, echo)
    await requester.order(requester.unit(1, b"x", sealed=True), voucher=ENOUGH)
    async with asyncio.timeout(20):
        while not requester.seals:
            await requester.collect(1_000)
    await requester.hello()  # The next poll has news, and so does not wait for any.
    assert [result.number for result in (await requester.collect(open=[1])).results] == [1]


# ---------------------------------------------------------------- blobs


async def test_parts_of_inputs_are_put_once_and_used_often(
    miner: Miner, echo: ProgramId, monkeypatch
) -> None:
    requester = await working(miner, echo)
    shared = b"shared part " * 100
    name = blob_id(shared)
    ordered = requester.unit(1, BlobPart(name, len(shared)), b"1")
    assert await requester.order(ordered, voucher=ENOUGH) == [(1, "blob-missing")]
    # The miner ignores a piece if those before it do not come in time.
    monkeypatch.setattr("noria.market.miner.storage.pieces.EARLY_SECONDS", 0.01)
    assert (await requester.put(name, b"", size=len(shared))).have == 0
    assert (await requester.put(name, shared[:500], size=len(shared))).have == 500
    assert (await requester.put(name, shared[700:], offset=700, size=len(shared))).have == 500
    await miner.restart()
    await requester.hello()
    assert (await requester.put(name, b"", size=len(shared))).have == 500
    stored = await requester.put(name, shared[500:], offset=500, size=len(shared))
    assert (stored.have, stored.complete) == (len(shared), True)
    assert (await requester.put(name, b"", size=len(shared))).complete
    part = BlobPart(name, len(shared))
    await requester.order(
        ordered, requester.unit(2, part, b"2"), requester.unit(3, part, part), voucher=ENOUGH
    )
    await requester.collect_all(3)
    assert requester.results[2].output == shared + b"2"
    assert requester.results[3].output == shared + shared
    # The blob survives a restart.
    await miner.restart()
    await requester.hello()
    await requester.order(requester.unit(4, part))
    await requester.collect_all(4)


async def test_a_long_input_is_put_together_outside_the_event_loop(miner: Miner, echo: ProgramId) -> None:
    requester = await working(miner, echo)
    shared = bytes(JOIN_BYTES_MAX // 2)
    name = blob_id(shared)
    assert (await requester.put(name, shared)).complete
    part = BlobPart(name, len(shared))
    assert await requester.order(requester.unit(1, b"1", part, part), voucher=ENOUGH) == []
    # The blob is cached, but the miner answers the order before it assembles the input.
    (assignment,) = miner.service.status().assignments
    assert assignment.running == 1
    assert assignment.units[1].future is None
    await requester.collect_all(1, taken=[])
    output = requester.results[1].output
    assert output == (b"1" + shared)[: len(output)]


async def test_an_upload_must_match_its_id(miner: Miner, echo: ProgramId) -> None:
    requester = await working(miner, echo)
    assert await declined(requester.put(bytes(32), b"something else")) == "malformed"
    assert (await requester.put(bytes(32), b"", size=100)).have == 0
    assert await declined(requester.put(bytes(32), b"x", kind="secret")) == "malformed"
    assert await declined(requester.put(bytes(32), b"x", kind="program", size=5 << 20)) == "malformed"
    # The miner ignores a piece that exceeds the declared size.
    assert (await requester.put(blob_id(b"abc"), b"abcdef", size=3)).have == 0
    empty = await requester.put(blob_id(b""), b"")
    assert empty.complete


async def test_an_assignment_cannot_exceed_its_quota(
    tmp_path: Path, pool: WorkerPool, pinned: dict[ProgramId, Path], echo: ProgramId
) -> None:
    async with a_miner(tmp_path, pool, pinned, quota_bytes=4 << 20) as miner:
        requester = await working(miner, echo)
        blobs = [bytes([n]) * (600 << 10) for n in range(3)]
        assert (await requester.put(blob_id(blobs[0]), blobs[0])).complete
        assert (await requester.put(blob_id(blobs[2]), blobs[2])).complete
        assert miner.uploads._store.usage().pinned_bytes == 600 << 10
        miner.chain.open(2, program=echo)
        other = Requester(miner, echo, job=2)
        await other.hello()
        assert (await other.put(blob_id(blobs[1]), blobs[1])).complete
        # The end of the job frees its blobs.
        miner.chain.close()
        miner.chain.mine(10, final=True)
        await miner.wait_until(lambda: len(miner.service.status().assignments) == 1)
        await miner.wait_until(lambda: miner.uploads._store.usage().pinned_bytes <= 604 << 10)


async def test_a_program_that_is_not_pinned_comes_from_the_requester(
    tmp_path: Path, pool: WorkerPool, pinned: dict[ProgramId, Path]
) -> None:
    module = COPIES
    program = program_id(module)
    async with a_miner(tmp_path, pool, pinned) as miner:
        requester = await working(miner, program)
        unit = requester.unit(1, turns(2))
        assert await requester.order(unit, voucher=ENOUGH) == [(1, "program")]
        assert (await requester.put(program, module, kind="program")).complete
        assert await requester.order(unit) == []
        await requester.collect_all(1)
        assert requester.results[1].output == turns(2) * 2
        # Only pinned programs earn weight.
        assert requester.results[1].weight == 0
        await miner.restart()
        await requester.hello()
        assert await requester.order(requester.unit(2, turns(1))) == []
        await requester.collect_all(2)


@pytest.mark.parametrize("module", [b"no module at all", ECHO[:-3]])
async def test_a_program_that_cannot_be_run_fails_by_name(
    tmp_path: Path, pool: WorkerPool, pinned: dict[ProgramId, Path], module: bytes
) -> None:
    program = program_id(module)
    async with a_miner(tmp_path, pool, pinned) as miner:
        requester = await working(miner, program)
        await requester.put(program, module, kind="program")
        assert await requester.order(requester.unit(1, b"x"), voucher=ENOUGH) == []
        while not requester.failures:
            await requester.collect(5_000)
        assert requester.failures == {1: "program"}
        assert await requester.order(requester.unit(2, b"x")) == [(2, "program")]


@pytest.mark.long
async def test_foreign_programs_are_refused_and_active_ones_never_evicted(
    tmp_path: Path, pool: WorkerPool, pinned: dict[ProgramId, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(upload_store, "PROGRAMS_MAX", 2)
    modules = [COPIES + custom_section(n) for n in range(4)]
    async with a_miner(tmp_path, pool, pinned) as miner:
        requesters = []
        for number, module in enumerate(modules, 1):
            miner.chain.open(number, program=program_id(module))
            requester = Requester(miner, program_id(module), job=number)
            await requester.hello()
            requesters.append(requester)
        for module in modules[1:]:
            assert (
                await declined(requesters[0].put(program_id(module), module, kind="program")) == "malformed"
            )
        folder = tmp_path / "deliveries" / "programs"
        for requester, module in zip(requesters[:3], modules, strict=False):
            assert (await requester.put(requester.program, module, kind="program")).complete
        # The store exceeds its limit because every program is in use.
        assert len([*folder.iterdir()]) == 3
        for requester in requesters[:3]:
            assert await requester.order(requester.unit(1, turns(2)), voucher=ENOUGH) == []
            await requester.collect_all(1)
        # The programs of ended jobs can be evicted.
        for number in (1, 2):
            miner.chain.close(number)
        async with asyncio.timeout(20):
            while len(miner.service.status().assignments) > 2:
                miner.chain.mine(1, final=True)
                await asyncio.sleep(0.05)
        assert (await requesters[3].put(requesters[3].program, modules[3], kind="program")).complete
        left = {path.stem for path in folder.iterdir()}
        assert left == {requester.program.hex() for requester in requesters[2:]}


async def test_long_outputs_are_read_piece_by_piece(
    tmp_path: Path, pool: WorkerPool, pinned: dict[ProgramId, Path]
) -> None:
    program = program_id(COPIES)
    path = tmp_path / "copies.wasm"
    path.write_bytes(COPIES)
    async with a_miner(tmp_path / "m", pool, {**pinned, program: path}) as miner:
        requester = await working(miner, program)
        data = turns(60) + bytes(range(256)) * 200
        expected = data * 60
        assert len(expected) > 2 * PIECE_BYTES_MAX > INLINE_BYTES_MAX
        await requester.order(requester.unit(1, data, limit=10**9), voucher=ENOUGH)
        await requester.collect_all(1, taken=[])
        for _ in range(2):
            result = requester.results[1]
            assert result.output is None
            assert result.output_bytes == len(expected)
            pieces = [await requester.read(1, offset) for offset in range(0, len(expected), PIECE_BYTES_MAX)]
            assert b"".join(pieces) == expected
            assert await requester.read(1, len(expected)) == b""
            assert miner.uploads.cached(result.output_id) is None, "a piece must not load the whole output"
            await miner.restart()
            await requester.hello()
        await requester.collect(0, taken=[1])
        assert await declined(requester.read(1, 0)) == "malformed"
        await miner.wait_until(lambda: not miner.uploads._store.holders(blob_id(expected)))


@pytest.fixture
async def copier(
    tmp_path: Path, pool: WorkerPool, pinned: dict[ProgramId, Path]
) -> AsyncIterator[tuple[Miner, ProgramId]]:
    """A miner with a small quota, and a program with large outputs."""
    program = program_id(COPIES)
    path = tmp_path / "copies.wasm"
    path.write_bytes(COPIES)
    async with a_miner(tmp_path / "m", pool, {**pinned, program: path}, quota_bytes=8 << 20) as miner:
        yield miner, program


LONG_BYTES = LONG_TURNS * len(LONG)


async def test_a_long_output_stays_while_another_unit_has_it(copier: tuple[Miner, ProgramId]) -> None:
    miner, program = copier
    requester = await copying(miner, program)
    name = blob_id(LONG * LONG_TURNS)
    units = [requester.unit(number, LONG) for number in range(3)]
    await requester.order(*units, requester.unit(3, LONG, sealed=True), voucher=ENOUGH)
    await requester.collect_all(3, taken=[])
    while not requester.seals:
        await requester.collect(1_000, taken=[])
    store = miner.uploads._store
    await requester.collect(0, taken=[0])
    await requester.collect(0, taken=[1], cancel=[3])
    # Process another output to let the clean-up of these finish.
    await requester.order(requester.unit(4, LONG + b"4"))
    await requester.collect_all(4, taken=[])
    await requester.collect(0, taken=[4])
    await miner.wait_until(lambda: not store.holders(blob_id((LONG + b"4") * LONG_TURNS)))
    assert store.holders(name) == ["output/1"]
    # Also after a restart.
    await miner.restart()
    await requester.hello()
    store = miner.uploads._store
    await requester.collect(0, taken=[])
    assert store.holders(name) == ["output/1"]
    assert await requester.read(2, 0) == (LONG * LONG_TURNS)[:PIECE_BYTES_MAX]
    await requester.collect(0, taken=[2])
    await miner.wait_until(lambda: not store.holders(name))


async def test_outputs_of_units_that_are_cancelled_are_dropped(copier: tuple[Miner, ProgramId]) -> None:
    miner, program = copier
    requester = await copying(miner, program)
    await requester.order(requester.unit(1, LONG, sealed=True), requester.unit(2, LONG + b"2"))
    while not requester.seals or requester.last is None or not requester.last.held:
        await requester.collect(1_000)
    assert miner.uploads._store.usage().pinned_bytes >= 2 * LONG_BYTES
    await requester.collect(0, cancel=[1, 2])
    await miner.wait_until(lambda: not miner.uploads._store.usage().pinned_bytes)


async def test_outputs_that_were_lost_in_a_restart_hold_no_room(copier: tuple[Miner, ProgramId]) -> None:
    miner, program = copier
    requester = await copying(miner, program)
    await requester.order(requester.unit(1, LONG, sealed=True), voucher=ENOUGH)
    while not requester.seals:
        await requester.collect(1_000)
    await miner.restart()
    assert not miner.uploads._store.usage().pinned_bytes


async def test_large_outputs_count_against_the_quota(copier: tuple[Miner, ProgramId]) -> None:
    miner, program = copier
    requester = await copying(miner, program)
    await requester.order(
        *[requester.unit(number, LONG + bytes([number])) for number in range(20)], voucher=ENOUGH
    )
    share = (8 << 20) // 4
    begun = share // LONG_BYTES + 2
    await requester.collect_all(share // LONG_BYTES, taken=[])
    await miner.wait_until(lambda: miner.pool.stats().running == 0)
    answer = await requester.collect(300, taken=[])
    assert answer.queued >= 20 - begun
    assert miner.uploads._store.usage().pinned_bytes <= begun * (LONG_BYTES + (8 << 10))
    blob = bytes(share // 2)
    assert await declined(requester.put(blob_id(blob), blob)) == "no-room"
    # Acknowledging results frees space for the rest.
    await requester.collect_all(20)
    await requester.collect(0)
    await miner.wait_until(lambda: not miner.uploads._store.usage().pinned_bytes)
