"""What a job's money still pays for, unit by unit: nothing is ordered that could not be paid in full."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from noria.market.requester.assignment_link import AssignmentLink

UNLIMITED: Final = 1 << 96


class Funds:
    """Money of a moment: what each place has left, and what is free for all of them.

    Parameters
    ----------
    free
        Wei that belong to no place.
    places
        Those that can be given units.

    Attributes
    ----------
    free
        Wei that are not set aside. Below 0 if units under way need more than there is.
    """

    def __init__(self, free: int, assignments: Iterable[AssignmentLink]) -> None:
        self.free = free
        self._left: dict[int, int] = {}
        for assignment in assignments:
            left = assignment.slack()
            self._left[assignment.k] = max(0, left)
            self.free += min(0, left)

    def missing(self, assignment: AssignmentLink, fuel: int) -> int:
        """Return the wei that a place would need of what is free to be paid for so much fuel."""
        return max(0, fuel * assignment.price - self._left.get(assignment.k, 0))

    def pays(self, assignments: Sequence[AssignmentLink], fuel: int) -> bool:
        """Tell whether each of the places can be paid for so much fuel."""
        return sum(self.missing(assignment, fuel) for assignment in assignments) <= self.free

    def most(self, assignments: Sequence[AssignmentLink], limit: int) -> int:
        """Return the most fuel, up to a limit, that each of the places can be paid for."""
        least, most = 0, limit
        while least < most:
            middle = (least + most + 1) // 2
            least, most = (middle, most) if self.pays(assignments, middle) else (least, middle - 1)
        return least

    def take(self, assignments: Sequence[AssignmentLink], fuel: int) -> None:
        """Set money aside."""
        for assignment in assignments:
            self.free -= self.missing(assignment, fuel)
            self._left[assignment.k] = max(0, self._left.get(assignment.k, 0) - fuel * assignment.price)
