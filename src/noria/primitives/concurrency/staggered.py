"""Try alternatives with staggered starts, so that a silent one delays the next only briefly (RFC 8305)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final, TypeVar

from noria.primitives.errors import Error

Choice = TypeVar("Choice")
Result = TypeVar("Result")

STAGGER_SECONDS: Final = 0.25


class AllFailed(Error):
    """Every attempt failed. `errors` has their errors in the order of the choices."""

    def __init__(self, errors: Sequence[BaseException]) -> None:
        super().__init__("; ".join(list(dict.fromkeys(map(str, errors)))[:4]))
        self.errors = errors


async def first_success(
    choices: Sequence[Choice],
    attempt: Callable[[Choice], Coroutine[Any, Any, Result]],
    failure: type[Exception],
    *,
    discard: Callable[[Result], None] = lambda _: None,
    stagger_seconds: float | None = None,
) -> Result:
    """Return the first result and cancel the other attempts.

    Parameters
    ----------
    choices
        The alternatives, best first. The next one starts after a failure or after `stagger_seconds`, by
        default `STAGGER_SECONDS`.
    attempt
        Tries one alternative within its own time limit.
    failure
        The error of a failed attempt. Other errors propagate.
    discard
        Releases a result that is not returned.

    Raises
    ------
    AllFailed
        If no attempt succeeds.
    """
    tasks: list[asyncio.Task[Result]] = []
    pending: set[asyncio.Task[Result]] = set()

    def release(task: asyncio.Task[Result]) -> None:
        if not task.cancelled() and task.exception() is None:
            discard(task.result())

    try:
        while pending or len(tasks) < len(choices):
            if len(tasks) < len(choices):
                tasks.append(asyncio.create_task(attempt(choices[len(tasks)])))
                pending.add(tasks[-1])
            done, pending = await asyncio.wait(
                pending, timeout=stagger_seconds or STAGGER_SECONDS, return_when=asyncio.FIRST_COMPLETED
            )
            for task in tasks:
                if task in done and not isinstance(task.exception(), failure):
                    tasks.remove(task)
                    return task.result()
        raise AllFailed([error for task in tasks if (error := task.exception()) is not None])
    finally:
        for task in tasks:
            task.cancel()
            task.add_done_callback(release)
