"""Members that each lack one rule. The simulation must find out."""

from msgspec.structs import replace

from noria.hosting.host.events import Abort, Serve
from noria.hosting.host.reads import PendingReads
from noria.hosting.host.rules import Member, _OpenRun
from noria.hosting.host.standing import MemberState
from noria.hosting.host.terms import TermChanges
from noria.hosting.host.third_seat import ThirdSeat


def refit(member, *parts):
    """Give parts of a member these subclasses."""
    bases = {
        MemberState: member._own,
        TermChanges: member._terms,
        ThirdSeat: member._seat,
        PendingReads: member._reads,
    }
    for base, part in bases.items():
        for kind in parts:
            if issubclass(kind, base):
                part.__class__ = kind


class Variant(Member):
    parts = ()

    def __init__(self, *arguments):
        super().__init__(*arguments)
        refit(self, *self.parts)


def variant(part):
    """Turn a subclass of one part into a member that has it."""
    return type(part.__name__, (Variant,), {"parts": (part,)})


# ---------------------------------------------------------------- terms


class Unfrozen(MemberState):
    is_frozen = False


SignsAfterChange = variant(Unfrozen)


@variant
class EntersRivals(TermChanges):
    before = None

    def _may_enter(self, term):
        own = self._own
        return term.number >= own.record.term.number and own.record.term != term == own.latest.term

    def _enter(self, term):
        if self.before and term.number == self._own.record.term.number:
            self._own.record = self.before
        self.before = self._own.record
        super()._enter(term)


@variant
class EntersUnaccepted(TermChanges):
    def _is_unrivalled(self, term, witness):
        dropped = next((host for host in self._own.members if host not in term.members), None)
        return super()._is_unrivalled(term, dropped)


@variant
class AcceptsAfterSigning(TermChanges):
    def _is_unrivalled(self, term, witness):
        return self._own.me not in term.members or super()._is_unrivalled(term, witness)


@variant
class StaysInLostTerm(TermChanges):
    def _has_lost_to(self, final):
        return False


@variant
class ForgivesAtOnce(TermChanges):
    def _shun(self, failed):
        pass


@variant
class JoinsUnconfirmed(MemberState):
    def is_member(self, host):
        return super().is_member(host) or (host == self.me and host in self.members)


# ---------------------------------------------------------------- the third seat


@variant
class DismissesReadyHosts(ThirdSeat):
    def _is_welcome(self, host):
        return self._own.me == self._own.leader and super()._is_welcome(host)


@variant
class CountsFromTheChange(ThirdSeat):
    def consider_draw(self):
        own, since = self._own, self._vacant_since
        super().consider_draw()
        if self.candidate and not own.confirmed_in_term:
            self._vacant_since = since
            if self._asked == own.latest.draws and own.now - since >= own.timing.vacancy:
                own.store(draws=own.latest.draws + 1)


@variant
class ForgetsTheWait(ThirdSeat):
    def judge_pause(self):
        pause, barred = self._pause, self._barred
        super().judge_pause()
        if pause and self._own.now - pause.since > self._own.timing.vacancy:
            self._barred = barred


@variant
class BlamesRushedHosts(ThirdSeat):
    def note_listing(self, host):
        super().note_listing(host)
        self._rushed = None


class KeepsSecretListing(Member):
    def _is_overtaken(self, theirs):
        return super()._is_overtaken(theirs) and theirs.has(self._own.me)


class CopiesAnyState(Member):
    def _join(self, note):
        self._offered = None
        for host in self.record.term.members:
            self._own.watch(host).is_known = True
        super()._join(note)


# ---------------------------------------------------------------- writes


class RunsDecoys(Member):
    def _is_decoy(self, proposal):
        return False


class NeverAborts(Member):
    def handle(self, event, now):
        return [action for action in super().handle(event, now) if action != Abort()]


class TrustsItsClock(Member):
    def _receive(self, sender, note):
        super()._receive(sender, replace(note, time=int(self._time)))


class ForgetsStamps(Member):
    def _check(self, base, proposal, write):
        super()._check(base, proposal, write)
        if write.request and not self._job and self._wrong == proposal.head.hash:
            self._run(_OpenRun(self.record.term, base, write, proposal))


# ---------------------------------------------------------------- reads


class ForgetsItsDisk(Member):
    @property
    def held(self):
        self._own.on_disk = [self.record]
        return super().held


@variant
class ReadsWithoutPromises(PendingReads):
    def serve(self, *, has_suspects):
        for host in self._own.others if self._waiting else ():
            self._own.watch(host).promised = self._own.now + 1
        super().serve(has_suspects=has_suspects)


@variant
class ReadsWithoutWaiting(PendingReads):
    def serve(self, *, has_suspects):
        own = self._own
        if all(own.watch(host).promised > own.now for host in own.others if self._waiting):
            own.actions += [Serve(ticket, own.record.confirmed, False) for ticket in self._waiting]
            self._waiting.clear()
        super().serve(has_suspects=has_suspects)
