"""Small labs whose figures can be calculated by hand."""

import asyncio
from unittest.mock import patch

import pytest

from noria.native.job import placement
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


@virtual
async def test_idle_cores_count_only_where_a_waiting_call_fits():
    async with shared_lab(QUICK) as lab:
        used = await lab.machine(1, commands={"blast"})
        await lab.machine(3, commands={"blast"})
        await lab.machine(8)
        await lab.machine(2, commands={"blast"}, fails=True)
        lab.job("ada", miners=[used.key.address]).sweep(2, 600, command="blast")
        await asyncio.sleep(300)
        figures = Figures(lab, 10)
        await asyncio.sleep(100)

        assert figures.use == pytest.approx(1 / 4)
        assert figures.failing == pytest.approx(figures.wanted / 2)


@virtual
async def test_a_pass_judges_few_calls_of_a_sweep_that_one_machine_cannot_run():
    async with shared_lab(QUICK) as lab:
        await lab.machine(1, commands={"blast"})
        await lab.machine(1)
        job = lab.job("ada")
        job.sweep(60, HOUR, command="blast")
        await asyncio.sleep(600)
        with patch.object(placement, "candidates", wraps=placement.candidates) as judge:
            job.runner._placement._fill()

        assert judge.call_count == 1
