"""Converts wall-clock time to slots (protocol 4.2)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from noria.consensus.parameters import ChainParameters
from noria.consensus.slots import slot_start_seconds

_SLEEP_SECONDS_MIN = 0.001
"""Shortest sleep, because clocks differ in resolution."""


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

    def slot(self, seconds_ago: float = 0.0) -> int:
        """Return the current slot or that of an earlier moment, or 0 before genesis."""
        milliseconds = self.milliseconds() - int(seconds_ago * 1000)
        return max(0, (milliseconds - self._genesis * 1000) // (self._parameters.slot_seconds * 1000))

    def seconds_until(self, slot: int) -> float:
        """Return the seconds until a slot starts; negative once it has started."""
        return slot_start_seconds(self._parameters, self._genesis, slot) - self._wall()

    async def next_slot(self, last: int) -> int:
        """Wait until the slot after `last` begins and return it, or return a later current slot at once.

        If the clock is set back, the next slot by that clock takes its place, so slots can repeat.
        """
        slot = max(last + 1, self.slot())
        while (rest := self.seconds_until(slot := min(slot, self.slot() + 1))) > 0:
            # Sleep for at most a slot, because the wall clock may be adjusted meanwhile.
            await asyncio.sleep(min(max(rest, _SLEEP_SECONDS_MIN), self._parameters.slot_seconds))
        return slot
