"""How two members replace a term, and when a host enters the next one."""

from __future__ import annotations

from msgspec.structs import replace

from noria.hosting.heads import SEATS, Certificate, Change, Head, Term, signer
from noria.hosting.host.events import Entry, Note, Record, Seats
from noria.hosting.host.standing import MemberState
from noria.primitives.types import ZERO_HASH, Address, Signature


class TermChanges:
    """The part of a `Member` that replaces a term after a failure.

    It signs a change with the other working member, sends it to the chain, and decides when to enter the term
    that the chain shows.
    """

    def __init__(self, state: MemberState) -> None:
        self._own = state

    # ------------------------------------------------------------ entering a term

    def follow(self, latest: Seats, final: Seats | None) -> None:
        """Take a new view of the chain. A reset counts only when it is final."""
        own = self._own
        lease = own.record.term.lease
        is_obeyed = final.term.lease == latest.term.lease if final else lease == ZERO_HASH
        if latest.term.lease != lease and is_obeyed:
            self._start_history(latest)
        elif latest.term.lease != lease:
            if not final or final.term.lease != lease:
                return
            latest = final
        own.latest = latest
        own.final = final
        if final and final.term.lease == own.record.term.lease:
            if self._may_enter(final.term) or self._has_lost_to(final.term):
                self._enter(final.term)
            done = min(final.term.number, own.record.term.number)
            kept = tuple(change for change in own.record.changes if change.term.number > done)
            own.record = replace(own.record, changes=kept)
        self.enter_early()

    def enter_early(self, witness: Address | None = None) -> None:
        """Enter the newest block's term if that is safe before finality. The `witness` has entered it."""
        term = self._own.latest.term
        if not self._may_enter(term):
            return
        if self._own.latest.is_wary:
            is_safe = self._is_unrivalled(term, witness)
        else:
            is_safe = not self._lacks_signature(term)
        if is_safe:
            self._enter(term)

    def _may_enter(self, term: Term) -> bool:
        """Whether the term is a later one. A host enters only one successor of each term."""
        return term.number > self._own.record.term.number

    def _has_lost_to(self, final: Term) -> bool:
        """Whether a rival of the term is final, and needs nothing from this host but a third copy."""
        own = self._own
        is_rival = final.number == own.record.term.number and final != own.record.term
        return is_rival and own.me not in final.members and not own.confirmed_in_term

    def _lacks_signature(self, term: Term) -> bool:
        """Whether this member could not resend a change. A liar may show its signature only to the chain."""
        return any(change.term == term and len(change.signatures) < 2 for change in self._own.record.changes)

    def _is_unrivalled(self, term: Term, witness: Address | None) -> bool:
        """Whether this host has signed nothing that could replace a change, and the dropped host accepts it.

        A rival needs two of the three hosts. If all three pass this test, one liar finds no partner.
        """
        own = self._own
        has_withdrawn_draw = own.me == own.leader and own.record.promise is not None
        if has_withdrawn_draw or any(change.term != term for change in own.own_changes):
            return False
        if own.me not in term.members:
            return True
        is_accepted = witness in own.members and witness not in term.members
        return is_accepted and own.is_frozen and not self._lacks_signature(term)

    def _start_history(self, seats: Seats) -> None:
        own = self._own
        term = seats.term
        # If rent was paid, a history exists. A host without a record has then lost its disk, and must not
        # begin that history again.
        is_founder = term.number == 0 and own.me in term.members and not seats.has_paid
        first = Entry(Certificate(Head(term.lease, term.members)))
        own.record = Record(term)
        own.store(is_active=is_founder, entry=first if is_founder else None)

    def _enter(self, term: Term) -> None:
        record = self._own.record
        first = next((x for x in (record.entry, record.parent) if x and x.head.hash == term.first), None)
        changes = tuple(c for c in record.changes if c.term.number < term.number or c.term == term)
        if record.is_active and first and any(change.term == term for change in changes):
            self._own.store(term=term, entry=first, parent=None, changes=changes, promise=None)
        else:
            self._own.store(term=term, is_active=False, changes=changes, promise=None)

    # ------------------------------------------------------------ signing a change

    def consider_change(self, partner: Address, note: Note, theirs: Certificate) -> None:
        """Sign a change if this member and the partner have each found that the third has failed."""
        own = self._own
        record = own.record
        mine = own.entry.head
        if len(own.members) < SEATS or partner not in own.members or not own.is_member(own.me):
            return
        failed = next(host for host in own.others if host != partner)
        if own.watch(partner).is_shunned(own.now) or failed not in note.suspects:
            return
        # The partner would not sign another change, and this host could then not accept the partner's.
        if any(change.term.previous == note.term and len(change.signatures) == 2 for change in note.changes):
            return
        is_offered = any(own.me in term.members for term in offers(note))
        if is_offered and own.now - own.watch(failed).suspected < own.timing.silence:
            self._shun(failed)
        if not own.has_failed(failed):
            return
        # A partner that accuses both other members may itself be the one that has failed.
        if own.me in note.suspects and not own.own_changes and not offers(note):
            return
        # The new term starts from the newer of the two heads, so it loses no confirmed write. If the failed
        # leader has given the two rival heads, neither is confirmed, and it starts from their parent.
        if mine.hash == theirs.head.hash or mine.parent == theirs.head.hash:
            first = mine.hash
        elif failed == own.leader and own.conflicts(theirs):
            first = mine.parent
        else:
            return
        members = tuple(host for host in own.members if host != failed)
        term = Term(mine.lease, members, record.term.number + 1, record.term.hash, first)
        if not any(change.term == term or len(change.signatures) == 2 for change in own.own_changes):
            own.store(changes=(*record.changes, Change(term, {own.me: own.key.sign(term.hash)})))
            self._shun(failed)

    def _shun(self, failed: Address) -> None:
        """Finish a change that one member has signed.

        A liar could otherwise return between the two signatures, and have the first signer dropped.
        """
        own = self._own
        watch = self._own.watch(failed)
        if own.latest.is_wary and watch.shunned_until is None:
            watch.shunned_until = own.now + own.timing.patience

    def complete_changes(self, partner: Address, note: Note) -> None:
        """Add the partner's signatures to the changes that this member has signed."""
        own = self._own
        signatures = {change.term.hash: change.signatures.get(partner, b"") for change in note.changes}
        for half in own.record.changes:
            term = half.term
            signature = Signature(signatures.get(term.hash, b""))
            is_missing = partner in term.members and partner not in half.signatures
            if is_missing and signer(term.hash, signature) == partner:
                whole = Change(term, half.signatures | {partner: signature})
                own.store(changes=tuple(whole if c is half else c for c in own.record.changes))
                self.send_changes()

    def send_changes(self) -> None:
        """Send the change that the newest block lacks."""
        own = self._own
        due = (change for change in own.record.changes if change.term.previous == own.latest.term.hash)
        own.actions += (change for change in due if len(change.signatures) == 2)


def offers(note: Note) -> list[Term]:
    """Return the successors of its term that the sender has signed."""
    return [change.term for change in note.changes if change.term.previous == note.term]
