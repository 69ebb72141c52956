"""Decide in secret which signed results a second miner checks, and which miner does (protocol 5.3)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from secrets import SystemRandom
from typing import Final

from noria.market.requester.units import AssignmentLink, Replica, UnitCounts, UnitState, receipt_key
from noria.work.units.receipts import Status

PROBATION_UNITS: Final = 10
"""All of a miner's results are audited until this many are confirmed or pending."""
PENDING_MAX: Final = 10
"""A miner with this many unfinished audits gets no new units. Lies are faster than their audits."""


def audit_probability(share: float, confirmed: int) -> float:
    """Return the probability of an audit for a miner with `confirmed` successful audits in this job."""
    return 1.0 if confirmed < PROBATION_UNITS else max(share, 1 / confirmed)


@dataclass(slots=True)
class _Audit:
    audited: Replica
    auditor: int | None = None
    drawn_at: float = 0.0


class Audits:
    """The audits of one job. `share` is their lowest probability."""

    def __init__(self, share: float, counts: UnitCounts) -> None:
        self._share = share
        self._counts = counts
        self._random = SystemRandom()
        self._confirmed: Counter[int] = Counter()
        self._pending: dict[UnitState, _Audit] = {}

    def wants(self, replica: Replica, *, is_contradicted: bool) -> bool:
        """Return whether a unit's only claim needs an audit. Nothing is drawn before it is signed."""
        assert replica.signed is not None
        state = replica.state
        if state not in self._pending:
            # A false failure would push later units beyond the fuel limit that the court accepts.
            is_certain = is_contradicted or replica.signed.receipt.status is not Status.OK
            # Pending audits count too: if one fails, all of the miner's results run again anyway.
            pending = sum(each.audited.index == replica.index for each in self._pending.values())
            probability = audit_probability(self._share, self._confirmed[replica.index] + pending)
            if not is_certain and self._random.random() >= probability:
                return False
            self._pending[state] = _Audit(replica)
            self._counts.audited += state.unit is not None and not state.unit.is_rerun
        return True

    def narrow(
        self, state: UnitState, candidates: Sequence[AssignmentLink], now: float, patience: float
    ) -> list[AssignmentLink]:
        """Return the candidates that may run a unit: for an audit, only a randomly drawn one.

        The audit waits `patience` seconds for that miner. If it went to the first miner with room, an
        accomplice could attract all audits by being idle.
        """
        if state.unit is not None and state.unit.former:
            # A miner that confirmed the liar's result would only repeat itself.
            others = [each for each in candidates if each.index not in state.unit.former]
            candidates = others if len(others) >= max(1, state.required - len(state.live())) else candidates
        audit = self._pending.get(state)
        if audit is None or not candidates:
            return list(candidates)
        if now - audit.drawn_at > patience or all(each.index != audit.auditor for each in candidates):
            audit.auditor = self.draw(candidates).index
            audit.drawn_at = now
        return [each for each in candidates if each.index == audit.auditor]

    def draw(self, candidates: Sequence[AssignmentLink]) -> AssignmentLink:
        """Return a random candidate."""
        return self._random.choice(candidates)

    def admitted(self, assignments: Sequence[AssignmentLink]) -> list[AssignmentLink]:
        """Return the assignments that may get new units."""
        pending = Counter(audit.audited.index for audit in self._pending.values())
        return [each for each in assignments if pending[each.index] < PENDING_MAX]

    def ended(self, state: UnitState) -> None:
        """Conclude a unit's audit, if it has one."""
        if (audit := self._pending.pop(state, None)) and (signed := audit.audited.signed):
            self._confirmed[audit.audited.index] += receipt_key(signed) == state.accepted
