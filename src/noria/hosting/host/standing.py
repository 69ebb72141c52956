"""What one host knows of one application. All parts of its rules read and change this state."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any, Final

from msgspec.structs import replace

from noria.hosting.heads import Certificate, Change, Head, Term, Write
from noria.hosting.host.events import Action, Entry, Note, Probe, Record, Seats, Store, Timing
from noria.hosting.travel import travel_seconds
from noria.primitives.keys import PrivateKey
from noria.primitives.types import ZERO_ADDRESS, ZERO_HASH, Address, Hash32

BEATS_PER_SILENCE: Final = 6

_NO_TERM: Final = Term(ZERO_HASH, (ZERO_ADDRESS, ZERO_ADDRESS))
_NO_ENTRY: Final = Entry(Certificate(Head(ZERO_HASH, _NO_TERM.members)))


class MemberState:
    """The state that all parts of one `Member` share.

    It holds the host's record, its view of the chain and of the other hosts, and the actions that the present
    event has caused.

    Attributes
    ----------
    record, on_disk
        The newest record, and the earlier ones from which the host may start after a crash.
    now
        A monotonic clock in seconds.
    latest, final
        The contract's state in the newest block and in the final one.
    watches
        What the other hosts have shown in this term.
    has_news
        Whether the other members must get a note before the next beat.
    """

    def __init__(self, key: PrivateKey, timing: Timing, record: Record | None, now: float) -> None:
        self.key = key
        self.me = key.address
        self.timing = timing
        self.record = record or Record(_NO_TERM)
        self.on_disk = [self.record]
        self.now = now
        self.latest = Seats(_NO_TERM, ())
        self.final: Seats | None = None
        self.watches: dict[Address, Watch] = {}
        self.actions: list[Action] = []
        self.has_news = False

    @property
    def beat(self) -> float:
        """The seconds between two notes to each host."""
        return self.timing.silence / BEATS_PER_SILENCE

    @property
    def entry(self) -> Entry:
        """The newest head."""
        return self.record.entry or _NO_ENTRY

    @property
    def members(self) -> tuple[Address, ...]:
        """The term's members, and a host that the newest head lists."""
        head = self.entry.head
        term = self.record.term
        return head.members if head.term == term.hash else term.members

    @property
    def others(self) -> list[Address]:
        """The members other than this host."""
        return [host for host in self.members if host != self.me]

    @property
    def leader(self) -> Address:
        """The member that proposes heads."""
        return self.record.term.members[0]

    @property
    def confirmed_in_term(self) -> Head | None:
        """The newest confirmed head, unless it is from an earlier term."""
        confirmed = self.record.confirmed
        return confirmed.head if confirmed and confirmed.head.term == self.record.term.hash else None

    @property
    def is_settled(self) -> bool:
        """Whether the newest head may have a child: it is confirmed, or it began the term."""
        head = self.entry.head
        confirmed = self.record.confirmed
        return head.term != self.record.term.hash or bool(confirmed and confirmed.head.hash == head.hash)

    @property
    def own_changes(self) -> list[Change]:
        """The successors of the term that this host has signed."""
        return [change for change in self.record.changes if change.term.previous == self.record.term.hash]

    @property
    def is_frozen(self) -> bool:
        """A host that has signed a change signs no more heads in the old term."""
        return bool(self.record.changes and self.own_changes)

    def is_member(self, host: Address) -> bool:
        """Return whether a host is a member. One that joins needs a confirmed head that lists it."""
        return host in (self.confirmed_in_term or self.record.term).members

    def conflicts(self, theirs: Certificate) -> bool:
        """Return whether the leader has signed a rival of this member's unconfirmed head."""
        mine = self.entry.head
        rival = theirs.head
        is_rival = (rival.term, rival.parent) == (mine.term, mine.parent) and rival.hash != mine.hash
        return is_rival and not self.is_settled and theirs.has(self.leader)

    def watch(self, host: Address) -> Watch:
        """Return what a host has shown. Its timeout begins with the first call."""
        if host not in self.watches:
            self.watches[host] = Watch(self.now, self.now)
        return self.watches[host]

    def travel(self, write: Write | None) -> float:
        """Return the seconds that a write may take to reach the members. The largest doubles the patience."""
        return travel_seconds(len(write.request), self.timing.patience) if write else 0

    def is_silent(self, host: Address) -> bool:
        """Return whether a host has given no sign of life for the timeout."""
        return self.now - self.watch(host).heard >= self.timing.silence

    def has_failed(self, host: Address) -> bool:
        """Return whether a host is silent without an excuse."""
        return self.is_silent(host) and not self.watch(host).is_excused(self.now)

    def store(self, **fields: Any) -> None:
        """Change the record, and save it before any later action."""
        self.record = replace(self.record, **fields)
        self.on_disk.append(self.record)
        self.actions.append(Store(self.record))
        self.has_news = True


# What a member knows of one other host in one term: its signs of life, its promise and its probes.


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
