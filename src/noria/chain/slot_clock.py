"""Converts wall-clock time to slots (protocol 4.2)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from noria.consensus.parameters import ChainParameters
from noria.consensus.slots import slot_start_seconds

_SLEEP_SECONDS_MIN = 0.001
"""Shortest sleep, because clocks differ in resolution."""
_SLEEP_SECONDS_MAX = 60.0
"""Longest sleep before reading the wall clock again, which may have been adjusted."""


class SlotClock:
    """A chain's slot clock.

    Parameters
    ----------
    parameters
        Supplies the length of a slot.
    genesis_seconds
        Start of slot 0, in Unix seconds.
    wall
        Returns the current time in Unix seconds.
    """

    def __init__(self, parameters: ChainParameters, genesis_seconds: int, wall: Callable[[], float]) -> None:
        self._parameters = parameters
        self._genesis = genesis_seconds
        self._wall = wall

    def milliseconds(self) -> int:
        """Return the current time in Unix milliseconds."""
        return int(self._wall() * 1000)

    def slot(self) -> int:
        """Return the current slot, or 0 before genesis."""
        return max(0, (self.milliseconds() - self._genesis * 1000) // (self._parameters.slot_seconds * 1000))

    def seconds_until(self, slot: int) -> float:
        """Return the seconds until a slot starts; negative once it has started."""
        return slot_start_seconds(self._parameters, self._genesis, slot) - self._wall()

    async def wait_for(self, slot: int) -> None:
        """Wait until a slot begins."""
        while (rest := self.seconds_until(slot)) > 0:
            await asyncio.sleep(min(max(rest, _SLEEP_SECONDS_MIN), _SLEEP_SECONDS_MAX))
