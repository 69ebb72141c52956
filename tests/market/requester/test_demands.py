"""A large demand for payment needs a witness, and an honest miner's demand finds one."""

import asyncio
from dataclasses import replace

import pytest

from noria.market.requester.fuel_estimation import FuelEstimates
from noria.market.requester.scheduling.demands import TRIAL_PART
from tests.market.requester.fakes import PRICE, Behaviour, FakeAssignment, FakeMiner, TruthfulRuns, truth
from tests.market.requester.jobs import running_job

pytestmark = pytest.mark.long

LIMIT = 10**12
HEAVY = truth(b"heavy", LIMIT).fuel


class RecordedRuns(TruthfulRuns):
    def __init__(self) -> None:
        super().__init__()
        self.limits = []

    async def run(self, input, fuel_limit):
        self.limits.append(fuel_limit)
        return await super().run(input, fuel_limit)


def low_estimate() -> FuelEstimates:
    estimates = FuelEstimates()
    estimates.learn("f", truth(b"light", LIMIT).fuel)
    return estimates


@pytest.mark.parametrize("has_runtime", [False, True])
@pytest.mark.parametrize("replicas", [1, 2])
async def test_an_honest_call_that_takes_the_whole_budget_is_paid(replicas, has_runtime):
    runs = RecordedRuns()
    budget = replicas * HEAVY * PRICE * 11 // 10
    async with running_job(
        [FakeMiner(number) for number in range(replicas)],
        replicas=replicas,
        local_runs=runs if has_runtime else None,
        estimates=low_estimate(),
        budget=budget,
    ) as job:
        wanted = job.order(b"heavy", fuel_limit=LIMIT, kind="f")
        await job.results(wanted)
        assert not wanted[0].future.result().own_run
        assert job.runner.budget.spent == replicas * HEAVY * PRICE
        assert runs.limits == ([-(-HEAVY // TRIAL_PART)] if has_runtime and replicas == 1 else [])
        job.check_money()


@pytest.mark.parametrize("replicas", [1, 2])
async def test_a_bill_without_a_voucher_moves_no_money(replicas, monkeypatch):
    release = FakeAssignment.release

    def release_unpaid(assignment):
        if assignment.miner is cheat:
            assignment.allowed = 10**30
        release(assignment)

    monkeypatch.setattr(FakeAssignment, "release", release_unpaid)
    cheat = FakeMiner(0, Behaviour(lie=lambda outcome, data: replace(outcome, fuel=HEAVY)))
    budget = HEAVY * PRICE * 11 // 10
    async with running_job(
        [cheat, FakeMiner(1), FakeMiner(2)],
        replicas=replicas,
        local_runs=TruthfulRuns(),
        estimates=low_estimate(),
        budget=budget,
    ) as job:
        wanted = job.order(*[b"unit%d" % number for number in range(9)], fuel_limit=LIMIT, kind="f")
        await job.results(wanted)
        assert all(each.future.result().fuel == each.expected.fuel for each in wanted)
        cheats = job.runner.assignments[0].budget
        assert cheats.is_banned
        assert cheats.cap < budget // 4


async def test_a_long_check_of_a_demand_is_no_stall():
    class SlowRuns(TruthfulRuns):
        async def run(self, *arguments):
            await asyncio.sleep(2)
            return await super().run(*arguments)

    async with running_job(
        [FakeMiner(0)],
        replicas=1,
        local_runs=SlowRuns(),
        estimates=low_estimate(),
        budget=HEAVY * PRICE * 11 // 10,
        patience=1,
    ) as job:
        wanted = job.order(b"heavy", fuel_limit=LIMIT, kind="f")
        await job.results(wanted)
        assert wanted[0].future.result().fuel == HEAVY
