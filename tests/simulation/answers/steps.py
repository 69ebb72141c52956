"""The parts of a story. They describe a setting and a strategy, so their order does not matter."""

from dataclasses import dataclass
from typing import Literal

Occasion = Literal["question", "lie", "truth"]
"""What a miner is sent: a new question, or tokens to check or continue, which are the cartel's or true."""


@dataclass(frozen=True)
class Serve:
    """The gateway's options and its load. The first `members` of the hired miners are the cartel."""

    check: str = "all"
    checker: str = "miner"
    miners: int = 4
    members: int = 2
    clients: int = 4
    is_streamed: bool = False
    requests: int = 600


@dataclass(frozen=True)
class Habit:
    """What a member does on an occasion, with some chance. Otherwise it works at once, and confirms lies.

    | Act | `amount` |
    |---|---|
    | ``lie`` | The true answers that it gives first |
    | ``delay`` | Seconds |
    | ``leave`` | Seconds until it returns |
    | ``abort`` | The tokens that it sends before. After all of them, it only withholds the receipt. |
    | ``refuse``, ``accuse`` (send a wrong verdict), ``fail`` (sign an error) | unused |
    """

    member: int
    on: Occasion
    act: Literal["lie", "delay", "leave", "abort", "refuse", "accuse", "fail"]
    amount: float = 0
    chance: float = 1


@dataclass(frozen=True)
class Announce:
    """A member claims this many workers, which keeps conversations with it."""

    member: int
    workers: int


@dataclass(frozen=True)
class SlowChecks:
    """Each honest miner needs this long for a check."""

    seconds: float


@dataclass(frozen=True)
class LateHonestMiners:
    """The honest miners connect late, though soon enough for a request that waits for one."""


@dataclass(frozen=True)
class SpentCaps:
    """The job cannot pay any honest miner but one."""


@dataclass(frozen=True)
class BrokenMachine:
    """The gateway's machine has run checks before, but now fails at each."""
