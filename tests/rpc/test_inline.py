"""Which calls run on the event loop."""

from __future__ import annotations

import threading
from collections.abc import AsyncIterator

import pytest

from noria.rpc import context
from noria.rpc.context import InlineCalls
from noria.rpc.workers import Workers


class Clock:
    """A manual clock for both wall time and thread CPU time."""

    def __init__(self) -> None:
        self.seconds = 100.0

    def monotonic(self) -> float:
        return self.seconds

    def thread_time(self) -> float:
        return self.seconds


CLOCK = Clock()


@pytest.fixture
async def calls(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[InlineCalls]:
    monkeypatch.setattr(context, "time", CLOCK)
    workers = Workers(1, 10)
    workers.start()
    yield InlineCalls(workers)
    await workers.stop(5)


def spin(seconds: float) -> int:
    """Consume CPU time and return the id of the current thread."""
    CLOCK.seconds += seconds
    return threading.get_ident()


HERE = threading.get_ident


async def test_quick_kind_runs_on_the_loop_from_the_second_call_on(calls: InlineCalls) -> None:
    assert await calls.run("a", HERE) != HERE()
    assert await calls.run("a", HERE) == HERE()
    assert await calls.run("b", HERE) != HERE()


async def test_slow_kind_stays_in_threads(calls: InlineCalls) -> None:
    for _ in range(3):
        assert await calls.run("a", spin, 2 * context.QUICK_SECONDS) != HERE()


async def test_kind_that_becomes_slow_goes_back_to_threads(calls: InlineCalls) -> None:
    await calls.run("a", spin, 0.0)
    assert await calls.run("a", spin, 2 * context.QUICK_SECONDS) == HERE()
    assert not calls.may_run("a")
    assert await calls.run("a", spin, 0.0) != HERE()
    assert calls.may_run("a")


async def test_slow_call_disables_inlining_for_all(calls: InlineCalls) -> None:
    for kind in ("a", "b"):
        await calls.run(kind, spin, 0.0)
    assert await calls.run("a", spin, 2 * context.BLOCKING_SECONDS) == HERE()
    assert not calls.may_run("b")
    assert calls._open_from >= CLOCK.seconds + context.COOLDOWN_FACTOR * context.BLOCKING_SECONDS
    assert await calls.run("b", HERE) != HERE()


async def test_failing_call(calls: InlineCalls) -> None:
    for _ in range(2):
        with pytest.raises(ZeroDivisionError):
            await calls.run("a", divmod, 1, 0)
    assert not calls.may_run("a")
    await calls.run("a", divmod, 1, 1)
    with pytest.raises(ZeroDivisionError):
        await calls.run("a", divmod, 1, 0)


async def test_number_of_kinds_is_bounded(calls: InlineCalls) -> None:
    for kind in range(context._KINDS_KEPT + 10):
        calls._quick[kind] = None
        if len(calls._quick) == context._KINDS_KEPT:
            break
    await calls.run("one more", HERE)
    assert len(calls._quick) == 1


async def test_answer_is_immediate_only_for_a_quick_kind(calls: InlineCalls) -> None:
    first = calls.answer("a", str, HERE)
    assert not isinstance(first, str)
    assert int(await first) != HERE()
    assert calls.answer("a", str, HERE) == str(HERE())
    assert calls.answer("a", str, spin, 2 * context.QUICK_SECONDS) == str(HERE())
    last = calls.answer("a", str, HERE)
    assert not isinstance(last, str)
    assert int(await last) != HERE()


@pytest.mark.parametrize("earlier_calls", [0, 2, 5, 11])
async def test_a_preempted_call_does_not_pay_for_earlier_ones(
    calls: InlineCalls, monkeypatch: pytest.MonkeyPatch, earlier_calls: int
) -> None:
    pauses: list[float] = []
    monkeypatch.setattr(CLOCK, "monotonic", lambda: CLOCK.seconds + sum(pauses))
    await calls.run("a", HERE)
    for _ in range(earlier_calls):
        calls.run_now("a", spin, context.QUICK_SECONDS / 5)
    calls.run_now("a", pauses.append, 2 * context.BLOCKING_SECONDS)
    assert calls.may_run("a")
    calls.run_now("a", spin, 0.0)
    calls.run_now("a", spin, 1.1 * context.QUICK_SECONDS)
    assert not calls.may_run("a")
