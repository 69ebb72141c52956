"""One host's part in the replication of one application, without I/O or a clock.

This file has the notes and the writes. `terms`, `third_seat` and `reads` have the other rules, and
``docs/protocol/hosting.md`` states why they hold.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final, assert_never

from msgspec.structs import replace

from noria.hosting.heads import Certificate, Roots, Term, Write
from noria.hosting.host import events as e
from noria.hosting.host.absences import Absences
from noria.hosting.host.backlog import Backlog
from noria.hosting.host.entries import admits, child, is_empty
from noria.hosting.host.events import Entry, Finished, Note, Record, Timing
from noria.hosting.host.reads import PendingReads
from noria.hosting.host.standing import MemberState
from noria.hosting.host.terms import TermChanges, offers
from noria.hosting.host.third_seat import ThirdSeat
from noria.hosting.start_ups import START_PATIENCES
from noria.hosting.travel import travel_seconds
from noria.primitives.hashes import blake3
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Hash32

SKEW_SECONDS: Final = 30
LAG_SECONDS_MAX: Final = 3_600
"""Rent runs only up to a head's time, so no host may keep that time far in the past."""
WAITING_PATIENCES: Final = 4
"""A write waits so long that both followers can blame the leader at once, whatever grace each has given."""
MALFORMED_UPDATE: Final = b"\0"


@dataclass(frozen=True, slots=True)
class _OpenRun:
    """The run that a member has asked for and not yet received.

    It is the leader's own write, or a follower's check of a `proposal`. Without a write, it is a joining
    host's download of `base`.
    """

    term: Term
    base: Entry
    write: Write | None
    proposal: Certificate | None = None


class Member:
    """The replication rules of one host for one application, as a state machine without I/O.

    `handle` takes an event, and returns actions that the caller performs in order.

    `record` is the last stored one. `now` is a monotonic clock in seconds that began at the Unix time.
    """

    def __init__(self, key: PrivateKey, timing: Timing, record: Record | None, now: float) -> None:
        self.suspects: tuple[Address, ...] = ()
        """The other members that give no sign of life."""
        self._accused: tuple[Address, ...] = ()
        """The suspects without an excuse. Notes name only these, so that no partner signs a change alone."""
        self._own = MemberState(key, timing, record, now)
        self._terms = TermChanges(self._own)
        self._absences = Absences(self._own)
        self._seat = ThirdSeat(self._own)
        self._reads = PendingReads(self._own)
        self._born = self._time = self._next_beat = self._job_since = now
        self._offsets: dict[Address, float] = {}
        """How far each host's Unix time is ahead of `now`."""
        self._entropy = b""
        self._job: _OpenRun | None = None
        self._backlog = Backlog()
        self._response = b""
        self._caught: set[Address] = set()
        self._begin_term()

    @property
    def record(self) -> Record:
        """The newest record. What it has more than the stored one may be lost without harm."""
        return self._own.record

    @property
    def held(self) -> set[Roots]:
        """The roots whose folders must stay on disk."""
        kept: list[Entry | Certificate | None] = [self._job.base if self._job else None, self._copy]
        for record in (*self._own.on_disk, self.record):
            kept += record.entry, record.parent, record.confirmed
        return {each.head.roots for each in kept if each}

    @property
    def is_waiting(self) -> bool:
        """Whether this member takes no writes, because its change may have to become final."""
        return self._own.latest.is_wary and self._own.is_frozen

    @property
    def leads_until(self) -> float:
        """The time before which no other host can lead; 0 unless this one has begun its term as the leader.

        A change needs both other members, so the promise of either is enough.
        """
        own = self._own
        if not (own.record.is_active and own.me == own.leader and own.confirmed_in_term):
            return 0
        return max((own.watches[host].promised for host in own.others if host in own.watches), default=0)

    def next_tick(self, now: float) -> float:
        """Return the time of the next beat, or of an earlier end of a host's timeout or of a read's wait."""
        own = self._own
        silences = (watch.heard + own.timing.silence for watch in own.watches.values())
        times = now + own.beat, self._next_beat, *silences, *self._reads.deadlines
        return min(time for time in times if time > now)

    def find_write(self, stamp: Hash32) -> Write | None:
        """Return a write that waits, runs or has made the newest head."""
        if waiting := self._backlog.writes.get(stamp):
            return waiting.write
        writes = self._own.entry.write, self._job.write if self._job else None
        return next((write for write in writes if write and write.stamp == stamp), None)

    def use_timing(self, timing: Timing) -> None:
        """Change the timeouts. All members must do so when they sign one head."""
        self._own.timing = timing

    def handle(self, event: e.Event, now: float) -> list[e.Action]:
        """Apply one event."""
        own = self._own
        own.now = now
        del own.on_disk[:-1]
        self._absences.notice_outage()
        match event:
            case e.Tick():
                self._time = event.time
                self._entropy = event.entropy
            case e.View():
                self._terms.follow(event.latest, event.final)
                self._notice_term()
            case e.Received():
                self._receive(event.sender, event.note)
            case e.Submit():
                self._submit(event.write)
            case e.Read():
                self._reads.add(event.ticket)
            case e.Finished():
                job = self._job
                self._job = None
                if job:
                    self._finish(job, event)
            case e.Caught():
                self._caught.add(event.host)
            case e.Leaving():
                self._absences.await_return(event.host, is_awaited=event.is_awaited)
            case e.RelayLost():
                self._absences.await_relay(event.host)
            case e.Supplied():
                self._seat.note_supply(event)
            case e.Proved():
                self._proved(event.task, event.digest)
            case _:
                assert_never(event)
        self._reads.serve(has_suspects=bool(self.suspects))
        self._seat.judge_pause()
        if own.record.is_active:
            self._seat.consider_draw()
            self._lead()
        self._announce()
        actions = own.actions
        own.actions = []
        return actions

    def _begin_term(self) -> None:
        self._term = self.record.term
        self._own.watches = {}
        self._seat.begin_term()
        self._progressed = self._own.now
        self._announced = 0.0
        """The travel time of a large write that the leader has named since the last confirmed head."""
        self._fetching_until: float | None = None
        """When that write must be here. Only a confirmed large write lets the leader name a new time."""
        self._is_starting = False
        """Whether the next head to be confirmed may need a start-up on each member."""
        self._offered: Certificate | None = None
        """The newest confirmed head that a member has shown to this host while it is none."""
        self._copy: Entry | None = None
        self._wrong: Hash32 | None = None
        self._has_proposal = False

    def _notice_term(self) -> None:
        """If the record has a new term, pass the waiting writes on to it. They do not outlive a lease."""
        if self.record.term == self._term:
            return
        is_reset = self.record.term.lease != self._term.lease
        self._begin_term()
        # A follower's run has no deadline, so the old leader could keep it from signing in the new term.
        if self._job and self._job.proposal:
            self._own.actions.append(e.Abort())
        self._drop_writes(drops_all=is_reset)
        for waiting in self._backlog.writes.values():
            self._forward(waiting.write)

    # ------------------------------------------------------------ notes

    def _receive(self, sender: Address, note: Note) -> None:
        own = self._own
        if sender == own.me or (sender not in own.members and sender not in own.latest.hosts):
            return
        self._absences.note_contact(sender)
        self._offsets[sender] = note.time - own.now
        self._terms.complete_changes(sender, note)
        # With writes of its own, a leader could keep those that it ignores from ever being the oldest.
        is_follower = sender in own.members and sender != own.leader
        if note.forward and is_follower and note.forward.time <= self._time + SKEW_SECONDS:
            self._backlog.add(note.forward, sender, own.entry, own.now)
        if note.term == own.latest.term.hash != own.record.term.hash:
            self._terms.enter_early(witness=sender)
            self._notice_term()
        if note.term != own.record.term.hash:
            return
        watch = own.watch(sender)
        is_greeting = not watch.is_known
        watch.observe(note, self._born, own.now, own.timing)
        for certificate in (note.confirmed, note.head):
            if certificate and own.record.is_active:
                self._merge(certificate)
        if note.write_name and note.head and sender == own.leader:
            self._expect(note.write_name, note.head)
        if note.is_starting and sender == own.leader and own.is_settled:
            self._is_starting = True
        is_in_place = note.head or not own.is_member(sender)
        if is_in_place and not offers(note) and not self._is_at_fault(sender):
            watch.heard = own.now
            watch.clock = note.clock
        if self._job and self._job.proposal and self._is_decoy(self._job.proposal):
            own.actions.append(e.Abort())
        if not own.record.is_active:
            self._join(note)
        elif note.head:
            is_wanted = not own.is_frozen or note.head.head.hash in (term.first for term in offers(note))
            if note.write and is_wanted and own.is_settled and not self._job:
                self._check(own.entry, note.head, note.write)
            self._terms.consider_change(sender, note, note.head)
            self._terms.complete_changes(sender, note)
            if note.draw or note.promise:
                self._seat.receive(sender, note)
        if is_greeting:
            self._send(sender, has_write=self._lacks_write(sender))

    def _expect(self, name: e.WriteName, proposal: Certificate) -> None:
        own = self._own
        self._announced = travel_seconds(name.size_bytes, own.timing.patience)
        # A failed leader could otherwise use the followers' waits in turn, until the ignored write expires.
        if own.has_failed(own.leader):
            return
        # For the same reason, this wait does not follow the longer one for a start-up.
        if (oldest := self._backlog.oldest) and oldest.grace > own.timing.patience:
            return
        if self._fetching_until is None and proposal.head.parent == own.entry.head.hash:
            self._fetching_until = own.now + self._announced

    def _merge(self, theirs: Certificate) -> None:
        """Take the signatures of the newest head, and notice a lying leader or the loss of the own place."""
        own = self._own
        entry = own.entry
        head = theirs.head
        if head.hash == entry.head.hash:
            if own.is_settled:
                return
            new = {host: theirs.signatures[host] for host in head.members if theirs.has(host)}
            whole = Certificate(head, entry.certificate.signatures | new)
            own.record = replace(own.record, entry=replace(entry, certificate=whole))
            if whole.is_confirmed:
                self._confirm(whole)
        elif self._is_overtaken(theirs):
            own.store(is_active=False)
            self._wrong = None
            self._drop_writes()
        elif own.conflicts(theirs):
            self._wrong = head.hash

    def _is_overtaken(self, theirs: Certificate) -> bool:
        """Whether another head shows that this host has lost its disk, or holds a listing in vain."""
        own = self._own
        head = theirs.head
        mine = own.entry.head
        term = own.record.term
        if head.counter < mine.counter or head.term != term.hash:
            return False
        # A host that has joined may have signed a rival of its listing, and given that up.
        if theirs.has(own.me) and (own.me in term.members or head.counter > mine.counter):
            return True
        is_passed_over = head.members == term.members or head.parent == mine.parent
        return is_passed_over and not own.is_member(own.me) and all(map(theirs.has, term.members))

    @property
    def _travel(self) -> float:
        """The travel time of the write that is on its way to the followers."""
        own = self._own
        return self._announced if own.is_settled else own.travel(own.entry.write)

    @property
    def _grace(self) -> float:
        """What the write under way adds to the patience.

        Nobody can check that the leader runs an update. Graces therefore never add up: however often it
        claims one, it fails three patiences after it has begun to ignore a write.
        """
        start_seconds = START_PATIENCES * self._own.timing.patience if self._is_starting else 0
        return max(self._travel, start_seconds)

    def _is_at_fault(self, host: Address) -> bool:
        """Return whether a host has misbehaved, so that its notes no longer count as signs of life."""
        own = self._own
        if host in self._caught or own.watch(host).is_shunned(own.now):
            return True
        if not own.record.is_active or host not in own.members:
            return False
        if self._wrong or own.watch(host).is_doubted:
            return host == own.leader if self._wrong else True
        patience = own.timing.patience
        waited = own.now - self._progressed - self._grace
        if not own.is_settled:
            return waited > patience and host not in own.entry.certificate.signatures
        # The other follower could otherwise frame the leader, by queueing large writes and signing late.
        if self._fetching_until is not None and own.now < self._fetching_until:
            return False
        # An idle leader confirms an empty write once in each `patience`, so it fails only after two.
        return host == own.leader and max(waited / 2, self._backlog.ignored_for(own.now)) > patience

    def _announce(self) -> None:
        """Tell the members each piece of news, and all hosts the state at each beat."""
        own = self._own
        is_member = own.record.is_active and own.is_member(own.me)
        self.suspects = tuple(filter(own.is_silent, own.others)) if is_member else ()
        accused = tuple(filter(own.has_failed, self.suspects))
        has_news = own.has_news or accused != self._accused
        self._accused = accused
        for host in accused:
            own.watch(host).suspected = own.now
        if own.now >= self._next_beat and own.latest.hosts:
            self._next_beat = own.now + own.beat
            self._beat()
        elif has_news:
            for host in own.others:
                self._send(host, has_write=self._has_proposal)
        own.has_news = self._has_proposal = False

    def _beat(self) -> None:
        own = self._own
        self._terms.send_changes()
        self._drop_writes()
        self._renew_time()
        # An update can use up the followers' whole grace. The leader gives itself none for it, and so refuses
        # the writes that have waited long behind one, instead of running them late.
        grace = self._travel if own.me == own.leader else self._grace
        for waiting in self._backlog.writes.values():
            waiting.grace = max(waiting.grace, own.travel(waiting.write), grace)
        for host in dict.fromkeys((*own.members, *own.latest.hosts)):
            if host == own.me:
                continue
            is_listed = host in own.members
            if is_listed and own.record.is_active:
                self._probe(host)
            has_write = is_listed and (self._has_proposal or self._lacks_write(host))
            self._send(host, has_write=has_write, forward=self._late_write(host) if is_listed else None)

    def _late_write(self, host: Address) -> Write | None:
        """Return the write to forward again. The other follower can then see if the leader ignores it."""
        own = self._own
        oldest = self._backlog.oldest
        if not oldest or own.me == own.leader:
            return None
        # A copy for the other follower would slow down the one for the leader.
        travel = 0 if host == own.leader else own.travel(oldest.write)
        return oldest.write if own.now - oldest.since > own.beat + travel else None

    def _renew_time(self) -> None:
        """If the head's time is old, submit a write that the leader refuses without a run.

        The refusal is a head with the write's time, and a leader that ignores the write is at fault. An old
        time itself proves nothing against the leader, because a follower can keep it busy with old writes.
        """
        own = self._own
        time_max = self._time_max()
        if own.me == own.leader or time_max is None or not own.confirmed_in_term:
            return
        # Another member must agree with this host's clock, or the leader could not sign the write.
        time = int(min(self._time, time_max - 2 * SKEW_SECONDS))
        is_asking = any(each.source == own.me for each in self._backlog.writes.values())
        if own.record.is_active and own.entry.head.time < time - LAG_SECONDS_MAX and not is_asking:
            self._submit(Write(time, blake3(self._entropy)[:16], update=MALFORMED_UPDATE))

    def _lacks_write(self, host: Address) -> bool:
        own = self._own
        watch = self._own.watch(host)
        idle_at = watch.idle_at
        watch.idle_at = None
        return host in own.members and idle_at is not None and idle_at < own.entry.head.counter

    def _send(self, host: Address, *, has_write: bool = False, forward: Write | None = None) -> None:
        own = self._own
        record = own.record
        watch = own.watch(host)
        entry = own.entry
        note = Note(
            record.term.hash,
            own.now,
            is_busy=bool(self._job),
            time=int(self._time),
            silence=own.timing.silence,
            is_starting=bool(self._job and self._job.write and self._job.write.update),
        )
        if record.is_active:
            note = replace(
                note,
                echo=None if own.is_frozen else watch.clock,
                head=entry.certificate,
                confirmed=record.confirmed,
                write=entry.write if has_write else None,
                recent=entry.recent if has_write and not own.is_member(host) else None,
                forward=forward,
                suspects=self._accused,
                changes=record.changes[-e.CHANGES_MAX :],
                draw=self._seat.signed_draw,
                probe=watch.probe,
                proof=watch.proof,
                promise=record.promise,
            )
            own.actions.append(e.Send(host, note))
        elif own.me in own.latest.hosts:
            own.actions.append(e.Send(host, replace(note, has_copy=bool(self._copy))))

    def _probe(self, host: Address) -> None:
        own = self._own
        watch = own.watch(host)
        confirmed = own.record.confirmed
        if confirmed and own.is_member(host) and own.now - watch.probed >= own.timing.patience:
            probe = e.Probe(confirmed.head.roots, blake3(self._entropy + host))
            watch.ask(probe, own.now)
            own.actions.append(e.Prove(probe, host))
        if watch.question and not watch.proof:
            own.actions.append(e.Prove(watch.question, own.me))

    def _proved(self, task: e.Prove, digest: Hash32 | None) -> None:
        for host, watch in self._own.watches.items():
            if (task.host, task.probe) == (host, watch.probe):
                watch.expected = digest
            elif (task.host, task.probe) == (self._own.me, watch.question):
                watch.proof = digest

    # ------------------------------------------------------------ writes

    def _submit(self, write: Write) -> None:
        own = self._own
        if self.is_waiting:
            is_new = write.stamp not in self._backlog.writes and admits(own.entry, write)
            own.actions.append(e.Reply(write.stamp, is_turned_away=is_new))
        elif own.record.is_active and (waiting := self._backlog.add(write, own.me, own.entry, own.now)):
            waiting.source = own.me
            self._forward(write)
        else:
            own.actions.append(e.Reply(write.stamp))

    def _forward(self, write: Write) -> None:
        if self._own.me != self._own.leader:
            self._send(self._own.leader, forward=write)

    def _drop_writes(self, confirmed: Certificate | None = None, *, drops_all: bool = False) -> None:
        own = self._own
        expired = own.now - WAITING_PATIENCES * own.timing.patience
        before = math.inf if drops_all or not own.record.is_active else expired
        pending = None if own.is_settled else own.entry.head.write
        for waiting in self._backlog.sweep(own.entry, pending, before, own.now):
            if waiting.source == own.me:
                is_answer = confirmed and confirmed.answers(waiting.write, self._response)
                stamp = waiting.write.stamp
                own.actions.append(e.Reply(stamp, confirmed, self._response) if is_answer else e.Reply(stamp))

    def _time_max(self) -> float | None:
        """Return the latest time that another member would sign, or None before any has sent a note."""
        own = self._own
        offsets = [self._offsets[host] for host in own.others if host in self._offsets]
        return own.now + max(offsets) + 2 * SKEW_SECONDS if offsets else None

    def _lead(self) -> None:
        """Propose the next head if this host leads: the oldest waiting write, or else an empty one."""
        own = self._own
        if own.me != own.leader or self._job or own.is_frozen or not own.is_settled:
            return
        # A leader cannot withdraw a head, so a time from its own wrong clock would stop the term.
        if (time_max := self._time_max()) is None:
            return
        time = min(self._time, time_max - SKEW_SECONDS)
        term = own.record.term
        entry = own.entry
        patience = own.timing.patience
        oldest = next((each for each in self._backlog.writes.values() if each.write.time <= time_max), None)
        joiner = self._seat.joiner
        if oldest and not joiner:
            job = _OpenRun(term, entry, oldest.write)
            # A quick refusal keeps a long queue from looking like a leader that ignores a write.
            is_overdue = own.now - oldest.since > patience / 2 + oldest.grace
            if is_overdue or oldest.write.time < time - 4 * SKEW_SECONDS - own.travel(oldest.write):
                self._finish(job, Finished(None))
            else:
                self._run(job)
        # An empty write lists a joining host, begins a term, or shows that an idle leader is alive.
        elif joiner or entry.head.term != term.hash or own.now - self._progressed >= patience:
            empty = Write(int(time), bytes(16))
            self._finish(_OpenRun(term, entry, empty), Finished(entry.head.roots))

    def _join(self, note: Note) -> None:
        """Copy the newest confirmed state, and sign the head that lists this host."""
        own = self._own
        term = own.record.term
        base = note.confirmed
        if not base or (base.head.term, base.head.members) != (term.hash, term.members):
            return
        if own.me in term.members or not base.is_confirmed:
            return
        if not self._offered or self._offered.head.counter < base.head.counter:
            self._offered = base
        # A liar could send an old state that only it has kept, without end.
        is_outdated = self._job and self._job.base.head.roots != self._offered.head.roots
        if is_outdated and own.now - self._job_since > own.timing.patience:
            own.actions.append(e.Abort())
        if self._job or not all(own.watch(host).is_known or own.is_silent(host) for host in term.members):
            return
        if note.head and own.me in note.head.head.members and base.head == self._offered.head:
            if note.write and note.recent is not None and blake3(note.recent) == base.head.recent:
                self._check(Entry(base, None, note.recent), note.head, note.write)
        elif not self._copy or self._copy.head.roots != self._offered.head.roots:
            self._run(_OpenRun(term, Entry(self._offered), None))

    def _is_decoy(self, proposal: Certificate) -> bool:
        """Whether the other follower shows a rival that the leader has signed, and waits for this host."""
        own = self._own
        head = proposal.head
        shown = next((own.watch(host).shown for host in own.others if host != own.leader), None)
        if not shown or shown.head.hash in (head.hash, self._wrong):
            return False
        return (shown.head.term, shown.head.parent) == (head.term, head.parent) and shown.has(own.leader)

    def _check(self, base: Entry, proposal: Certificate, write: Write) -> None:
        """Repeat a write that the leader has signed, whoever has passed it on."""
        own = self._own
        term = own.record.term
        head = proposal.head
        if (head.term, head.parent, head.write) != (term.hash, base.head.hash, write.stamp):
            return
        if head.hash == self._wrong or head.time > self._time + 2 * SKEW_SECONDS:
            return
        if not proposal.has(own.leader) or self._is_decoy(proposal):
            return
        job = _OpenRun(term, base, write, proposal)
        if not admits(base, write) or (is_empty(write) and head.refusal):
            self._wrong = head.hash
        elif own.record.is_active and head.refusal:
            self._finish(job, Finished(None, refusal=head.refusal))
        elif own.record.is_active and is_empty(write):
            self._finish(job, Finished(base.head.roots))
        elif own.record.is_active or is_empty(write):
            self._run(job)

    def _run(self, job: _OpenRun) -> None:
        self._job = job
        self._job_since = self._own.now
        # A proposal that another follower has passed on may arrive before the leader's own note.
        if job.write and job.write.update:
            self._is_starting = True
        head = job.base.head
        time = max(head.time, job.write.time if job.write else 0)
        self._own.actions.append(e.Run(head.roots, job.write, time, bool(job.write and not job.proposal)))

    def _finish(self, job: _OpenRun, result: Finished) -> None:
        """Turn a run's result into the next head, and sign and store it, unless the run is out of date."""
        own = self._own
        record = own.record
        proposal = job.proposal
        is_joining = not record.is_active and own.me not in record.term.members
        is_current = job.base.head.hash == own.entry.head.hash and record.is_active
        if job.term != record.term or not (
            is_current or (is_joining and job.base.head.members == job.term.members)
        ):
            return
        if not job.write:
            if result.roots:
                self._copy = job.base
                own.store()
            return
        joiner = None
        if not proposal:
            if own.is_frozen:
                return
            joiner = self._seat.joiner if is_empty(job.write) else None
        elif not result.roots and not proposal.head.refusal:
            return
        elif is_current and is_empty(job.write) and len(proposal.head.members) > len(own.members):
            joiner = self._seat.candidate
            if not joiner:
                return
        members = own.members if is_current else (*job.term.members, own.me)
        entry = child(job.base, job.term, (*members, joiner) if joiner else members, job.write, result)
        # Runs are deterministic, so a different head proves that the leader has signed a wrong one.
        if proposal and proposal.head.hash != entry.head.hash:
            self._wrong = proposal.head.hash
            return
        if joiner:
            self._seat.note_listing(joiner)
        signatures = {} if own.is_frozen else {own.me: own.key.sign(entry.head.hash)}
        if proposal:
            signatures[own.leader] = proposal.signatures[own.leader]
        entry = replace(entry, certificate=Certificate(entry.head, signatures))
        confirmed = record.confirmed if is_current else job.base.certificate
        own.store(is_active=True, entry=entry, parent=replace(job.base, write=None), confirmed=confirmed)
        self._progressed = own.now
        # A refusal needs no run, so a follower gains no time by sending an invalid update.
        self._is_starting = bool(job.write.update and result.roots)
        self._wrong = self._copy = None
        self._response = result.response if result.roots else b""
        self._has_proposal = not proposal
        for known in (proposal, *(watch.shown for watch in own.watches.values())):
            if known and known.head.hash == entry.head.hash:
                self._merge(known)

    def _confirm(self, certificate: Certificate) -> None:
        own = self._own
        is_joining = not own.is_member(own.me)
        own.record = replace(own.record, confirmed=certificate)
        self._progressed = own.now
        self._announced = 0
        self._is_starting = False
        if own.travel(own.entry.write):
            self._fetching_until = None
        if is_joining:
            own.store()
        self._drop_writes(certificate)
