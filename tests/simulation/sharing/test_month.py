"""The month's story in a lab that is small enough for CI."""

import asyncio

from tests.native.virtual_jobs import virtual
from tests.simulation.sharing.lab import DAY, HOUR, QUICK, shared_lab
from tests.simulation.sharing.month import Story, begin

SMALL = Story(
    servers=(8, 8, 4, 2),
    desktops=(4, 4),
    owners={},
    commands={"blast": (0, 2, 3, 4), "matlab": (2, 5)},
    failing=3,
    call_seconds={"ada": (20 * 60, 4 * HOUR), "ben": (HOUR, 8 * HOUR), "cleo": (10 * 60, 12 * HOUR)},
    sweep_core_hours=(100, 400),
)
