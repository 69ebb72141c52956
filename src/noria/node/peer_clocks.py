"""Detects a wrong local clock by comparing it with the clocks of peers."""

from __future__ import annotations

from collections.abc import Collection
from statistics import median
from typing import Final

import structlog

from noria.network.peers import PeerId

CLOCK_SHARE: Final = 0.5
"""The median clock offset, as a fraction of a slot, above which the node logs a warning."""

_log = structlog.get_logger(__name__)


class PeerClocks:
    """Tracks the offset of the local clock from each peer's clock.

    Parameters
    ----------
    slot_seconds
        The length of a slot, which scales the warning threshold.

    Attributes
    ----------
    ahead_seconds
        The median offset, positive if the local clock is ahead; `None` before the first measurement.
    """

    def __init__(self, slot_seconds: float) -> None:
        self._limit = CLOCK_SHARE * slot_seconds
        self._clocks: dict[PeerId, float] = {}
        self.ahead_seconds: float | None = None

    def record(self, peer: PeerId, ahead_milliseconds: float, present: Collection[PeerId]) -> None:
        """Record an offset, and log one warning when the median crosses the threshold.

        Parameters
        ----------
        peer
            The peer whose clock was measured.
        ahead_milliseconds
            The local time minus the peer's time.
        present
            The other connected peers. The offsets of disconnected peers are dropped.
        """
        self._clocks[peer] = ahead_milliseconds / 1000
        kept = {*present, peer}
        self._clocks = {known: ahead for known, ahead in self._clocks.items() if known in kept}
        ahead, before = median(self._clocks.values()), self.ahead_seconds
        if abs(ahead) > self._limit and (before is None or abs(before) <= self._limit):
            _log.warning(
                "clock_differs",
                ahead_seconds=round(ahead, 3),
                advice="this clock differs from most peers' clocks: synchronise this machine's clock (NTP)",
            )
        self.ahead_seconds = ahead
