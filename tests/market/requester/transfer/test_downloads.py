"""Downloads over slow lines, and from miners that copy, lie or stall. In virtual time."""

import asyncio
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.market.messages import possession_proof
from noria.market.requester.closing_report import shortfalls
from noria.market.requester.status import progress_note
from noria.market.requester.transfer.assembly import Assembly
from noria.network.errors import RequestRefused
from noria.primitives.amounts import short_amount
from noria.primitives.concurrency.background import loop_time
from noria.work.units.ids import blob_id
from tests.market.requester.fakes import key_of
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

pytestmark = pytest.mark.long
SIZE = 1_500_000


async def assert_right(units, size=SIZE):
    expected = [blob_id(noise(size, unit.unit.input_id)) for unit in units]
    assert list(map(blob_id, await outputs(units))) == expected


@pytest.mark.parametrize(("replicas", "choose"), [(2, "lot"), (2, "best"), (1, "best")])
@virtually
async def test_each_output_crosses_a_slow_line_once(replicas, choose):
    line, began = Line(down=Wire(MEGABIT)), loop_time()
    miners = [LineMiner(number, line, SIZE) for number in range(3)]
    async with job_of(*miners, replicas=replicas, choose=choose, local_runs=SizedRuns(SIZE)) as job:
        await assert_right(job.order(*inputs(5)))
        assert loop_time() - began < 1.25 * 5 * SIZE / MEGABIT
        assert_no_blame(job)
        assert sum(each.budget.units for each in job.runner.assignments) == 5 * replicas
    assert line.down.carried < 1.1 * 5 * SIZE
    assert line.down.longest_wait < 5


@virtually
async def test_the_quicker_replica_sends_most_of_an_output():
    line = Line()
    slow = LineMiner(0, line, SIZE, own=Line(up=Wire(MEGABIT)))
    async with job_of(slow, LineMiner(1, line, SIZE)) as job:
        await assert_right(job.order(*inputs(4)))
        assert_no_blame(job)
    assert slow.own.up.carried < SIZE


@virtually
async def test_a_download_counts_as_paid_and_resumes_after_a_cut():
    only = LineMiner(0, line := Line(down=Wire(MEGABIT)), SIZE)
    async with job_of(only, replicas=1) as job:
        units = job.order(b"unit")
        await until(lambda: line.down.carried > 0.7 * SIZE)
        view = job.runner.view()
        assert progress_note(view).startswith("downloading 0.")
        only.is_up = False
        await until(lambda: states(job) != ["ready"])
        only.is_up = True
        await assert_right(units)
        assert int(view.spent) == units[0].future.result().cost == int(job.runner.view().spent)
    assert line.down.carried < 1.2 * SIZE


class CopiesId(LineMiner):
    """It has only what a receipt shows, so it lets the other miner send everything."""

    async def read(self, output, request):
        raise RequestRefused("busy: later")

    def prove(self, output):
        return blob_id(output)


class CopiesProof(CopiesId):
    def prove(self, output):
        return possession_proof(key_of(1).address, output)


class SpoilsOnce(LineMiner):
    has_spoiled = False

    async def read(self, output, request):
        piece = await super().read(output, request)
        if self.has_spoiled:
            return piece
        self.has_spoiled = True
        return piece[::-1]


class SendsSingleBytes(LineMiner):
    async def read(self, output, request):
        return output[request.offset : request.offset + 1]


@pytest.mark.parametrize("cheat", [CopiesId, CopiesProof, SpoilsOnce, SendsSingleBytes])
@virtually
async def test_a_cheat_is_banned_without_an_approval_and_its_partner_is_not(cheat):
    """Attack: a miner copies an output's id, and lets the other replica send the bytes.

    It must prove that it has the output, with a hash that names it.
    """
    line = Line(down=Wire(8 * MEGABIT))
    async with job_of(cheat(0, line, SIZE), LineMiner(1, line, SIZE), local_runs=SizedRuns(SIZE)) as job:
        await assert_right(job.order(b"unit"))
        assert states(job) == ["banned", "ready"]
        assert [each.budget.units for each in job.runner.assignments] == [0, 1]


@pytest.mark.parametrize("commits_before_closing", [True, False])
@virtually
async def test_the_status_shows_the_voucher_that_a_banned_miner_can_collect(commits_before_closing):
    line = Line(down=Wire(8 * MEGABIT))
    async with job_of(CopiesId(0, line, SIZE), LineMiner(1, line, SIZE), local_runs=SizedRuns(SIZE)) as job:
        await assert_right(job.order(b"unit"))
        cheat, honest = (each.budget for each in job.runner.assignments)
        assert cheat.allowed > cheat.received == 0
        taken = cheat.allowed if commits_before_closing else 0
        job.chain.rows[0] = replace(job.chain.rows[0], committed=taken)
        await job.runner.close()
        view = job.runner.view()
    assert (int(view.spent), int(view.assignments[0].committed)) == (honest.received + taken, taken)
    warning = f"miners may charge {short_amount(cheat.allowed)} more, for results that did not arrive"
    assert [each for each in shortfalls(view) if "may charge" in each] == ([] if taken else [warning])


@virtually
async def test_a_miner_that_sits_on_its_pieces_does_not_hold_up_its_partner():
    class Stalls(LineMiner):
        async def read(self, output, request):
            await asyncio.Event().wait()

    line, began = Line(down=Wire(8 * MEGABIT)), loop_time()
    async with job_of(Stalls(0, line, SIZE), LineMiner(1, line, SIZE), local_runs=SizedRuns(SIZE)) as job:
        await assert_right(job.order(b"unit"))
        assert [each.budget.units for each in job.runner.assignments] == [0, 1]
        assert loop_time() - began < 45


@virtually
async def test_colluders_that_trickle_an_invented_output_gain_only_the_patience():
    line, began = Line(down=Wire(20_000)), loop_time()
    miners = [LineMiner(number, line, 5_000_000) for number in range(2)]
    async with job_of(*miners, choose="lot", patience=20, local_runs=SizedRuns(10)) as job:
        await assert_right(job.order(b"unit"), 10)
        assert 45 < loop_time() - began < 60


@given(st.integers(0, 40), st.lists(st.tuples(st.integers(1, 9), st.sampled_from("abfocx")), max_size=20))
def test_an_assembly_asks_for_each_missing_byte_once(size, steps):
    data = noise(size)
    assembly = Assembly(blob_id(data), size)
    for most, event in steps:
        if event in "cx":
            assembly = assembly.copy(b"a" if event == "x" else None)
        elif assembly.has_gaps:
            offset, length = assembly.reserve(most)
            if event in "ab":
                assembly.add(offset, data[offset : offset + length], event.encode())
            if event != "o":  # An open request keeps its piece.
                assembly.release(offset, length)
    assembly = assembly.copy()
    while assembly.has_gaps:
        offset, length = assembly.reserve(7)
        assembly.add(offset, data[offset : offset + length], b"a")
    assert assembly.data == data
