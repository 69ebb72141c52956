"""Say now and then what a job's miners install, for a user who sees no progress bar."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

from noria.market.requester.machine_names import machine_name
from noria.primitives.types import Address
from noria.primitives.voice import tell

FIRST_SECONDS: Final = 5.0
"""A shorter installation needs no line."""
REPEAT_SECONDS: Final = 60.0
MACHINES_MAX: Final = 3
"""A line names so many machines, and counts the others."""
STEP: Final = re.compile(r"conda|package|another build|post-link|Python files")
"""Tells a step of an installation from a miner's other notes, which are all plain text."""

_receiver: ContextVar[Callable[[str], None] | None] = ContextVar("installation_lines", default=None)


def drop_line(line: str) -> None:
    """Receive a line that nobody wants."""


@contextmanager
def lines_to(receiver: Callable[[str], None]) -> Iterator[None]:
    """Let the executors that the block creates pass their lines to `receiver`, in place of printing them."""
    token = _receiver.set(receiver)
    try:
        yield
    finally:
        _receiver.reset(token)


def line_receiver(*, prints: bool) -> Callable[[str], None]:
    """Return what takes a new executor's lines. Outside `lines_to`, it `prints` or drops them."""
    return _receiver.get() or (tell if prints else drop_line)


class InstallationLines:
    """Passes a line to `receiver` soon after a job's miners begin to install, and then once a minute."""

    def __init__(self, receiver: Callable[[str], None]) -> None:
        self._receiver = receiver
        self._began_at: float | None = None
        self._next_at = 0.0

    def advance(self, now: float, notes: Mapping[Address, str]) -> None:
        """Take the notes of the miners at which a call has started."""
        steps = [f"{machine_name(miner)} says: {note}" for miner, note in notes.items() if STEP.search(note)]
        if not steps:
            self._began_at = None
            return
        if self._began_at is None:
            self._began_at = now
        if now < max(self._began_at + FIRST_SECONDS, self._next_at):
            return
        self._next_at = now + REPEAT_SECONDS
        others = [f"and {len(steps) - MACHINES_MAX} more"] if len(steps) > MACHINES_MAX else []
        self._receiver("; ".join([*steps[:MACHINES_MAX], *others]))
