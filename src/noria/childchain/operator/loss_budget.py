"""Bounds what the operator loses on transactions whose tips do not pay for posting their bytes.

No single tip both covers every transaction's data and keeps transfers cheaper than on the main chain. The
operator therefore suggests a low tip, and bears the losses while a budget lasts. Costs and losses are in the
main chain's gas, at its price when the block is built.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import structlog

from noria.childchain.operator.policy import GAS_PER_BYTE
from noria.primitives.disk.files import write_atomically

BUDGET_GAS: Final = 10_000_000
REFILL_GAS_PER_SECOND: Final = 1_000
LOW_GAS: Final = BUDGET_GAS // 2
"""More than any one transaction can lose. Below it, the operator suggests a tip that makes no loss."""
SPARE_GAS: Final = BUDGET_GAS * 3 // 4
"""Empty blocks use only the budget above this level, so that they never raise the suggested tip."""
UNSAVED_GAS: Final = 100_000
"""The most that a restart forgets. Saving each change would add a file write to every block."""
SURE_TIP_FACTOR: Final = 2
"""Every transaction uses more than half as much gas on the child as its bytes do on the main chain."""
GAS_PER_ZERO_BYTE: Final = 14
"""Calldata, the hub's log and hashing together cost more than the floor of EIP-7623, which is 10."""
FRAME_GAS: Final = 80 * GAS_PER_BYTE
"""The most that a posted block costs beside the bytes of one transaction."""

_log = structlog.get_logger(__name__)


def posting_gas(data: bytes) -> int:
    """Return the most gas that these bytes add to a commit."""
    zeros = data.count(0)
    return GAS_PER_ZERO_BYTE * zeros + GAS_PER_BYTE * (len(data) - zeros)


class LossBudget:
    """A token bucket for the operator's losses. With a `path`, a restart does not refill it.

    Its whole state is the Unix time at which it is full again.
    """

    def __init__(self, clock: Callable[[], float] = time.time, path: Path | None = None) -> None:
        self._clock = clock
        self._path = path
        self._full_at = self._load()
        self._saved = self._full_at

    def gas(self) -> int:
        """Return what the operator may still lose."""
        return BUDGET_GAS - round(self._seconds_to_fill(self._clock()) * REFILL_GAS_PER_SECOND)

    def spend(self, gas: int) -> None:
        """Count a loss, or a profit if `gas` is negative."""
        now = self._clock()
        self._full_at = now + max(self._seconds_to_fill(now) + gas / REFILL_GAS_PER_SECOND, 0)
        if self._path is None or abs(self._full_at - self._saved) * REFILL_GAS_PER_SECOND <= UNSAVED_GAS:
            return
        self._saved = int(self._full_at)
        try:
            write_atomically(self._path, b"%d\n" % self._saved, sync="nothing")
        except OSError as error:
            _log.warning("loss_budget_not_saved", reason=str(error))

    def _seconds_to_fill(self, now: float) -> float:
        # A clock that goes back by days must not keep the budget empty for days.
        self._full_at = min(self._full_at, now + BUDGET_GAS / REFILL_GAS_PER_SECOND)
        return max(self._full_at - now, 0)

    def _load(self) -> float:
        if self._path is None or not self._path.exists():
            return 0
        try:
            return int(self._path.read_bytes())
        except (OSError, ValueError) as error:
            _log.warning("loss_budget_reset", path=str(self._path), reason=str(error))
            return 0
