"""Periodic checks that wake together."""

from __future__ import annotations

import asyncio

import pytest

from noria.primitives.concurrency.background import loop_time
from noria.primitives.concurrency.ticks import next_tick
from tests.virtual_time import run_virtually


@pytest.mark.parametrize(("start", "first"), [(0, 0.5), (0.13, 0.5), (0.49, 0.5), (0.499, 1.0), (7.2, 7.5)])
def test_ticks_fall_on_multiples_and_an_early_timer_repeats_none(start: float, first: float) -> None:
    async def times() -> list[float]:
        await asyncio.sleep(start)
        found = []
        for _ in range(3):
            await next_tick(0.5)
            found.append(loop_time())
        return found

    assert run_virtually(times()) == pytest.approx([first, first + 0.5, first + 1])
