"""The month's story in a lab that is small enough for CI."""

import asyncio

from tests.native.fake_miners import now
from tests.native.virtual_jobs import virtual
from tests.simulation.sharing.lab import DAY, HOUR, QUICK, shared_lab
from tests.simulation.sharing.month import Story, begin

SMALL = Story(
    servers=(8, 8, 4, 2),
    desktops=(4, 4),
    owners={},
    commands={"blast": (0, 2, 3, 4), "matlab": (2, 5)},
    failing=3,
    call_seconds={"ada": (20 * 60, 2 * HOUR), "ben": (HOUR, 3 * HOUR), "cleo": (10 * 60, 3 * HOUR)},
    sweep_core_hours=(100, 400),
)


@virtual
async def test_unequal_machines_are_used_fully_fairly_and_as_announced():
    async with shared_lab(QUICK, 3 * DAY) as lab:
        figures = await begin(lab, SMALL, seed=1)
        while now() < DAY or not any(call.runs for call in figures.announced):
            await asyncio.sleep(HOUR)
        report = "\n".join(figures.lines())
        calls = lab.calls.values()

        assert figures.use >= 0.93, report
        assert len(figures.shares.ratios) == len(SMALL.call_seconds), report
        assert figures.shares.spread <= 0.15, report
        assert not figures.late, report
        assert any(run.machine.fails for call in calls for run in call.runs), report
        assert not any(call.error for call in calls), report
