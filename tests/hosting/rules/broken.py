"""Members that each lack one rule. The simulation must find out."""

from noria.hosting.host.events import Serve
from noria.hosting.host.rules import Member, _Job


class SignsAfterChange(Member):
    _is_frozen = False


class EntersRivals(Member):
    before = None

    def _may_enter(self, term):
        return term.number >= self.record.term.number and term != self.record.term

    def _enter(self, term):
        if self.before and term.number == self.record.term.number:
            self.record = self.before
        self.before = self.record
        super()._enter(term)


class JoinsUnconfirmed(Member):
    def _is_member(self, host):
        return super()._is_member(host) or (host == self._me and host in self._members)


class ForgetsStamps(Member):
    def _check(self, base, proposal, write):
        super()._check(base, proposal, write)
        if write.request and not self._job and self._wrong == proposal.head.hash:
            self._run(_Job(self.record.term, base, write, proposal))


class ReadsWithoutPromises(Member):
    def _serve_reads(self):
        for host in self._others if self._reads else ():
            self._watch(host).promised = self._now + 1
        super()._serve_reads()


class ReadsWithoutWaiting(Member):
    def _serve_reads(self):
        if all(self._watch(host).promised > self._now for host in self._others if self._reads):
            self._actions += [Serve(ticket, self.record.confirmed, False) for ticket in self._reads]
            self._reads.clear()
        super()._serve_reads()
