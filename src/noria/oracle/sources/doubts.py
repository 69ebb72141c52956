"""The kinds of warnings about a source. A user accepts each kind by its name, and no kind covers another."""

from __future__ import annotations

from enum import StrEnum
from typing import Self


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
    """No warning has this name any more, but stored commands may still accept it."""
    AVERAGE = "average"
    QUORUM = "quorum"
    SLOW = "slow"
    JUMP = "jump"

    @property
    def condition(self) -> str:
        """When a user should accept such a warning."""
        return "only if it is no secret" if self is Concern.SECRET else "if this is intended"


class SourceDoubt(str):
    """A warning about a source: a string that also carries its `concern`."""

    __slots__ = ("concern",)
    concern: Concern

    def __new__(cls, concern: Concern, text: str) -> Self:
        """Label a text."""
        doubt = super().__new__(cls, text)
        doubt.concern = concern
        return doubt
