"""What a requester knows about the runtimes at one miner, for units that name their own. It does no I/O."""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Final

from noria.market.requester.errors import plain_text

ASK_AGAIN_SECONDS: Final = 1.0
"""Pause between two questions to a miner that prepares a runtime. It adds to the first result's time."""
LOADING_SECONDS: Final = 30.0
"""Even a busy miner loads an installed runtime in this time. A longer preparation will take minutes."""
PREPARING: Final = "it is still installing the calls' runtime"


class MinerRuntimes:
    """The record of the runtimes that one miner has, prepares or refuses. A refusal lasts for the job."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._ask_at: dict[bytes, float] = {}
        self._preparing: set[bytes] = set()
        self._preparing_since = inf
        self._refusals: dict[bytes, str] = {}

    def objection(self, program: bytes) -> str:
        """Return why the miner gets no unit of a runtime now; empty if it is ready or has not answered."""
        return PREPARING if program in self._preparing else self._refusals.get(program, "")

    def is_preparing(self, program: bytes) -> bool:
        """Return whether the miner says that it will have a runtime later."""
        return program in self._preparing

    @property
    def is_asked(self) -> bool:
        """Whether the miner has been chosen for a unit that names its runtime."""
        return bool(self._ask_at)

    @property
    def problem(self) -> str:
        """An objection to any runtime; empty if there is none."""
        return max(map(self.objection, self._ask_at), default="")

    @property
    def is_installing(self) -> bool:
        """Whether a preparation has lasted longer than loading does."""
        return bool(self._preparing) and self._clock() - self._preparing_since > LOADING_SECONDS

    @property
    def has_lasting_problem(self) -> bool:
        """Whether the job should look for another miner."""
        return self.is_installing or bool(self._refusals)

    def want(self, program: bytes) -> None:
        """Ask about a runtime before the next order, unless that has happened."""
        self._ask_at.setdefault(program, -inf)

    def next_question(self) -> bytes | None:
        """Return the runtime about which to ask now, if any."""
        return next((program for program, at in self._ask_at.items() if at <= self._clock()), None)

    def on_welcome(self) -> None:
        """Ask again, because the miner may have restarted."""
        self._ask_at |= dict.fromkeys(self._ask_at.keys() - self._refusals.keys(), -inf)

    def on_ready(self, program: bytes) -> None:
        """Record that the miner has a runtime."""
        self._preparing.discard(program)
        self._ask_at[program] = inf

    def on_preparing(self, program: bytes) -> None:
        """Record that the miner installs or loads a runtime."""
        self._preparing.add(program)
        self._preparing_since = min(self._preparing_since, self._clock())
        self._ask_at[program] = self._clock() + ASK_AGAIN_SECONDS

    def on_refused(self, program: bytes, reason: str) -> None:
        """Record that the miner will not have a runtime."""
        self._preparing.discard(program)
        self._ask_at[program] = inf
        self._refusals[program] = f"it refuses the calls' runtime ({plain_text(reason)})"
