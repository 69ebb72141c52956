"""The kinds of warnings about a source. A user accepts each kind by its name, and no kind covers another."""

from __future__ import annotations

from enum import StrEnum
from typing import Final, Self


class Concern(StrEnum):
    """What a warning is about. ``--accept`` and `Source` take these names."""

    ROUNDING = "rounding"
    SCALE = "scale"
    ZERO = "zero"
    MEANING = "meaning"
    UNEXPECTED = "unexpected"
    MISSING = "missing"
    DISAGREEMENT = "disagreement"
    STALE = "stale"
    CHANGING = "changing"
    SECRET = "secret"
    FUEL = "fuel"
    UNTRIED = "untried"
    CLOCK = "clock"
    AVERAGE = "average"
    QUORUM = "quorum"
    SLOW = "slow"

    @property
    def condition(self) -> str:
        """When a user should accept such a warning."""
        return "only if it is no secret" if self is Concern.SECRET else "if this is intended"


ADVISORY: Final = frozenset({Concern.CLOCK, Concern.AVERAGE, Concern.QUORUM, Concern.SLOW})
"""These stop only a user at a terminal, because scripts for release 0.4.0 cannot accept them."""


class SourceDoubt(str):
    """A warning about a source: a string that also carries its `concern`.

    If `is_guess` is set, the warning stops no command, but a user at a terminal is asked.
    """

    __slots__ = ("concern", "is_guess")
    concern: Concern
    is_guess: bool

    def __new__(cls, concern: Concern, text: str, *, is_guess: bool = False) -> Self:
        """Label a text."""
        doubt = super().__new__(cls, text)
        doubt.concern = concern
        doubt.is_guess = is_guess
        return doubt

    def stops(self) -> bool:
        """Return whether a command ends at this warning without asking."""
        return not self.is_guess and self.concern not in ADVISORY
