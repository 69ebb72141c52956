"""How the two members of a term fill its third seat: they list the seated host, or dismiss it by a draw."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

from noria.hosting.heads import SEATS, draw_digest, signer
from noria.hosting.host.events import Draw, Note, Supplied
from noria.hosting.host.standing import MemberState
from noria.network.pacing import SLOW_LINE_BYTES_PER_SECOND
from noria.primitives.types import Address, Hash32, Signature

JOIN_BYTES_PER_SECOND: Final = SLOW_LINE_BYTES_PER_SECOND // 2
"""The least rate of a candidate's copy from one member. Both members share the candidate's line."""


@dataclass(frozen=True, slots=True)
class _Pause:
    """A pause of the writes, which began when this member signed a change. `members` are those before it."""

    since: float
    members: tuple[Address, ...]


class ThirdSeat:
    """The part of a `Member` that brings a term of two members back to three.

    The *candidate* is the seated host that is no member. The leader *lists* it in a head once it has a copy
    of the state. If that does not happen in time, both members sign a *draw*, which replaces it. Only what
    the record holds survives a restart.
    """

    def __init__(self, state: MemberState) -> None:
        self._own = state
        self._pause: _Pause | None = None
        self._joined: dict[Address, float] = {}
        self._rushed: Address | None = None
        """A host that the leader has listed before this member saw it ready, and that has not signed yet."""
        self._barred: tuple[Address, int] | None = None
        """A host that does not join again, and the number of draws for which this holds."""
        self._copying_seconds = 0.0
        """The part of the vacancy that the candidate's copy explains."""
        self.begin_term()

    def begin_term(self) -> None:
        """Start a new vacancy."""
        self._restart_vacancy()
        self._asked: int | None = None
        """The number of draws at which the partner has signed the next one."""

    # ------------------------------------------------------------ listing

    @property
    def candidate(self) -> Address | None:
        """The third host, if its draw is final and this member has signed no later one."""
        own = self._own
        latest = own.latest
        final = own.final
        if len(own.members) == SEATS or latest.draws < own.record.draws:
            return None
        third = self._third
        return third if final and final.draws == latest.draws and third in final.hosts else None

    @property
    def joiner(self) -> Address | None:
        """The candidate, if the leader should list it."""
        host = self.candidate
        if not host or not self._own.confirmed_in_term:
            return None
        return host if self._is_promised or self._is_welcome(host) else None

    def note_listing(self, host: Address) -> None:
        """Remember that this member signs the first head that lists a host."""
        self._joined[host] = self._own.now
        self._rushed = None if self._is_promised or self._is_ready(host) else host

    def judge_pause(self) -> None:
        """When the writes resume after a change, decide whether the dropped host may join again."""
        own = self._own
        pause = self._pause
        if self._rushed and own.is_member(self._rushed):
            self._rushed = None
        if not own.record.is_active:
            self._pause = None
        elif own.is_frozen:
            self._pause = pause or _Pause(own.now, own.members)
        elif pause and own.confirmed_in_term:
            self._pause = None
            for host in set(pause.members) - set(own.record.term.members):
                # Each failure pauses the writes. A host that fails soon after joining, or whose absence has
                # paused a wary application for long, must therefore wait for a new draw.
                is_flighty = pause.since - self._joined.pop(host, -math.inf) < 2 * own.timing.vacancy
                is_late = own.latest.is_wary and own.now - pause.since > own.timing.vacancy
                if (is_flighty or is_late) and host != self._rushed:
                    self._barred = host, own.latest.draws

    @property
    def _third(self) -> Address | None:
        own = self._own
        return next((host for host in own.latest.hosts if host not in own.record.term.members), None)

    def _is_ready(self, host: Address) -> bool:
        """Whether a host has a copy. It shows a head instead if a lying leader has listed it in secret."""
        watch = self._own.watch(host)
        return bool(watch.has_copy or watch.shown) and not self._own.is_silent(host)

    def _is_welcome(self, host: Address) -> bool:
        return self._is_ready(host) and self._barred != (host, self._own.latest.draws)

    # ------------------------------------------------------------ dismissing

    @property
    def signed_draw(self) -> Signature | None:
        """The own signature for the draw that the newest block lacks, if it has decided on one."""
        own = self._own
        is_due = own.latest.draws < own.record.draws and own.latest.term == own.record.term
        digest = self._digest if is_due else None
        return own.key.sign(digest) if digest else None

    def note_supply(self, supply: Supplied) -> None:
        """Pause the vacancy while the candidate copies. It cannot save time up, or copy endlessly."""
        own = self._own
        if supply.host == self.candidate and self._barred != (supply.host, own.latest.draws):
            self._copying_seconds = min(
                self._copying_seconds + supply.size_bytes / JOIN_BYTES_PER_SECOND,
                own.now - self._vacant_since,
                supply.total_bytes / JOIN_BYTES_PER_SECOND,
            )

    def _restart_vacancy(self) -> None:
        self._vacant_since = self._own.now
        self._copying_seconds = 0.0

    def consider_draw(self) -> None:
        """Stop listing the candidate. The leader does so first, so that it never lists one in vain."""
        own = self._own
        host = self.candidate
        is_leader = own.me == own.leader
        is_asked = self._asked == own.latest.draws
        may_sign = own.is_settled if is_leader else is_asked
        # Before the term's first confirmed head, the candidate has nothing to copy.
        if not host or not own.confirmed_in_term or self._is_promised:
            self._restart_vacancy()
        elif self._is_welcome(host) and (is_leader or own.latest.is_wary):
            self._restart_vacancy()
            if is_asked and not is_leader:
                own.store(promise=self._digest)
        elif may_sign and own.now - self._vacant_since >= own.timing.vacancy + self._copying_seconds:
            own.store(draws=own.latest.draws + 1)

    def receive(self, partner: Address, note: Note) -> None:
        """Complete the partner's draw, or withdraw a draw that the follower promises never to sign."""
        own = self._own
        third = self._third
        latest = own.latest
        if latest.term != own.record.term or partner not in latest.term.members:
            return
        if not third or not (digest := self._digest):
            return
        if note.promise == digest and own.me == own.leader and latest.draws < own.record.draws:
            own.store(draws=latest.draws, promise=digest)
        elif note.draw and signer(digest, note.draw) == partner:
            self._asked = latest.draws
            self.consider_draw()
            if signature := self.signed_draw:
                own.actions.append(
                    Draw(latest.term, latest.draws, third, {partner: note.draw, own.me: signature})
                )

    @property
    def _digest(self) -> Hash32 | None:
        own = self._own
        third = self._third
        return draw_digest(own.record.term.hash, own.latest.draws, third) if third else None

    @property
    def _is_promised(self) -> bool:
        promise = self._own.record.promise
        return promise is not None and promise == self._digest
