"""Lets periodic checks wake together. Waking an idle process costs more than most checks."""

from __future__ import annotations

import asyncio
from typing import Final

_EARLY_SECONDS: Final = 0.005
"""A timer may fire this early without repeating its tick. uvloop rounds to milliseconds."""


async def next_tick(seconds: float) -> None:
    """Sleep until the loop's time is the next multiple of `seconds`."""
    passed = (asyncio.get_running_loop().time() + _EARLY_SECONDS) % seconds
    await asyncio.sleep(seconds - passed + _EARLY_SECONDS)
