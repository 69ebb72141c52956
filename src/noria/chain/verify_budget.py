"""The CPU budget for certificate checks and the resulting sampling probability (protocol 4.5).

The caller supplies the time and the randomness. The randomness must be private, so that a proposer cannot
predict which certificates a node checks.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from noria.consensus.parameters import WHOLE_PERCENT, ChainParameters
from noria.consensus.sampling import CERTAIN, check_chance

HORIZON_SECONDS: Final = 60.0
"""The period over which demand is averaged and unused budget accumulates."""
SECONDS_PER_FUEL_INITIAL: Final = 1e-9
SECONDS_PER_FUEL_MAX: Final = 30e-9
"""The cost of the slowest known program under the calibrated instruction prices."""
_LEARNING: Final = 0.2


class VerifyBudget:
    """A share of one core for one kind of check.

    Parameters
    ----------
    parameters
        Supplies ``VERIFY_SHARE`` and the length of an epoch.
    draw
        Returns a private random number in [0, 1).
    now
        The current time in seconds, on the clock that all later calls use.
    """

    def __init__(self, parameters: ChainParameters, draw: Callable[[], float], now: float) -> None:
        self._parameters = parameters
        self._draw = draw
        share = self._share = parameters.verify_share_percent / WHOLE_PERCENT
        self._seconds_per_fuel = SECONDS_PER_FUEL_INITIAL
        self._demand = 0.0
        self._demand_at = now
        self._saved = share * HORIZON_SECONDS
        self._saved_at = now

    @property
    def probability(self) -> float:
        """The highest sampling probability that stays within the budget."""
        epoch_seconds = self._parameters.epoch_slots * self._parameters.slot_seconds
        # Units differ in length, so treat an epoch's certificates as one with their total run time.
        together = math.ceil(self._demand * epoch_seconds * 1000)
        return (
            check_chance(self._parameters, certificates_per_epoch=1, mean_run_milliseconds=together) / CERTAIN
        )

    def drawn(self, fuel: int, now: float) -> bool:
        """Add a certificate to the measured demand and return whether to check it."""
        self._demand *= math.exp(-max(0.0, now - self._demand_at) / HORIZON_SECONDS)
        self._demand_at = max(now, self._demand_at)
        self._demand += fuel * self._seconds_per_fuel / HORIZON_SECONDS
        return self.probability >= 1.0 or self._draw() < self.probability

    def seconds_until_free(self, now: float) -> float:
        """Return the seconds until the budget allows another check, or 0 if it already does."""
        self._save(now)
        return 0.0 if self._saved > 0 else -self._saved / self._share

    def spent(self, fuel: int, seconds: float, now: float) -> None:
        """Charge a check to the budget and update the estimate of seconds per fuel."""
        self._save(now)
        self._saved -= seconds
        if fuel > 0:
            seen = min(seconds / fuel, SECONDS_PER_FUEL_MAX)
            self._seconds_per_fuel += _LEARNING * (seen - self._seconds_per_fuel)

    def _save(self, now: float) -> None:
        gained = self._share * max(0.0, now - self._saved_at)
        self._saved = min(self._saved + gained, self._share * HORIZON_SECONDS)
        self._saved_at = max(now, self._saved_at)
