"""Fair turns: the account with the least worker time runs next, and among its jobs the one with the least.

A unit counts with an estimate from its start, or one account would take all cores of a new machine. Its end
corrects the estimate, also if the unit fails or is cancelled. No estimate suits the native calls of one
machine, which take from a second to days. They are *metered* instead: they count while they run.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final
from weakref import WeakKeyDictionary

from noria.market.miner.assignment import Assignment
from noria.market.miner.units import OrderedUnit

FIRST_SECONDS: Final = 1.0
"""The estimate for a job's units before one has finished."""
HORIZON_SECONDS: Final = 4 * 3_600.0
"""The order of metered calls assumes that an account keeps its cores for this long.

Accounts thus get equal cores at once, and an account that has had less catches up over some hours.
"""
HEAD_START_SECONDS: Final = 60.0
"""Where calls are metered, an idle account saves up this much, so that a few short steps keep their turn."""
LEAD_SECONDS_MAX: Final = 86_400.0
"""An account owes the others at most this much of the whole machine's time, so it is displaced no longer."""
ACCOUNTS_MAX: Final = 4_096
"""Above this number of accounts, the miner forgets the one that has been idle longest."""


@dataclass(slots=True, eq=False)
class _AccountUsage:
    """The worker time that a requester's account has used, and the cores that it has now."""

    spent_seconds: float = 0.0
    job_seconds: float = 0.0
    """The worker time of the job that had the account's latest turn."""
    cores: int = 0
    metered_cores: int = 0
    has_gone_first: bool = False
    """Whether its latest call has skipped the queue. A further job then gains nothing."""


@dataclass(frozen=True, slots=True)
class _UnitUsage:
    """The estimate with which a started unit was charged, so that its end can correct it."""

    account: _AccountUsage
    cores: int
    priced_cores: int
    seconds: float | None
    """None for a metered call."""


@dataclass(slots=True, eq=False)
class _JobUsage:
    """The worker time and the cores of one job. `unit_seconds` is the estimate for its next unit."""

    spent_seconds: float
    unit_seconds: float = FIRST_SECONDS
    cores: int = 0
    metered_cores: int = 0
    has_begun: bool = False
    arrived_at: float = math.inf
    """Since when its next call is in the queue."""
    charges: dict[OrderedUnit, _UnitUsage] = field(default_factory=dict)


class FairShare:
    """The fair-queuing ledger of worker time, for accounts and for the jobs within each account.

    The *virtual time* is the worker time of the account that had the latest turn. A new or idle account
    starts from there, so it cannot save up turns. `clock` is monotonic, in seconds.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic, *, meters_calls: bool = False) -> None:
        self._head_start_seconds = HEAD_START_SECONDS if meters_calls else 0.0
        self._clock = clock
        self._accounts: dict[bytes, _AccountUsage] = {}
        self._jobs: WeakKeyDictionary[Assignment, _JobUsage] = WeakKeyDictionary()
        self._virtual_seconds = 0.0
        self._metered_at = clock()
        self._metered = set[_AccountUsage | _JobUsage]()
        self._held: list[tuple[_AccountUsage, int]] = []
        self._waiting: list[tuple[_AccountUsage, _JobUsage]] = []

    @property
    def _least_seconds(self) -> float:
        """The worker time with which a new or idle account starts."""
        return self._virtual_seconds - self._head_start_seconds

    def rank(self, assignment: Assignment) -> tuple[float, ...]:
        """Return a key by which the assignment with the next turn sorts first."""
        account = self._account(assignment)
        job = self._job(assignment)
        return not assignment.is_owners, account.spent_seconds, job.spent_seconds, assignment.record.id

    def call_rank(self, assignment: Assignment, cores: int) -> tuple[float, ...]:
        """Return such a key for a job whose account's next metered call weighs as much as `cores`.

        A call that does not go first counts with its own weight too. Otherwise, a series of large calls would
        keep the machine nearly empty.
        """
        account = self._account(assignment)
        job = self._job(assignment)
        job.arrived_at = min(job.arrived_at, self._clock()) if assignment.queued else math.inf
        if self._goes_first(account, job):
            return 0, job.arrived_at
        account_seconds = max(self._least_seconds, account.spent_seconds)
        return 1, account_seconds + HORIZON_SECONDS * (account.metered_cores + cores)

    def backdate(self, unit: OrderedUnit) -> None:
        """Let a call that returns to the queue count as having waited since its order."""
        job = self._job(unit.assignment)
        job.arrived_at = min(job.arrived_at, unit.ordered_seconds)

    def job_rank(self, assignment: Assignment, cores: int) -> tuple[float, ...]:
        """Return such a key for the jobs of one account. Those that have had no turn come first."""
        job = self._job(assignment)
        seconds = max(self._account(assignment).job_seconds, job.spent_seconds)
        seconds += HORIZON_SECONDS * (job.metered_cores + cores)
        return seconds if job.has_begun else -math.inf, assignment.record.id

    def goes_first(self, assignment: Assignment) -> bool:
        """Return whether a job's next call skips the queue."""
        return self._goes_first(self._account(assignment), self._job(assignment))

    def _goes_first(self, account: _AccountUsage, job: _JobUsage) -> bool:
        """Return whether a call skips the queue, so that it waits only for the running ones."""
        was_idle = not account.cores and account.spent_seconds < self._virtual_seconds
        return was_idle or not (job.has_begun or account.has_gone_first)

    def set_waiting(self, assignments: Iterable[Assignment], workers: int) -> None:
        """Name the jobs that would use more of a machine with metered calls. Only they save up turns."""
        self._meter()
        most = max((each.spent_seconds for each in self._accounts.values()), default=0.0)
        # Worker time counts against an account only while another one waits.
        least = min((account.spent_seconds for account, _ in self._waiting), default=most)
        self._virtual_seconds = max(self._virtual_seconds, least)
        for account in self._accounts.values():
            lead_seconds = account.spent_seconds - self._virtual_seconds
            account.spent_seconds -= max(0.0, lead_seconds - workers * LEAD_SECONDS_MAX)
        for account in {account for account, _ in self._waiting}:
            least = min(job.spent_seconds for owner, job in self._waiting if owner is account)
            account.job_seconds = max(account.job_seconds, least)
        self._waiting = [(self._account(each), self._job(each)) for each in assignments]
        for account, job in self._waiting:
            account.spent_seconds = max(self._least_seconds, account.spent_seconds)
            job.spent_seconds = max(account.job_seconds, job.spent_seconds)

    def set_held(self, cores: Mapping[Assignment, int]) -> None:
        """Charge for these idle cores from now on, because other calls wait for them."""
        self._meter()
        self._held = [(self._account(each), count) for each, count in cores.items()]

    def _meter(self) -> None:
        seconds = self._clock() - self._metered_at
        self._metered_at += seconds
        for payer in self._metered:
            payer.spent_seconds += payer.metered_cores * seconds
        for account, cores in self._held:
            account.spent_seconds += cores * seconds

    def begin_metered(self, unit: OrderedUnit, weight: int) -> None:
        """Start to count a call's time, as that of `weight` cores."""
        self._meter()
        account = self._account(unit.assignment)
        job = self._job(unit.assignment)
        job.charges[unit] = _UnitUsage(account, unit.cores, weight, None)
        if not weight:  # A driver must not use up the early turn of its owner's first call.
            return
        account.has_gone_first = self._goes_first(account, job)
        job.arrived_at = math.inf
        job.has_begun = True
        for payer in (account, job):
            payer.cores += unit.cores
            payer.metered_cores += weight
            self._metered.add(payer)

    def account_cores(self, assignment: Assignment) -> int:
        """Return the cores of the started units in all jobs of an assignment's requester."""
        return self._account(assignment).cores

    def job_cores(self, assignment: Assignment) -> int:
        """Return the cores of an assignment's started units."""
        return self._job(assignment).cores

    def begin(self, unit: OrderedUnit, *, is_in_turn: bool) -> None:
        """Charge the estimate for a unit that starts.

        A unit that starts out of turn does not advance the virtual time, so the waiting accounts keep their
        lead.
        """
        account = self._account(unit.assignment)
        job = self._job(unit.assignment)
        seconds = job.unit_seconds
        # A unit of this job that has already run for longer shows that the estimate is too low.
        if (oldest := next(iter(job.charges), None)) is not None:
            seconds = max(seconds, self._clock() - oldest.begun_seconds)
        job.charges[unit] = _UnitUsage(account, unit.cores, unit.priced_cores, seconds)
        # Neither an idle account nor an idle job accumulates a claim to worker time.
        begun_seconds = max(self._virtual_seconds, account.spent_seconds)
        if is_in_turn:
            self._virtual_seconds = begun_seconds
        account.job_seconds = max(account.job_seconds, job.spent_seconds)
        account.spent_seconds = begun_seconds + unit.priced_cores * seconds
        job.spent_seconds = account.job_seconds + unit.priced_cores * seconds
        account.cores += unit.cores
        job.cores += unit.cores

    def end(self, unit: OrderedUnit, seconds: float) -> None:
        """Replace a unit's estimate with the time for which it has run."""
        job = self._job(unit.assignment)
        charge = job.charges.pop(unit)
        job.unit_seconds = seconds or job.unit_seconds
        for payer in (charge.account, job):
            payer.cores -= charge.cores
            if charge.seconds is not None:
                payer.spent_seconds += charge.priced_cores * (seconds - charge.seconds)
                continue
            self._meter()
            payer.metered_cores -= charge.priced_cores
            if not payer.metered_cores:
                self._metered.discard(payer)

    def restart(self) -> None:
        """Count all started units from now, because they have had no cores."""
        for job in self._jobs.values():
            for unit in job.charges:
                unit.begun_seconds = self._clock()

    def _account(self, assignment: Assignment) -> _AccountUsage:
        principal = assignment.principal
        if principal not in self._accounts:
            if len(self._accounts) >= ACCOUNTS_MAX:
                idle = {key: each.spent_seconds for key, each in self._accounts.items() if not each.cores}
                del self._accounts[min(idle, key=idle.__getitem__)]
            self._accounts[principal] = _AccountUsage(self._least_seconds)
        return self._accounts[principal]

    def _job(self, assignment: Assignment) -> _JobUsage:
        if (job := self._jobs.get(assignment)) is None:
            job = self._jobs[assignment] = _JobUsage(self._account(assignment).job_seconds)
        return job
