"""One host's part in the replication of one application, without I/O or a clock.

``docs/protocol/hosting.md`` states the rules and why they hold.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any, Final, assert_never

from msgspec.structs import replace

from noria.hosting.heads import SEATS, Certificate, Change, Head, Roots, Term, Write, draw_digest, signer
from noria.hosting.host import events as e
from noria.hosting.host.backlog import Backlog
from noria.hosting.host.entries import admits, child, is_empty
from noria.hosting.host.events import Entry, Finished, Note, Record, Seats, Timing
from noria.hosting.host.watch import Watch
from noria.primitives.hashes import blake3
from noria.primitives.keys import PrivateKey
from noria.primitives.types import ZERO_ADDRESS, ZERO_HASH, Address, Hash32, Signature

SKEW_SECONDS: Final = 30
BEATS_PER_SILENCE: Final = 6

_NO_TERM: Final = Term(ZERO_HASH, (ZERO_ADDRESS, ZERO_ADDRESS))
_NO_ENTRY: Final = Entry(Certificate(Head(ZERO_HASH, _NO_TERM.members)))


@dataclass(frozen=True, slots=True)
class _Job:
    """An open run: the leader's own write, a `proposal` to check, or without a write a copy of `base`."""

    term: Term
    base: Entry
    write: Write | None
    proposal: Certificate | None = None


class Member:
    """A state machine: `handle` takes an event, and returns actions for the caller to perform in order.

    `record` is the last stored one. `now` is a monotonic clock in seconds that began at the Unix time.
    """

    def __init__(self, key: PrivateKey, timing: Timing, record: Record | None, now: float) -> None:
        self.record = record or Record(_NO_TERM)
        self.suspects: tuple[Address, ...] = ()
        """The other members that have failed, as far as this one can tell."""
        self._key, self._me, self._timing = key, key.address, timing
        self._born = self._now = self._time = self._next_beat = now
        self._entropy = b""
        self._latest = Seats(_NO_TERM, ())
        self._final: Seats | None = None
        self._actions: list[e.Action] = []
        self._job: _Job | None = None
        self._backlog = Backlog()
        self._reads: dict[int, tuple[float, int | None]] = {}
        self._response = b""
        self._caught: set[Address] = set()
        self._listed: tuple[int, float] | None = None
        self._begin_term()

    @property
    def held(self) -> set[Roots]:
        """The roots whose folders must stay on disk."""
        record = self.record
        kept = record.entry, record.parent, record.confirmed, self._job and self._job.base, self._copy
        return {each.head.roots for each in kept if each}

    def handle(self, event: e.Event, now: float) -> list[e.Action]:
        """Apply one event."""
        self._now = now
        match event:
            case e.Tick():
                self._time, self._entropy = event.time, event.entropy
            case e.View():
                self._follow_chain(event.latest, event.final)
            case e.Received():
                self._receive(event.sender, event.note)
            case e.Submit():
                self._submit(event.write)
            case e.Read():
                self._reads[event.ticket] = now + 2 * self._timing.silence / BEATS_PER_SILENCE, None
            case e.Finished():
                job, self._job = self._job, None
                if job:
                    self._finish(job, event)
            case e.Caught():
                self._caught.add(event.host)
            case e.Proved():
                self._proved(event.task, event.digest)
            case _:
                assert_never(event)
        self._serve_reads()
        if self.record.is_active:
            self._consider_draw()
            self._lead()
        self._announce()
        actions, self._actions = self._actions, []
        return actions

    # ------------------------------------------------------------ facts

    @property
    def _entry(self) -> Entry:
        return self.record.entry or _NO_ENTRY

    @property
    def _members(self) -> tuple[Address, ...]:
        head, term = self._entry.head, self.record.term
        return head.members if head.term == term.hash else term.members

    @property
    def _others(self) -> list[Address]:
        return [host for host in self._members if host != self._me]

    @property
    def _leader(self) -> Address:
        return self.record.term.members[0]

    @property
    def _is_settled(self) -> bool:
        """Whether the newest head may have a child: it is confirmed, or it began the term."""
        head, confirmed = self._entry.head, self.record.confirmed
        return head.term != self.record.term.hash or bool(confirmed and confirmed.head.hash == head.hash)

    @property
    def _is_frozen(self) -> bool:
        """First rule: a host that has signed a change signs no more heads in the old term."""
        return any(change.term.previous == self.record.term.hash for change in self.record.changes)

    def _may_enter(self, term: Term) -> bool:
        """Second rule: a host enters only one successor of each term."""
        return term.number > self.record.term.number

    def _is_member(self, host: Address) -> bool:
        """Third rule: a host that joins is a member only once a head that lists it is confirmed."""
        term, confirmed = self.record.term, self.record.confirmed
        if confirmed and confirmed.head.term == term.hash:
            return host in confirmed.head.members
        return host in term.members

    def _watch(self, host: Address) -> Watch:
        if host not in self._watches:
            self._watches[host] = Watch(self._now, self._now)
        return self._watches[host]

    def _store(self, **fields: Any) -> None:
        self.record = replace(self.record, **fields)
        self._actions.append(e.Store(self.record))
        self._has_news = True

    # ------------------------------------------------------------ terms

    def _begin_term(self) -> None:
        self._watches: dict[Address, Watch] = {}
        self._progressed = self._vacant_since = self._now
        self._copy: Entry | None = None
        self._wrong: Hash32 | None = None
        self._has_news = self._has_proposal = False

    def _follow_chain(self, latest: Seats, final: Seats | None) -> None:
        lease = self.record.term.lease
        is_obeyed = final.term.lease == latest.term.lease if final else lease == ZERO_HASH
        if latest.term.lease != lease and is_obeyed:
            self._start_history(latest)
        elif latest.term.lease != lease:
            if not final or final.term.lease != lease:
                return
            latest = final
        self._latest, self._final = latest, final
        # A member must be able to resend its change, and a liar may show its signature only to the chain.
        is_half = any(c.term == latest.term and len(c.signatures) < 2 for c in self.record.changes)
        if self._may_enter(latest.term) and (not is_half or (final and final.term == latest.term)):
            self._enter(latest.term)
        record = self.record
        if final and final.term.lease == record.term.lease:
            done = min(final.term.number, record.term.number)
            self.record = replace(record, changes=tuple(c for c in record.changes if c.term.number > done))

    def _start_history(self, seats: Seats) -> None:
        term = seats.term
        is_founder = term.number == 0 and self._me in term.members and not seats.has_paid
        self.record, self._listed = Record(term), None
        self._drop_writes()
        self._begin_term()
        first = Entry(Certificate(Head(term.lease, term.members)))
        self._store(is_active=is_founder, entry=first if is_founder else None)

    def _enter(self, term: Term) -> None:
        record = self.record
        first = next((x for x in (record.entry, record.parent) if x and x.head.hash == term.first), None)
        changes = tuple(c for c in record.changes if c.term.number < term.number or c.term == term)
        self._begin_term()
        if record.is_active and first and any(change.term == term for change in changes):
            self._store(term=term, entry=first, parent=None, changes=changes)
        else:
            self._store(term=term, is_active=False, changes=changes)
        self._drop_writes()
        for waiting in self._backlog.writes.values():
            self._forward(waiting.write)

    def _consider_change(self, partner: Address, note: Note, theirs: Certificate) -> None:
        """Sign a change if this member and the partner have each found that the third has failed."""
        record, mine = self.record, self._entry.head
        failed = [host for host in self._others if host != partner]
        if len(self._members) < SEATS or len(failed) != 1 or not self._is_member(self._me):
            return
        if not self._is_silent(failed[0]) or failed[0] not in note.suspects:
            return
        own = [change for change in record.changes if change.term.previous == record.term.hash]
        # After a partition each host suspects both others for a moment.
        if self._me in note.suspects and not own and not _offers(note):
            return
        if mine.hash == theirs.head.hash or mine.parent == theirs.head.hash:
            first = mine.hash
        elif failed[0] == self._leader and self._conflicts(theirs):
            first = mine.parent
        else:
            return
        members = tuple(host for host in self._members if host != failed[0])
        term = Term(mine.lease, members, record.term.number + 1, record.term.hash, first)
        if not any(change.term == term or len(change.signatures) == 2 for change in own):
            self._store(changes=(*record.changes, Change(term, {self._me: self._key.sign(term.hash)})))

    def _conflicts(self, theirs: Certificate) -> bool:
        """Whether the leader has signed a rival of this member's unconfirmed head."""
        mine, rival = self._entry.head, theirs.head
        is_rival = (rival.term, rival.parent) == (mine.term, mine.parent) and rival.hash != mine.hash
        return is_rival and not self._is_settled and theirs.has(self._leader)

    def _complete_changes(self, partner: Address, note: Note) -> None:
        signatures = {change.term.hash: change.signatures.get(partner, b"") for change in note.changes}
        for own in self.record.changes:
            term = own.term
            signature = Signature(signatures.get(term.hash, b""))
            is_missing = partner in term.members and partner not in own.signatures
            if is_missing and signer(term.hash, signature) == partner:
                whole = Change(term, own.signatures | {partner: signature})
                self._store(changes=tuple(whole if c is own else c for c in self.record.changes))
                self._send_changes()

    def _send_changes(self) -> None:
        due = (change for change in self.record.changes if change.term.previous == self._latest.term.hash)
        self._actions += (change for change in due if len(change.signatures) == 2)

    # ------------------------------------------------------------ the third seat

    @property
    def _third(self) -> Address | None:
        """The seated host that the term does not list."""
        return next((host for host in self._latest.hosts if host not in self.record.term.members), None)

    @property
    def _candidate(self) -> Address | None:
        """The third host, if its draw is final and this member has signed no later one."""
        latest, final, third = self._latest, self._final, self._third
        is_final = final and final.draws == latest.draws and third in final.hosts
        return (
            third if is_final and latest.draws >= self.record.draws and len(self._members) < SEATS else None
        )

    @property
    def _joiner(self) -> Address | None:
        """The candidate, if the leader should list it. One that joins and soon fails waits for a draw."""
        host, listed = self._candidate, self._listed
        if not host or (listed and listed[0] == self._latest.draws and self._now < listed[1]):
            return None
        is_ready = self._watch(host).has_copy and not self._is_silent(host)
        return host if is_ready and self._entry.head.term == self.record.term.hash else None

    @property
    def _draw(self) -> Hash32 | None:
        term, third = self.record.term, self._third
        return (
            draw_digest(term.hash, self._latest.draws, third) if third and self._latest.term == term else None
        )

    def _consider_draw(self, *, is_asked: bool = False) -> None:
        """Stop listing the candidate. The leader does so first, so that it never lists one in vain."""
        if not self._candidate:
            self._vacant_since = self._now
        elif self._now - self._vacant_since >= self._timing.vacancy and (
            is_asked or self._me == self._leader
        ):
            self._store(draws=self._latest.draws + 1)

    def _complete_draw(self, partner: Address, signature: Signature) -> None:
        digest, third, latest = self._draw, self._third, self._latest
        if digest and third and partner in latest.term.members and signer(digest, signature) == partner:
            self._consider_draw(is_asked=True)
            if latest.draws < self.record.draws:
                signatures = {partner: signature, self._me: self._key.sign(digest)}
                self._actions.append(e.Draw(latest.term, latest.draws, third, signatures))

    def _join(self, note: Note) -> None:
        """Copy the newest confirmed state, and sign the head that lists this host."""
        term, base = self.record.term, note.confirmed
        if not base or (base.head.term, base.head.members) != (term.hash, term.members):
            return
        if self._job or self._me in term.members or not base.is_confirmed:
            return
        if note.head and self._me in note.head.head.members:
            if note.write and note.recent is not None and blake3(note.recent) == base.head.recent:
                self._check(Entry(base, None, note.recent), note.head, note.write)
        elif not self._copy or self._copy.head.roots != base.head.roots:
            self._run(_Job(term, Entry(base), None))

    # ------------------------------------------------------------ notes

    def _receive(self, sender: Address, note: Note) -> None:
        if sender == self._me or (sender not in self._members and sender not in self._latest.hosts):
            return
        self._complete_changes(sender, note)
        if note.forward and sender in self._members and note.forward.time <= self._time + SKEW_SECONDS:
            self._backlog.add(note.forward, sender, self._entry, self._now)
        if note.term != self.record.term.hash:
            return
        watch = self._watch(sender)
        is_greeting = not watch.is_known
        watch.observe(note, self._born, self._now, self._timing)
        if self.record.is_active:
            for certificate in filter(None, (note.confirmed, note.head)):
                self._merge(certificate)
        is_in_place = note.head or not self._is_member(sender)
        if is_in_place and not _offers(note) and not self._is_at_fault(sender):
            watch.heard, watch.clock = self._now, note.clock
        if not self.record.is_active:
            self._join(note)
        elif note.head:
            is_wanted = not self._is_frozen or note.head.head.hash in (term.first for term in _offers(note))
            if note.write and is_wanted and self._is_settled and not self._job:
                self._check(self._entry, note.head, note.write)
            self._consider_change(sender, note, note.head)
            self._complete_changes(sender, note)
            if note.draw:
                self._complete_draw(sender, note.draw)
        if is_greeting:
            self._send(sender, has_write=self._lacks_write(sender))

    def _merge(self, theirs: Certificate) -> None:
        """Take the signatures of the newest head, and notice a lying leader or the loss of the own disk."""
        entry, head = self._entry, theirs.head
        if head.hash == entry.head.hash:
            if self._is_settled:
                return
            new = {host: theirs.signatures[host] for host in head.members if theirs.has(host)}
            whole = Certificate(head, entry.certificate.signatures | new)
            self.record = replace(self.record, entry=replace(entry, certificate=whole))
            if whole.is_confirmed:
                self._confirm(whole)
        elif (
            head.counter >= entry.head.counter and head.term == self.record.term.hash and theirs.has(self._me)
        ):
            self._store(is_active=False)
            self._drop_writes()
        elif self._conflicts(theirs):
            self._wrong = head.hash

    def _is_at_fault(self, host: Address) -> bool:
        if host in self._caught:
            return True
        if not self.record.is_active or host not in self._members:
            return False
        if self._wrong or self._watch(host).is_doubted:
            return host == self._leader if self._wrong else True
        patience, waited = self._timing.patience, self._now - self._progressed
        if not self._is_settled:
            return waited > patience and host not in self._entry.certificate.signatures
        return host == self._leader and max(waited / 2, self._backlog.ignored_for(self._now)) > patience

    def _is_silent(self, host: Address) -> bool:
        return self._now - self._watch(host).heard >= self._timing.silence

    def _announce(self) -> None:
        """Tell the members each piece of news, and all hosts the state at each beat."""
        is_member = self.record.is_active and self._is_member(self._me)
        suspects = tuple(filter(self._is_silent, self._others)) if is_member else ()
        has_news, self.suspects = self._has_news or suspects != self.suspects, suspects
        if self._now >= self._next_beat and self._latest.hosts:
            self._next_beat = self._now + self._timing.silence / BEATS_PER_SILENCE
            self._beat()
        elif has_news:
            for host in self._others:
                self._send(host, has_write=self._has_proposal)
        self._has_news = self._has_proposal = False

    def _beat(self) -> None:
        self._send_changes()
        self._drop_writes()
        oldest = self._backlog.oldest
        is_late = oldest and self._now - oldest.since > self._timing.silence / BEATS_PER_SILENCE
        # Both others get a late write, so that each can see for itself whether the leader ignores it.
        late = oldest.write if oldest and is_late and self._me != self._leader else None
        for host in dict.fromkeys((*self._members, *self._latest.hosts)):
            if host == self._me:
                continue
            is_listed = host in self._members
            if is_listed and self.record.is_active:
                self._probe(host)
            has_write = is_listed and (self._has_proposal or self._lacks_write(host))
            self._send(host, has_write=has_write, forward=late if is_listed else None)

    def _lacks_write(self, host: Address) -> bool:
        watch = self._watch(host)
        idle_at, watch.idle_at = watch.idle_at, None
        return host in self._members and idle_at is not None and idle_at < self._entry.head.counter

    def _send(self, host: Address, *, has_write: bool = False, forward: Write | None = None) -> None:
        record, watch, entry = self.record, self._watch(host), self._entry
        if not record.is_active:
            if self._me not in self._latest.hosts:
                return
            note = Note(record.term.hash, self._now, is_busy=bool(self._job), has_copy=bool(self._copy))
        else:
            draw = self._draw if self._latest.draws < record.draws else None
            is_joining = has_write and not self._is_member(host)
            note = Note(
                record.term.hash,
                self._now,
                echo=None if self._is_frozen else watch.clock,
                head=entry.certificate,
                confirmed=record.confirmed,
                write=entry.write if has_write else None,
                recent=entry.recent if is_joining else None,
                forward=forward,
                is_busy=bool(self._job),
                suspects=self.suspects,
                changes=record.changes[-e.CHANGES_MAX :],
                draw=self._key.sign(draw) if draw else None,
                probe=watch.probe,
                proof=watch.proof,
            )
        self._actions.append(e.Send(host, note))

    def _probe(self, host: Address) -> None:
        watch, confirmed = self._watch(host), self.record.confirmed
        if confirmed and self._is_member(host) and self._now - watch.probed >= self._timing.patience:
            probe = e.Probe(confirmed.head.roots, blake3(self._entropy + host))
            watch.ask(probe, self._now)
            self._actions.append(e.Prove(probe, host))
        if watch.question and not watch.proof:
            self._actions.append(e.Prove(watch.question, self._me))

    def _proved(self, task: e.Prove, digest: Hash32 | None) -> None:
        for host, watch in self._watches.items():
            if (task.host, task.probe) == (host, watch.probe):
                watch.expected = digest
            elif (task.host, task.probe) == (self._me, watch.question):
                watch.proof = digest

    # ------------------------------------------------------------ writes

    def _submit(self, write: Write) -> None:
        if self.record.is_active and (waiting := self._backlog.add(write, self._me, self._entry, self._now)):
            waiting.source = self._me
            self._forward(write)
        else:
            self._actions.append(e.Reply(write.stamp))

    def _forward(self, write: Write) -> None:
        if self._me != self._leader:
            self._send(self._leader, forward=write)

    def _drop_writes(self, confirmed: Certificate | None = None) -> None:
        entry, now = self._entry, self._now
        before = now - 2 * self._timing.patience if self.record.is_active else math.inf
        for waiting in self._backlog.sweep(
            entry, None if self._is_settled else entry.head.write, before, now
        ):
            if waiting.source == self._me:
                is_answer = confirmed and confirmed.answers(waiting.write, self._response)
                stamp = waiting.write.stamp
                self._actions.append(
                    e.Reply(stamp, confirmed, self._response) if is_answer else e.Reply(stamp)
                )

    def _lead(self) -> None:
        if self._me != self._leader or self._job or self._is_frozen or not self._is_settled:
            return
        term, entry, patience = self.record.term, self._entry, self._timing.patience
        oldest = self._backlog.oldest
        if oldest and not self._joiner:
            job = _Job(term, entry, oldest.write)
            # A quick refusal keeps a long queue from looking like a leader that ignores a write.
            if self._now - oldest.since > patience / 2 or oldest.write.time < self._time - 4 * SKEW_SECONDS:
                self._finish(job, Finished(None))
            else:
                self._run(job)
        elif self._joiner or entry.head.term != term.hash or self._now - self._progressed >= patience:
            empty = Write(int(self._time), bytes(16))
            self._finish(_Job(term, entry, empty), Finished(entry.head.roots))

    def _check(self, base: Entry, proposal: Certificate, write: Write) -> None:
        """Repeat a write that the leader has signed, whoever has passed it on."""
        term, head = self.record.term, proposal.head
        if (head.term, head.parent, head.write) != (term.hash, base.head.hash, write.stamp):
            return
        if (
            head.hash == self._wrong
            or head.time > self._time + 2 * SKEW_SECONDS
            or not proposal.has(self._leader)
        ):
            return
        job = _Job(term, base, write, proposal)
        if not admits(base, write) or (is_empty(write) and head.refusal):
            self._wrong = head.hash
        elif self.record.is_active and head.refusal:
            self._finish(job, Finished(None, refusal=head.refusal))
        elif self.record.is_active and is_empty(write):
            self._finish(job, Finished(base.head.roots))
        elif self.record.is_active or is_empty(write):
            self._run(job)

    def _run(self, job: _Job) -> None:
        self._job, head = job, job.base.head
        time = max(head.time, job.write.time if job.write else 0)
        self._actions.append(e.Run(head.roots, job.write, time, bool(job.write and not job.proposal)))

    def _finish(self, job: _Job, result: Finished) -> None:
        record, proposal = self.record, job.proposal
        is_joining = not record.is_active and self._me not in record.term.members
        is_current = job.base.head.hash == self._entry.head.hash and record.is_active
        if job.term != record.term or not (
            is_current or (is_joining and job.base.head.members == job.term.members)
        ):
            return
        if not job.write:
            if result.roots:
                self._copy = job.base
                self._store()
            return
        members = self._members if is_current else (*job.term.members, self._me)
        if not proposal:
            if self._is_frozen:
                return
            if is_empty(job.write) and (joiner := self._joiner):
                members += (joiner,)
                self._listed = self._latest.draws, self._now + 2 * self._timing.vacancy
        elif not result.roots and not proposal.head.refusal:
            return
        elif is_empty(job.write) and len(proposal.head.members) > len(members):
            if not (candidate := self._candidate):
                return
            members += (candidate,)
        entry = child(job.base, job.term, members, job.write, result)
        if proposal and proposal.head.hash != entry.head.hash:
            self._wrong = proposal.head.hash
            return
        signatures = {} if self._is_frozen else {self._me: self._key.sign(entry.head.hash)}
        if proposal:
            signatures[self._leader] = proposal.signatures[self._leader]
        entry = replace(entry, certificate=Certificate(entry.head, signatures))
        confirmed = record.confirmed if is_current else job.base.certificate
        self._store(is_active=True, entry=entry, parent=replace(job.base, write=None), confirmed=confirmed)
        self._progressed, self._wrong, self._copy = self._now, None, None
        self._response, self._has_proposal = result.response if result.roots else b"", not proposal
        for known in (proposal, *(watch.shown for watch in self._watches.values())):
            if known and known.head.hash == entry.head.hash:
                self._merge(known)

    def _confirm(self, certificate: Certificate) -> None:
        is_joining = not self._is_member(self._me)
        self.record, self._progressed = replace(self.record, confirmed=certificate), self._now
        if is_joining:
            self._store()
        self._drop_writes(certificate)

    # ------------------------------------------------------------ reads

    def _serve_reads(self) -> None:
        """Serve a read once every head that existed at a moment with all promises is confirmed."""
        if not self._reads:
            return
        confirmed, watches = self.record.confirmed, [self._watch(host) for host in self._others]
        is_promised = self.record.is_active and all(watch.promised > self._now for watch in watches)
        newest = max(self._entry.head.counter, *(watch.counter for watch in watches))
        for ticket, (deadline, needed) in list(self._reads.items()):
            if needed is None and is_promised:
                needed = newest
                self._reads[ticket] = deadline, needed
            is_fresh = bool(needed is not None and confirmed and confirmed.head.counter >= needed)
            if is_fresh or self._now >= deadline or self.suspects or not self.record.is_active:
                del self._reads[ticket]
                self._actions.append(e.Serve(ticket, confirmed, not is_fresh))


def _offers(note: Note) -> list[Term]:
    """Return the successors of its term that the sender has signed."""
    return [change.term for change in note.changes if change.term.previous == note.term]
