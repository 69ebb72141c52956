"""How long a stranger's applications can keep a host's workers from another one."""

import asyncio
from contextlib import suppress

import pytest

from noria.hosting.host.shares import FIRST_RUN_SECONDS, QUICK_SECONDS, WorkerShares
from noria.hosting.runner import WALL_SECONDS
from noria.primitives.concurrency.background import loop_time
from tests.virtual_time import run_virtually

STRANGERS = 15


async def waits_beside(run_seconds, *, is_read) -> list[tuple[float, float]]:
    """Return when a quick application has asked for a worker and how long it has waited, until long after."""
    shares = WorkerShares(1)

    async def hog(app, reads):
        while True:
            with suppress(TimeoutError):
                async with shares.take(app, is_read=reads):
                    await asyncio.sleep(run_seconds)

    hogs = [asyncio.create_task(hog(app, reads)) for app in range(STRANGERS) for reads in (False, is_read)]
    waits = []
    while (asked := loop_time()) < 2 * STRANGERS * FIRST_RUN_SECONDS + 1_800:
        async with shares.take("quick", is_read=is_read):
            waits.append((asked, loop_time() - asked))
            await asyncio.sleep(0.01)
        await asyncio.sleep(5)
    assert not any(each.done() for each in hogs)
    return waits


@pytest.mark.parametrize("is_read", [False, True])
def test_endless_runs_hold_the_last_worker_only_at_first(is_read):
    """Attack: a stranger's application starves a host or a gateway.

    Applications share workers and calls by their measured time. Chunks have their stated sizes, and former
    stores are limited.
    """
    waits = run_virtually(waits_beside(WALL_SECONDS, is_read=is_read))
    late = [seconds for asked, seconds in waits if asked > 2 * STRANGERS * FIRST_RUN_SECONDS]
    assert len(late) > 300
    assert max(late) == 0


@pytest.mark.parametrize("is_read", [False, True])
def test_runs_that_just_count_as_quick_delay_another_by_one_run(is_read):
    waits = run_virtually(waits_beside(QUICK_SECONDS - 0.001, is_read=is_read))
    late = [seconds for asked, seconds in waits if asked > STRANGERS * QUICK_SECONDS]
    assert max(late) <= QUICK_SECONDS


def test_a_slow_machine_finishes_a_long_run_at_its_second_attempt():
    async def attempts() -> int:
        shares = WorkerShares(1)
        for attempt in (1, 2, 3):
            with suppress(TimeoutError):
                async with shares.take("app", is_read=False):
                    await asyncio.sleep(10 * FIRST_RUN_SECONDS)
                return attempt

    assert run_virtually(attempts()) == 2
