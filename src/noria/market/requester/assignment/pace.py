"""Flow control: how many units a miner may have at once, and how long messages to it are batched."""

from collections import deque
from math import ceil
from typing import Final

from noria.market.protocol import OUTSTANDING_MAX, units_ahead

HORIZON_SECONDS: Final = 2.0
"""A miner gets enough work for this long at its recent speed."""
UNITS_PER_WORKER: Final = 2
"""Units per worker that a miner gets before its speed is known."""
RATE_SAMPLES: Final = 64
BATCHING_SECONDS: Final = 0.01
"""How long messages to a busy miner are batched."""
BATCHING_SECONDS_PER_UNIT: Final = 0.0004
"""A long queue allows longer batching: this much per unit and worker, less than a Python unit takes."""
BATCHING_SECONDS_PER_REPLICA: Final = 0.000025
"""At a large miner, each message costs both sides time for every unit in flight, so they send fewer."""
ORDER_UNITS: Final = 8
"""An order with this many units waits for no more."""


class Pace:
    """The `workers` and the `window` that a miner announces, and its measured `rate` in units per second."""

    def __init__(self) -> None:
        self.workers = self.window = 0
        self.rate = 0.0
        self._arrivals: deque[float] = deque(maxlen=RATE_SAMPLES)

    def on_result(self, now: float) -> None:
        """Record the arrival of a result."""
        self._arrivals.append(now)
        span = now - self._arrivals[0]
        if len(self._arrivals) >= 4 and span > 0:
            self.rate = len(self._arrivals) / span

    def limit(self, extra: int = 0) -> int:
        """Return the most unreleased units that the miner should have, and `extra` more if it takes them."""
        ahead = max(UNITS_PER_WORKER * self.workers, ceil(self.rate * HORIZON_SECONDS))
        return min(self.window, units_ahead(self.workers, self.window), max(2, ahead) + extra)

    def batching_delay(self, units: int) -> float:
        """Return the seconds to wait before a message to the miner, which has so many units."""
        if units <= UNITS_PER_WORKER * self.workers:
            return BATCHING_SECONDS_PER_REPLICA * units if units > OUTSTANDING_MAX else 0.0
        return max(BATCHING_SECONDS, BATCHING_SECONDS_PER_UNIT * units / max(1, self.workers))
