"""The unit of a call that may share another, and so may never need its own ids."""

from __future__ import annotations

from typing import Final

from noria.market.requester.input_hash import input_id
from noria.market.requester.units import Part, WorkUnit

LATE_BYTES_MAX: Final = 1 << 20
"""A larger input is hashed at once. Later, that would hold up the results of other calls."""


class LateHashedUnit(WorkUnit):
    """A unit that hashes its input when one of its ids is first read."""

    __slots__ = ()

    def limit_to(self, fuel_limit: int) -> None:
        """Act like `WorkUnit.limit_to`, but leave a new unit without ids."""
        if self.parts:
            self._hash(fuel_limit)
        else:
            self.parts = self.parts_for(fuel_limit)
            self.input_bytes = sum(len(part.data) for part in self.parts)

    def __getattr__(self, name: str) -> object:
        # Python asks only for what is not set.
        if name in ("input_id", "unit_id"):
            self._hash(self.fuel_limit)
        return object.__getattribute__(self, name)

    def _hash(self, fuel_limit: int) -> None:
        self.input_id = input_id(self.parts)
        super().limit_to(fuel_limit)


def joinable_unit_type(payload: tuple[Part, ...]) -> type[WorkUnit]:
    """Return the class for the unit of a call that may join others."""
    return LateHashedUnit if sum(len(part.data) for part in payload) <= LATE_BYTES_MAX else WorkUnit
