"""The loop of a service that acts on each new block."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, NoReturn

from noria.bindings.access import ChainAccess, ChainAccessError, Head

IDLE_SECONDS: Final = 30.0
RETRY_SECONDS: Final = 1.0


async def on_each_head(
    access: ChainAccess,
    step: Callable[[Head], Awaitable[object]],
    *,
    on_error: Callable[[Exception], object],
    after: int = -1,
    errors: tuple[type[Exception], ...] = (ChainAccessError,),
    idle_seconds: float = IDLE_SECONDS,
    retry_seconds: float = RETRY_SECONDS,
    retry_blocks: int = 0,
) -> NoReturn:
    """Call `step` with each new head whose number exceeds `after`, until cancelled.

    Blocks that arrive during a step cause one further step together.

    Parameters
    ----------
    on_error
        Receives each of the `errors`, which the loop survives.
    idle_seconds
        The time after which `step` runs even without a new block.
    retry_seconds
        The pause after an error.
    retry_blocks
        The number of blocks by which the next step waits after an error, at most for `idle_seconds`.
    """
    while True:
        try:
            head = await access.wait_head(after, idle_seconds)
            after = head.number
            await step(head)
        except errors as error:
            on_error(error)
            after = max(after + retry_blocks - 1, -1)
            await asyncio.sleep(retry_seconds)
