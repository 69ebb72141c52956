"""Tasks that end with their loop."""

from __future__ import annotations

import asyncio

import pytest

from noria.primitives.concurrency.background import cancel_all, race, stop_tasks


def test_tasks_started_during_clean_up_are_cancelled_too() -> None:
    loop = asyncio.new_event_loop()
    ended: list[str] = []

    async def waits() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            ended.append("second")

    async def reconnects() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            ended.append("first")
            kept.append(loop.create_task(waits()))
            await asyncio.sleep(0)

    kept = [loop.create_task(reconnects())]
    loop.run_until_complete(asyncio.sleep(0))
    cancel_all(loop)
    assert ended == ["first", "second"]
    assert all(task.cancelled() for task in kept)
    cancel_all(loop)
    loop.close()


async def test_stopping_waits_for_a_clean_up_that_fails() -> None:
    async def fails() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            raise LookupError

    task = asyncio.create_task(fails())
    await asyncio.sleep(0)
    await stop_tasks(iter([task]))
    assert isinstance(task.exception(), LookupError)


async def test_a_race_returns_the_first_result_after_the_losers_have_stopped() -> None:
    stopped: list[str] = []

    async def loses() -> str:
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            stopped.append("loser")
        return "late"

    assert await race(loses(), asyncio.sleep(0, "first"), asyncio.sleep(0, "second")) == "first"
    assert stopped == ["loser"]


async def test_a_result_never_hides_an_error_in_a_race() -> None:
    async def fails() -> None:
        await asyncio.sleep(0)
        raise LookupError

    with pytest.raises(LookupError):
        await race(asyncio.sleep(0), fails())
