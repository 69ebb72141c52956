"""Units that name their runtime, among miners that have, install or refuse it. In virtual time."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from math import inf
from pathlib import Path

import pytest

from noria.market.requester.errors import UnitRefused
from noria.market.requester.scheduling import placement
from noria.market.requester.units import UnitState
from noria.market.requester.watchdog import FEW_HAVE_RUNTIME, INSTALLING
from noria.work.units.ids import program_id
from noria.work.workers import ProgramSource
from tests.market.requester.fakes import Behaviour, TrackedUnit, TruthfulRuns
from tests.market.requester.job_inputs import inputs, right
from tests.market.requester.jobs import running_job
from tests.market.requester.verification.audited_jobs import SlowLink, virtually

pytestmark = pytest.mark.long

RUNTIME = ProgramSource(program_id(b"another runtime"), Path("unused"))
READY = {"runtime": RUNTIME}
REFUSING = {"runtime": ProgramSource(program_id(b"a third runtime"), Path("unused"))}
LYING = READY | {"lie": lambda outcome, _: replace(outcome, output=b"wrong")}
NEVER_READY = READY | {"preparing_answers": inf}


class RuntimeRuns(TruthfulRuns):
    async def run(self, input, fuel_limit, folder=None, runtime=None):
        assert runtime == RUNTIME
        return await super().run(input, fuel_limit, folder)


@asynccontextmanager
async def job_of(*behaviours, **settings):
    miners = [SlowLink(number, Behaviour(**each)) for number, each in enumerate(behaviours)]
    async with running_job(miners, local_runs=RuntimeRuns(), **settings) as job:
        job.chain.block_seconds = 1.0
        yield job
        job.check_money()


async def run(job, count, runtime=RUNTIME):
    units = [TrackedUnit(data, runtime=runtime) for data in inputs(count)]
    for unit in units:
        job.runner.add(unit.unit)
    async with asyncio.timeout(250):
        await asyncio.wait([unit.future for unit in units])
    return units


def banned(job):
    return [each.index for each in job.runner.assignments if each.budget.is_banned]


@pytest.mark.parametrize("choose", ["best", "lot"])
@pytest.mark.parametrize("third", [REFUSING, NEVER_READY])
@virtually
async def test_a_miner_without_the_runtime_keeps_the_plain_calls(third, choose):
    async with job_of(third, READY, READY, choose=choose) as job:
        right(await run(job, 6))
        assert job.runner.assignments[0].budget.received == 0
        right(await run(job, 16, None))
        assert job.runner.assignments[0].budget.verified > 0
        assert (banned(job), job.runner.scheduler.counts.local_runs) == ([], 0)


@virtually
async def test_one_taker_causes_a_local_run():
    async with job_of(READY | {"delay_seconds": 5}, REFUSING) as job:
        right(units := await run(job, 2))
    assert all(unit.future.result().own_run for unit in units)


@pytest.mark.parametrize(
    ("miner", "reason"), [(REFUSING, "has not installed it"), (NEVER_READY, "still installing")]
)
@virtually
async def test_without_a_taker_a_call_fails_unpaid(miner, reason, monkeypatch):
    monkeypatch.setattr(placement, "INSTALL_WAIT_SECONDS", 40)
    async with job_of(miner, miner) as job:
        (unit,) = await run(job, 1)
        with pytest.raises(UnitRefused, match=f"{reason}.*noria runtime install python-science"):
            unit.future.result()
        assert [each.budget.received for each in job.runner.assignments] == [0, 0]
        right(await run(job, 1, None))


@pytest.mark.parametrize("choose", ["best", "lot"])
@virtually
async def test_a_job_waits_for_an_installation_beyond_its_patience_and_says_why(choose):
    told = []
    installing = READY | {"preparing_answers": 40}
    async with job_of(installing, installing, patience=20, missing=told, choose=choose) as job:
        right(await run(job, 3))
        assert (told, job.runner.scheduler.counts.local_runs) == ([INSTALLING], 0)


@pytest.mark.parametrize("cheat", [LYING, READY | {"weighs_folders": True}])
@virtually
async def test_a_wrong_result_or_a_claim_of_weight_bans_its_miner(cheat):
    async with job_of(cheat, READY, READY) as job:
        right(await run(job, 6))
        assert banned(job) == [0]


@virtually
async def test_two_replicas_replace_audits():
    told = []
    async with job_of(READY, READY, audit=0.1, replicated=told) as job:
        right(await run(job, 4))
        assert job.runner.view().replicated == 4
    assert "runtime" in told[0]


@pytest.mark.parametrize("honest", [REFUSING, NEVER_READY])
@pytest.mark.parametrize("has_confidence", [False, True])
@virtually
async def test_with_a_confidence_colluders_gain_nothing_from_refusals(honest, has_confidence):
    # The colluders would be banned for a lie, so count the results that rest on their word alone.
    told = []
    miners = (READY, READY, *[honest] * 6)
    async with job_of(*miners, choose="lot", has_confidence=has_confidence, missing=told) as job:
        unchecked = sum(not unit.future.result().own_run for unit in await run(job, 20))
    # The lot gives them both seats of one unit in 28, and of more than 8 in 20 once in 10^8 runs.
    assert unchecked <= 8 if has_confidence else unchecked == 20
    assert FEW_HAVE_RUNTIME in told


@virtually
async def test_with_a_confidence_colluders_that_inherit_seats_are_caught():
    async with job_of(REFUSING, REFUSING, LYING, LYING, READY, has_confidence=True) as job:
        right(await run(job, 1))
        assert banned(job)


@pytest.mark.parametrize("choose", ["best", "lot"])
@virtually
async def test_plain_calls_pass_the_units_that_wait_for_an_installation(choose):
    async with job_of(READY, READY | {"preparing_answers": 12}, choose=choose) as job:
        right(await run(job, 1, None))
        waiting = asyncio.create_task(run(job, 6))
        await asyncio.sleep(3)
        async with asyncio.timeout(8):
            right(await run(job, 4, None))
        assert not waiting.done()
        right(await waiting)
        assert (banned(job), job.runner.scheduler.counts.local_runs) == ([], 0)


@virtually
async def test_a_reruns_former_miner_inherits_its_seat_from_all_others():
    async with job_of(READY, READY, REFUSING, choose="lot", has_confidence=True) as job:
        right(await run(job, 1, None))
        unit = TrackedUnit(b"doubted", runtime=RUNTIME).unit
        state = UnitState(unit, unit.unit_id, unit.fuel_limit, unit.input_bytes, 2, False)
        seating = job.runner.scheduler.seating
        first = next(seating.next_in_order(state)).index
        unit.former = {first: None}
        assert len(seating.rivals(state, first)) == 3
