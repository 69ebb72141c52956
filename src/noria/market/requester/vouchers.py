"""Keep the sum of all vouchers that a job signs within its budget.

The contract cannot do that. A voucher names only a job's number and an assignment's index, and it cannot be
withdrawn. The money behind it can multiply: a repeated opening may succeed beside the first one, and a
replayed top-up of the wallet's other job may reach this one.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf


@dataclass(slots=True)
class VoucherLedger:
    """The highest voucher of each assignment that a job has had, on any branch. All amounts are in wei.

    The amounts leave out what earlier programs have spent in a job that has lingered.

    Attributes
    ----------
    limit
        The most that the vouchers may add up to; infinite for a job that tops itself up.
    has_one_opening
        Whether no second opening has been sent or will be. One chain then gives the job only one number, so
        the vouchers of different numbers exclude each other.
    """

    limit: float = inf
    has_one_opening: bool = False
    _totals: dict[tuple[int, int], int] = field(default_factory=dict)

    def signed(self, job: int, index: int) -> int:
        """Return an assignment's highest voucher."""
        return self._totals.get((job, index), 0)

    def record(self, job: int, index: int, total: int) -> None:
        """Count a voucher that this or an earlier process has signed."""
        self._totals[job, index] = max(total, self.signed(job, index))

    def under(self, job: int) -> int:
        """Return the sum of the vouchers that name this number."""
        return sum(total for (number, _), total in self._totals.items() if number == job)

    def beside(self, job: int) -> int:
        """Return the sum of the other numbers' vouchers that miners might cash in addition."""
        return 0 if self.has_one_opening else sum(self._totals.values()) - self.under(job)

    def permitted(self, job: int, index: int, total: int) -> int:
        """Return `total`, or else the highest voucher for this assignment that stays within the limit."""
        room = max(0, self.limit - self.under(job) - self.beside(job))
        return int(min(total, self.signed(job, index) + room))
