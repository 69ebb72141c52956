"""Small labs whose figures can be calculated by hand."""

import asyncio

import pytest

from tests.native.virtual_jobs import virtual
from tests.simulation.sharing.figures import Figures, delay_seconds
from tests.simulation.sharing.lab import EXACT, HOUR, QUICK, shared_lab

both_paces = pytest.mark.parametrize("pace", [EXACT, QUICK], ids=["exact", "quick"])


@both_paces
@virtual
async def test_a_core_is_reserved_until_a_large_call_can_start(pace):
    async with shared_lab(pace) as lab:
        await lab.machine(2)
        lab.job("ada").submit(60)
        await asyncio.sleep(10)
        large = lab.job("ben").submit(5, cores=2)
        await asyncio.sleep(10)
        figures = Figures(lab, 5)
        await large.ended.wait()

        assert large.error is None
        assert delay_seconds(large) < 1
        assert figures.working == figures.reserved == pytest.approx(figures.wanted / 2)
        assert figures.reserved * HOUR == pytest.approx(40, abs=5)


@both_paces
@virtual
async def test_two_sweeps_share_a_machine_equally(pace):
    async with shared_lab(pace) as lab:
        await lab.machine(2)
        figures = Figures(lab, 1)
        for user in ("ada", "ben"):
            lab.job(user).sweep(12, 5)
        for job in lab.jobs:
            await job.finish()

        assert figures.shares.ratios == pytest.approx({"ada": 1, "ben": 1}, abs=0.2)
        assert max(call.runs[0].ended_at for call in lab.calls.values()) == pytest.approx(65, abs=5)


@virtual
async def test_a_call_leaves_a_suspended_machine_and_its_work_there_is_lost():
    async with shared_lab() as lab:
        machines = {await lab.machine(1), await lab.machine(1)}
        call = lab.job("ada").submit(30)
        await asyncio.sleep(22)
        await call.runs[0].machine.suspend()
        await call.ended.wait()

        assert {run.machine for run in call.runs} == machines
        assert Figures(lab).lost_hours * HOUR == pytest.approx(20, abs=3)
