"""The processor budget that decides which certificates a node samples (protocol 4.5).

Each block brings an equal part of the budget. That part alone gives its certificate a least probability of
a check, which depends on the claimed fuel and on no other block. Time that blocks leave unused is saved, and
while savings remain, the node checks every certificate. The budget never delays a check.

The caller supplies the time and the randomness. The randomness must be private, so that a proposer cannot
predict which certificates a node checks.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from noria.consensus.certificates.sampling import CERTAIN, least_check_chance, ordinary_run_milliseconds
from noria.consensus.parameters import WHOLE_PERCENT, ChainParameters

HORIZON_SECONDS: Final = 60.0
"""The period over which savings accumulate, and after which the largest debt is repaid."""


class VerifyBudget:
    """The share of one core for sampled checks.

    Parameters
    ----------
    parameters
        Supplies ``VERIFY_SHARE`` and the rate of blocks.
    draw
        Returns a private random number in [0, 1).
    """

    def __init__(self, parameters: ChainParameters, draw: Callable[[], float]) -> None:
        self._parameters = parameters
        self._draw = draw
        self._share = parameters.verify_share_percent / WHOLE_PERCENT
        self._saved_max = self._share * HORIZON_SECONDS
        self._saved = self._saved_max
        self._saved_at = 0.0

    def drawn(self, fuel: int, now: float, is_recent: bool = True) -> bool:
        """Return whether to check a certificate that claims ``fuel``.

        Only a recent block brings its part of the budget. Old blocks arrive much faster than the chain grew.
        """
        self._save(now)
        if self._saved > 0:
            return True
        return is_recent and self._draw() * CERTAIN < least_check_chance(self._parameters, fuel)

    def spent(self, fuel: int, seconds: float, now: float) -> None:
        """Charge a check, at most with the time of ordinary code, so that slow units take no more savings."""
        self._save(now)
        charge = min(seconds, ordinary_run_milliseconds(fuel) / 1000)
        self._saved = max(self._saved - charge, -self._saved_max)

    def _save(self, now: float) -> None:
        gained = self._share * max(0.0, now - self._saved_at)
        self._saved = min(self._saved + gained, self._saved_max)
        self._saved_at = max(now, self._saved_at)
