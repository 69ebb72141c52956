"""How well a lab is shared, judged by its jails, its miners' queues and the outcomes of its calls."""

import asyncio
import math
from collections import Counter
from collections.abc import Iterable

from noria.market.requester.errors import BudgetSpent, NotFunded
from tests.native.fake_miners import now
from tests.simulation.sharing.lab import HOUR, SharedLab
from tests.simulation.sharing.machines import Workstation
from tests.simulation.sharing.users import UserCall


class Shares:
    """Each user's core hours while she and others had calls waiting, and her equal share of their sum."""

    def __init__(self) -> None:
        self.received = Counter()
        self.deserved = Counter()

    def add(self, rivals: set[str], hours: Counter) -> None:
        if len(rivals) > 1:
            for user in rivals:
                self.received[user] += hours[user]
                self.deserved[user] += sum(hours[each] for each in rivals) / len(rivals)

    @property
    def ratios(self) -> dict[str, float]:
        """Each user's core hours as a multiple of her equal share."""
        return {user: self.received[user] / due for user, due in sorted(self.deserved.items()) if due}

    @property
    def spread(self) -> float:
        """How far the smallest ratio is below the largest, as a part of that."""
        ratios = self.ratios.values()
        return 1 - min(ratios, default=1) / max(ratios, default=1)


class Figures:
    """Samples a lab. The default interval is a prime, so that it keeps step with no timer.

    A call *waits* from its submission to its outcome, except while a machine that is up runs it. It *fits* a
    machine that has its command, and enough cores and memory when empty. Where the call is queued, and which
    machines its job has hired, makes no difference. A single waiting call therefore counts against all idle
    cores of all machines that it fits.

    Attributes
    ----------
    wanted, working
        The core hours of the awake machines that a waiting call fits, and the part that ran calls. A machine
        that fails every call is in neither, because it can do no work.
    reserved, too_few
        Two idle parts of `wanted`: a larger call was queued at that machine; or none was, but the free cores
        were too few for each waiting call. In the remaining idle part, a call could have started.
    failing
        The core hours that the failing machines would add to `wanted`.
    announced
        For each call of several cores, the earliest time that a miner has ever given as its latest start.
    shares, blind_shares
        How the users with single-core calls waiting have shared the machines. The first counts a user only
        at the machines that such a call fits, and the second at all. A machine counts for nobody while its
        owner has calls waiting, or running there.
    """

    def __init__(self, lab: SharedLab, interval_seconds: float = 293) -> None:
        self.wanted = self.working = self.reserved = self.too_few = self.failing = 0.0
        self.announced: dict[UserCall, float] = {}
        self.shares = Shares()
        self.blind_shares = Shares()
        self._lab = lab
        self._hours = interval_seconds / HOUR
        lab.spawn(self._watch())

    async def _watch(self) -> None:
        while True:
            await asyncio.sleep(self._hours * HOUR)
            jobs = [job for job in self._lab.jobs if not (job.runner and job.runner.is_closed_on_chain)]
            waiting = [call for job in jobs for call in job.calls if call.is_waiting]
            kinds = {_kind_of(call): call for call in waiting}.values()
            for machine in self._lab.machines.values():
                fitting = [call for call in kinds if machine.fits(call.header)]
                if machine.is_up.is_set() and any(call.header.cores > 1 for call in fitting):
                    self._note_announcements(machine)
                if machine.is_awake and fitting:
                    self._sample_cores(machine, fitting)
                if machine.is_up.is_set() and not machine.fails:
                    self._sample_users(self.shares, machine, fitting)
                    self._sample_users(self.blind_shares, machine, kinds)

    def _note_announcements(self, machine: Workstation) -> None:
        for call, seconds in machine.latest_starts():
            if call.header.cores > 1 and not call.runs:
                self.announced[call] = min(now() + seconds, self.announced.get(call, math.inf))

    def _sample_cores(self, machine: Workstation, fitting: list[UserCall]) -> None:
        if machine.fails:
            self.failing += machine.cores * self._hours
            return
        free = machine.free_cores
        self.wanted += machine.cores * self._hours
        self.working += (machine.cores - free) * self._hours
        if free and any(header.cores > free for header in machine.queued):
            self.reserved += free * self._hours
        elif all(call.header.cores > free for call in fitting):
            self.too_few += free * self._hours

    def _sample_users(self, shares: Shares, machine: Workstation, waiting: Iterable[UserCall]) -> None:
        rivals = {call.user for call in waiting if call.header.cores == 1}
        hours = Counter()
        for run in machine.running:
            hours[run.call.user] += run.call.header.cores * self._hours
        if machine.owner not in rivals | hours.keys():
            shares.add(rivals, hours)

    @property
    def use(self) -> float:
        """The part of the awake cores that work while a call that fits is waiting."""
        return self.working / self.wanted if self.wanted else 1

    @property
    def late(self) -> list[UserCall]:
        """The calls that had not started by their announced time."""
        starts = {call: call.runs[0].started_at if call.runs else now() for call in self.announced}
        return [call for call, start in starts.items() if start > self.announced[call]]

    @property
    def lost_hours(self) -> float:
        """The core hours of the runs that were stopped, or whose call got its result from another run."""
        lost = 0.0
        for call in self._lab.calls.values():
            seconds = sum(run.worked_seconds for run in call.runs if call.miner or run.cancelled())
            lost += call.header.cores * (seconds - (call.seconds if call.miner else 0))
        return lost / HOUR

    def lines(self) -> list[str]:
        calls = self._lab.calls.values()
        done = [call for call in calls if call.miner]
        large = [call for call in calls if call.header.cores > 1]
        errors = [call.error for call in calls if call.error]
        unpaid = sum(isinstance(error, BudgetSpent | NotFunded) for error in errors)
        wanted = self.wanted or 1
        unused = self.wanted - self.working - self.reserved - self.too_few
        misled = sum(run.machine.fails for call in calls for run in call.runs)
        examples = {type(error): error for error in errors}
        kinds = Counter(map(type, errors))
        return [
            f"Calls: {len(calls):,} in {len(self._lab.jobs)} jobs, {len(done):,} done, {len(errors)} failed",
            *(f"  {count} times {examples[kind]!r:.300}" for kind, count in kinds.items()),
            f"Money: {unpaid} failed calls, {len(self._lab.ledger.refusals)} reverted transactions",
            f"Awake cores while a fitting call waits: {self.use:.1%} work, of {self.wanted:,.0f} core hours",
            f"  Idle: {self.reserved / wanted:.1%} reserved, {self.too_few / wanted:.1%} too few for a call "
            f"that waits elsewhere, {unused / wanted:.1%} although a call could start",
            f"  Failing machines: {misled:,} attempts; {self.working / (wanted + self.failing):.1%} work "
            "if their cores count as idle",
            f"Core hours: {sum(call.header.cores * call.seconds for call in done) / HOUR:,.0f} delivered, "
            f"{self.lost_hours:,.0f} lost to interruptions",
            f"Users with work waiting: the smallest share is {self.shares.spread:.1%} below the largest, "
            f"or {self.blind_shares.spread:.1%} without regard to software",
            *(
                f"  {user}: {self.shares.received[user]:,.0f} core hours, {share:.2f} of an equal share"
                for user, share in self.shares.ratios.items()
            ),
            f"Calls for a whole machine: {len(large)}, of which {len(self.announced)} had a start announced; "
            f"{len(self.late)} were late",
            *(f"  {_describe_large(call, self.announced.get(call))}" for call in large),
        ]


def _kind_of(call: UserCall) -> tuple:
    return call.user, call.header.cores, call.header.memory_bytes, call.header.command[0]


def delay_seconds(call: UserCall) -> float:
    """Return how long after the end of the calls that its machine ran at its submission a call started."""
    first = call.runs[0]
    ends = [run.ended_at or now() for run in first.machine.runs if run.started_at <= call.submitted_at]
    return max(0, first.started_at - max([call.submitted_at, *ends]))


def overtakers(call: UserCall) -> list[UserCall]:
    """Return the calls that its machine started between a call's submission and its start."""
    first = call.runs[0]
    return [run.call for run in first.machine.runs if call.submitted_at < run.started_at < first.started_at]


def _describe_large(call: UserCall, announced: float | None) -> str:
    title = f"{call.user} at hour {call.submitted_at / HOUR:.0f}"
    if announced is not None:
        title += f", promised within {(announced - call.submitted_at) / HOUR:.1f} h"
    if not call.runs:
        return f"{title}: {'failed' if call.error else 'still waits'}"
    first = call.runs[0]
    return (
        f"{title}: waited {(first.started_at - call.submitted_at) / HOUR:.1f} h for {first.machine.name}, "
        f"{delay_seconds(call):,.0f} s beyond the calls that ran there; {len(overtakers(call))} overtook it"
    )
