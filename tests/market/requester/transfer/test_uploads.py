"""Uploads over slow lines, and to miners that abuse them. In virtual time."""

import asyncio
import re

import pytest

from noria.market.messages import Ordered, PutChunks, Refused, Stored
from noria.market.requester.errors import JobStalled
from noria.market.requester.status import progress_note
from noria.network.errors import RequestRefused
from noria.primitives.concurrency.background import loop_time
from noria.work.files.manifest import CHUNK_BYTES
from tests.market.requester.fakes import FakeAssignment
from tests.market.requester.job_inputs import inputs
from tests.market.requester.transfer.lines import (
    MEGABIT,
    Line,
    LineMiner,
    SizedRuns,
    Wire,
    assert_no_blame,
    job_of,
    noise,
    outputs,
    states,
    until,
)
from tests.market.requester.verification.audited_jobs import virtually
from tests.work.files.folders import source_of

pytestmark = pytest.mark.long
SIZE = 2_000_000


@pytest.fixture(params=["blob", "file"])
def data(request, tmp_path):
    """The keyword with which an order gets `SIZE` random bytes."""
    if request.param == "blob":
        return {"shared": noise(SIZE)}
    return {"folder": source_of(tmp_path, {"data": noise(SIZE)}, CHUNK_BYTES)}


@pytest.mark.parametrize("choose", ["lot", "best"])
@virtually
async def test_a_slow_line_only_makes_a_job_slower(data, choose):
    line, told, began = Line(up=Wire(MEGABIT)), [], loop_time()
    miners = [LineMiner(number, line) for number in range(3)]
    async with job_of(*miners, choose=choose, patience=15, told=told, local_runs=SizedRuns(10)) as job:
        await outputs(job.order(*inputs(12), **data))
        assert loop_time() - began < 1.25 * 3 * SIZE / MEGABIT
        assert_no_blame(job)
    assert told == []
    assert line.up.carried < 1.05 * 3 * SIZE
    assert line.up.longest_wait < 6


@virtually
async def test_inputs_inside_orders_are_progress_and_do_not_queue():
    line = Line(up=Wire(MEGABIT))
    async with job_of(LineMiner(0, line), LineMiner(1, line), local_runs=SizedRuns(10)) as job:
        await outputs(job.order(*(noise(200_000, seed) for seed in range(12))))
        assert_no_blame(job)
    assert line.up.carried < 1.05 * 2 * 12 * 200_000
    assert line.up.longest_wait < 5


@virtually
async def test_work_starts_before_every_miner_has_its_copy():
    line = Line(up=Wire(MEGABIT))
    async with job_of(*(LineMiner(number, line) for number in range(5)), replicas=1) as job:
        units = job.order(*inputs(10), shared=noise(SIZE))
        await until(lambda: any(unit.future.done() for unit in units))
        assert line.up.carried < 3 * SIZE


@virtually
async def test_slow_miners_that_come_first_do_not_hold_up_a_quicker_one():
    line, began = Line(up=Wire(2 * MEGABIT)), loop_time()
    slow = [LineMiner(number, line, own=Line(down=Wire(20_000))) for number in range(2)]
    async with job_of(*slow, LineMiner(2, line), replicas=1) as job:
        await until(lambda: states(job) == ["ready"] * len(job.miners))
        units = job.order(*inputs(30), shared=noise(SIZE))
        await until(lambda: any(unit.future.done() for unit in units))
        assert loop_time() - began < 20


@virtually
async def test_a_miner_that_trickles_loses_its_units_to_a_quicker_one(data):
    line, began = Line(), loop_time()
    async with job_of(LineMiner(0, line, own=Line(down=Wire(9_000))), LineMiner(1, line), replicas=1) as job:
        await until(lambda: states(job) == ["ready"] * len(job.miners))
        await outputs(job.order(*inputs(4), **data))
        assert_no_blame(job)
        assert loop_time() - began < 15


@virtually
async def test_a_slow_miner_does_not_keep_a_unit_with_an_input_of_its_own():
    line = Line()
    async with job_of(LineMiner(0, line, own=Line(down=Wire(50_000))), LineMiner(1, line), replicas=1) as job:
        await until(lambda: states(job) == ["ready"] * 2)
        async with asyncio.timeout(15):
            await outputs(job.order(*(noise(SIZE, seed) for seed in range(2))))


@pytest.mark.parametrize("choose", ["lot", "best"])
@virtually
async def test_two_miners_that_have_the_data_at_once_win_no_drawn_seat(choose):
    line = Line()
    slow = LineMiner(0, line, own=Line(down=Wire(MEGABIT)))
    async with job_of(slow, LineMiner(1, line), LineMiner(2, line), choose=choose) as job:
        await until(lambda: states(job) == ["ready"] * 3)
        await outputs(job.order(*inputs(16), shared=noise(SIZE)))
        assert any(each.ran for each in slow.assignments.values()) == (choose == "lot")


@virtually
async def test_miners_that_each_seem_quicker_cannot_pass_a_unit_to_and_fro(monkeypatch):
    monkeypatch.setattr("noria.market.requester.job.quicker_miners", lambda unit, holder, idle: list(idle))
    line = Line(up=Wire(MEGABIT))
    async with job_of(LineMiner(0, line), LineMiner(1, line), replicas=1) as job:
        await outputs(job.order(b"unit", shared=noise(SIZE)))
    assert line.up.carried < 1.3 * SIZE


@virtually
async def test_one_miner_gets_all_inputs_of_a_unit_before_the_others_get_the_first(tmp_path):
    line = Line(up=Wire(MEGABIT))
    folder = source_of(tmp_path, {"data": noise(SIZE, 1)}, CHUNK_BYTES)
    async with job_of(*(LineMiner(number, line) for number in range(3)), replicas=1) as job:
        await until(lambda: states(job) == ["ready"] * 3)
        await outputs(job.order(*inputs(6), shared=noise(SIZE), folder=folder))
    assert line.up.carried < 3 * SIZE


@virtually
async def test_a_miner_that_never_completes_its_upload_does_not_keep_the_line():
    class Forgetful(LineMiner):
        async def put(self, assignment, request):
            if (answer := await super().put(assignment, request)).complete:
                assignment.blobs.clear()
                raise RequestRefused("no-session: say hello")
            return answer

    line = Line(up=Wire(MEGABIT))
    async with job_of(Forgetful(0, line), honest := LineMiner(1, line), replicas=1, choose="lot") as job:
        honest.is_up = False
        job.order(*inputs(16), shared=noise(SIZE))
        await until(lambda: line.up.carried > SIZE / 10)
        honest.is_up = True
        await until(
            lambda: any(SIZE in map(len, each.blobs.values()) for each in honest.assignments.values())
        )
    assert line.up.carried < 5 * SIZE


@virtually
async def test_an_upload_shows_its_rate_and_resumes_after_a_cut(data):
    only = LineMiner(0, line := Line(up=Wire(MEGABIT)))
    async with job_of(only, replicas=1) as job:
        units = job.order(b"unit", **data)
        await until(lambda: line.up.carried > 0.9 * SIZE)
        assert re.fullmatch(r"uploading 1\.\d of 2\.0 MB at 0\.12 MB/s", progress_note(job.runner.view()))
        only.is_up = False
        await until(lambda: states(job) != ["ready"])
        only.is_up = True
        await outputs(units)
    assert line.up.carried < 1.2 * SIZE


@virtually
async def test_text_travels_compressed_on_a_slow_line():
    text = b"".join(b"%d,north,2026-01\n" % row for row in range(100_000))
    async with job_of(LineMiner(0, line := Line(up=Wire(MEGABIT))), replicas=1) as job:
        await outputs(job.order(b"unit", shared=text))
    assert line.up.carried < len(text) / 3


@virtually
async def test_a_pause_of_a_fast_line_does_not_start_compression():
    line = Line()
    async with job_of(LineMiner(0, line), replicas=1) as job:
        await outputs(job.order(b"first", shared=noise(2 * SIZE)))
        line.up.rate = SIZE
        await outputs(job.order(b"second", shared=noise(SIZE, 1)))
        before = line.up.carried
        await outputs(job.order(b"third", shared=bytes(SIZE)))
    assert line.up.carried - before > SIZE


@pytest.mark.parametrize(("delay", "is_whole"), [(0.0002, True), (0.02, False)])
@virtually
async def test_only_a_near_miner_gets_whole_chunks_at_a_moderate_rate(tmp_path, delay, is_whole):
    source = source_of(tmp_path, {"data": noise(12 * CHUNK_BYTES)}, CHUNK_BYTES)
    line = Line(Wire(50 * MEGABIT, delay=delay), Wire(delay=delay))
    only = LineMiner(0, line, own=Line(Wire(delay=0), Wire(delay=0)))
    async with job_of(only, replicas=1) as job:
        await outputs(job.order(b"unit", folder=source))
    assert (PutChunks in only.received) == is_whole


@virtually
async def test_small_files_share_a_request(tmp_path):
    source = source_of(tmp_path, {str(number): noise(100, number) for number in range(500)}, CHUNK_BYTES)
    async with job_of(only := LineMiner(0, Line()), replicas=1) as job:
        await outputs(job.order(b"unit", folder=source))
    assert only.received.count(PutChunks) == 2


@pytest.mark.parametrize("have", [0, 1, CHUNK_BYTES, SIZE, 2**53])
@virtually
async def test_a_miner_that_keeps_asking_for_the_same_bytes_is_banned(data, have):
    class Insatiable(LineMiner):
        async def put(self, assignment, request):
            return Stored(have, False)

    async with job_of(Insatiable(0, line := Line(up=Wire(10 * MEGABIT))), replicas=1) as job:
        job.order(b"unit", **data)
        await until(lambda: states(job) == ["banned"])
    assert line.up.carried < 10 * SIZE


@virtually
async def test_patience_ends_uploads_that_bring_nothing_new(monkeypatch):
    def forget(assignment, order):
        assignment.blobs.clear()
        return Ordered([Refused(unit.number, "blob-missing") for unit in order.units])

    monkeypatch.setattr(FakeAssignment, "order", forget)
    async with job_of(LineMiner(0, Line()), replicas=1, patience=10) as job, asyncio.timeout(20):
        with pytest.raises(JobStalled):
            await outputs(job.order(b"unit", shared=noise(100_000)))
