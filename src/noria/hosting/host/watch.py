"""What a member knows of one other host in one term: its signs of life, its promise and its probes."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

from noria.hosting.heads import Certificate
from noria.hosting.host.events import Note, Probe, Timing
from noria.primitives.types import Hash32

CLOCK_RATE_MIN: Final = 0.9
"""A promise holds while the reader's clock runs at least this fast, relative to the other members'."""


@dataclass(slots=True)
class Watch:
    """The failure detector for one other host in one term.

    Every failure becomes silence, because the notes of a host that is at fault count as no sign of life.

    Attributes
    ----------
    heard, clock
        When the last sign of life came, and the clock in it. To echo it promises to wait out the timeout.
    promised, counter
        Until when the host will not drop this member, and the newest head that it has shown.
    shown, idle_at
        The head in its last note, and that head's counter if the host was not running a write.
    probe, expected, probed, is_doubted
        The open probe, its answer and its time; whether the host has left the last one unanswered.
    question, proof
        The host's own probe, and this member's answer.
    suspected, shunned_until
        When this member last took the host for failed, and until when it holds to that for a change's sake.
    absent_since, excused_until
        From when on a sign of life ends the host's excuse, and when that runs out.
    """

    heard: float
    probed: float
    is_known: bool = False
    has_copy: bool = False
    clock: float | None = None
    promised: float = 0
    counter: int = 0
    shown: Certificate | None = None
    idle_at: int | None = None
    probe: Probe | None = None
    expected: Hash32 | None = None
    is_doubted: bool = False
    question: Probe | None = None
    proof: Hash32 | None = None
    suspected: float = -math.inf
    shunned_until: float | None = None
    absent_since: float = -math.inf
    excused_until: float = -math.inf

    def is_excused(self, now: float) -> bool:
        """Return whether the host is expected back, so that its silence is no failure yet."""
        return self.heard < self.absent_since and now < self.excused_until and not self.is_shunned(now)

    def excuse(self, since: float, until: float) -> None:
        """Expect the host back. This shortens no earlier excuse."""
        has_returned = self.heard >= self.absent_since
        self.excused_until = until if has_returned else max(self.excused_until, until)
        self.absent_since = max(self.absent_since, since)

    def is_shunned(self, now: float) -> bool:
        """Return whether the host counts as failed whatever it sends."""
        return self.shunned_until is not None and now < self.shunned_until

    def observe(self, note: Note, born: float, now: float, timing: Timing) -> None:
        """Take in a note of the same term. An echo from before `born` is another process's."""
        counter = note.head.head.counter if note.head else -1
        self.is_known = True
        self.has_copy = note.has_copy
        self.shown = note.head
        self.counter = max(self.counter, counter)
        self.idle_at = None if note.is_busy else counter
        if note.head and note.echo is not None and born <= note.echo <= now:
            silence = min(timing.silence, note.silence)
            self.promised = max(self.promised, note.echo + silence * CLOCK_RATE_MIN)
        if self.expected and note.proof == self.expected:
            self.probe = None
            self.expected = None
            self.is_doubted = False
        if note.probe != self.question:
            self.question = note.probe
            self.proof = None

    def ask(self, probe: Probe, now: float) -> None:
        """Replace the open probe."""
        self.is_doubted = self.expected is not None
        self.probe = probe
        self.expected = None
        self.probed = now
