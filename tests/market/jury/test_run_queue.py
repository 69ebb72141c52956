"""The order in which a juror's one core serves its runs, in virtual time."""

import asyncio

import pytest

from noria.market.jury.duty import RunQueue
from noria.primitives.concurrency.background import loop_time
from tests.virtual_time import run_virtually


def ends(*runs, is_reserved):
    """Return when each run ends. A run has its arrival, its deadline and its length in seconds."""
    queue, running = RunQueue(), []

    async def serve(number, arrival, deadline, seconds):
        async def work():
            running.append(number)
            try:
                assert running == [number]
                await asyncio.sleep(seconds)
            finally:
                running.remove(number)

        await asyncio.sleep(arrival)
        await queue.run(work, (deadline, number), is_reserved=is_reserved)
        return round(loop_time())

    async def serve_all():
        return await asyncio.gather(*(serve(number, *run) for number, run in enumerate(runs)))

    return run_virtually(serve_all())


def test_reserved_runs_end_in_the_order_of_their_deadlines_and_lose_no_time():
    assert ends((0, 1, 30), (0, 3, 1), (5, 2, 30), is_reserved=True) == [30, 61, 60]


def test_an_earlier_deadline_takes_the_core_at_once():
    assert ends((0, 2, 30), (5, 1, 10), is_reserved=True) == [45, 15]


def test_without_reservations_each_long_run_delays_a_quick_one_by_one_slice():
    assert ends(*[(0, 1, 100)] * 10, (0, 2, 1), is_reserved=False)[-1] == 10 * 2 + 1


def test_without_reservations_a_stream_of_quick_runs_costs_a_long_one_only_its_shorter_slices():
    quick = [(arrival, 2, 1) for arrival in range(1, 1_000, 50)]
    # It outlasts slices of 2 and 128 s while a quick run waits, and two of those go first each time.
    assert ends((0, 1, 200), *quick, is_reserved=False)[0] == 2 + 1 + 128 + 2 + 200


def test_without_reservations_a_quick_run_waits_for_the_end_of_the_present_slice():
    assert ends((0, 1, 100), (10, 2, 1), is_reserved=False) == [133, 33]


def test_a_run_that_is_alone_never_starts_again():
    assert ends((0, 1, 1_000), is_reserved=False) == [1_000]


def test_a_failed_or_cancelled_run_frees_the_core():
    async def fail():
        raise TimeoutError("the run's own error")

    async def story():
        queue = RunQueue()
        stuck = asyncio.create_task(queue.run(asyncio.Event().wait, (1, 1), is_reserved=True))
        failing = asyncio.create_task(queue.run(fail, (2, 2), is_reserved=True))
        asyncio.get_running_loop().call_later(5, stuck.cancel)
        result = await queue.run(lambda: asyncio.sleep(1, "result"), (3, 3), is_reserved=True)
        with pytest.raises(TimeoutError, match="own error"):
            await failing
        return result, loop_time()

    assert run_virtually(story()) == ("result", 6)
