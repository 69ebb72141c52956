"""Decides when to submit and cancel batch jobs. Agents end their own jobs when they are idle."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from fractions import Fraction
from pathlib import Path
from typing import Final

import structlog

from noria.cluster.jobqueue.causes import cause_of_loss
from noria.cluster.jobqueue.commands import BatchFailure
from noria.cluster.jobqueue.jobs import PAUSE_SECONDS, BatchJobTracker
from noria.cluster.jobqueue.profiles import JAILLESS_MAX, InvalidProfile, Profile
from noria.cluster.jobqueue.queue import BatchQueue
from noria.cluster.jobqueue.systems import SYSTEMS
from noria.cluster.messages import SANDBOX, Offer
from noria.cluster.miner.losses import Cause
from noria.cluster.miner.service import Fleet
from noria.cluster.miner.snapshot import FleetStatus, WaitingWork
from noria.cluster.miner.work import ResourceNeed
from noria.cluster.tickets import TicketStore
from noria.primitives.errors import OperationError
from noria.primitives.times import format_time

PENDING_MAX: Final = 2
"""The most jobs of one profile that wait or start at once. Further ones follow as their agents join."""
TICK_SECONDS: Final = 1.0
RETRY_SECONDS: Final = 60.0
ANSWER_SECONDS: Final = 25
"""The wait for a command. One that hangs although its scheduler is back must leave time within the minute."""

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class _ObservedAgent:
    """A job's agent: its offer, the time that it had when it joined, and when it was last connected."""

    offer: Offer
    seconds: float
    at: float

    def fits(self, need: ResourceNeed) -> bool:
        return need.fits(self.offer) and need.seconds <= self.seconds


class _ProfileScaler:
    """Decides how many batch jobs one profile should have, and submits or cancels them.

    The fleet's waiting work is what the connected agents cannot take, so running jobs do not count. At each
    step, `plan_jobs` converts that work into `wanted_jobs`. `scale` then submits a job if fewer than that are
    pending, and cancels the queued ones once nothing has been wanted for a while.
    """

    def __init__(self, jobs: BatchJobTracker, now: float) -> None:
        self.jobs = jobs
        self.profile = jobs.profile
        self.wanted_jobs = Fraction()
        """How many further jobs the waiting work would fill. It is a fraction, because different needs share
        a job."""
        self.has_work = False
        """Whether some waiting work fits this profile, even if no further job is allowed."""
        self._seen = dict[str, _ObservedAgent]()
        self._last_wanted = now
        self._last_without_work = now

    def update(self, snapshot: FleetStatus, now: float) -> None:
        """Update the jobs, and remember what their agents have really offered."""
        self.jobs.update(snapshot)
        joined = {job.ticket: job.joined for job in self.jobs.live if job.joined is not None}
        self._seen = {ticket: seen for ticket, seen in self._seen.items() if now - seen.at < PAUSE_SECONDS}
        for agent in snapshot.agents:
            if agent.ticket in joined:
                left = math.inf if agent.seconds_left is None else agent.seconds_left
                self._seen[agent.ticket] = _ObservedAgent(agent.offer, left + now - joined[agent.ticket], now)

    def fits(self, need: ResourceNeed) -> bool:
        """Return whether a new job of this profile could run some work."""
        if need.kind != SANDBOX and not self.profile.native:
            return False
        if not need.is_covered_by(self.profile.connect):
            return False
        # Real agents may lack what the profile promises, such as a jail or the time. More jobs would not help
        # then. One agent with this kind of work shows what the others will have, but one without it may have
        # met a faulty node.
        agents = self._seen.values()
        is_telling = len(agents) >= JAILLESS_MAX or any(need.kind in seen.offer.kinds for seen in agents)
        if is_telling and not any(seen.fits(need) for seen in agents):
            return False
        memory_bytes = need.memory_bytes + need.model_bytes
        return self.profile.fits(need.cores, memory_bytes, need.seconds, need.gpus, need.gpu_memory_bytes)

    def plan_jobs(self, need: ResourceNeed, count: Fraction) -> Fraction:
        """Plan jobs for `count` units, and return the units that are left over."""
        profile = self.profile
        shares = (
            (profile.cores, need.cores),
            (profile.memory_bytes - need.model_bytes, need.memory_bytes),
            (profile.gpus, need.gpus),
        )
        # The scarcest resource decides how many such units one job runs at once. They share a model's
        # weights.
        per_job = min(whole // part for whole, part in shares if part)
        # The profile can supply its pending jobs and those that it may still submit. Earlier needs of this
        # step have claimed `wanted_jobs` of them.
        taken = min(count / per_job, len(self.jobs.pending) + self._jobs_allowed() - self.wanted_jobs)
        self.wanted_jobs += taken
        self.has_work |= count > 0
        # A table that cannot submit keeps trying, but must not keep the work from the next.
        return count if self.jobs.unconfirmed else count - taken * per_job

    def scale(self, now: float) -> None:
        """Submit one job if too few are pending, or cancel the queued ones if none has been wanted lately."""
        pending = self.jobs.pending
        # Work also waits while there is no room, so the replacement of a job comes at once.
        if not self.has_work:
            self._last_without_work = now
        if self.wanted_jobs:
            self._last_wanted = now
            # A short burst of work may be over before a new job could start.
            has_waited = now - self._last_without_work >= self.profile.wait_seconds
            confirmed = [job for job in pending if job.id is not None]
            # An unconfirmed job may not exist, so it is submitted again. It has its place under ``jobs_max``
            # already.
            is_short = len(confirmed) < min(math.ceil(self.wanted_jobs), PENDING_MAX)
            if (
                has_waited
                and is_short
                and (self.jobs.unconfirmed or self._jobs_allowed())
                and self.jobs.may_submit()
            ):
                # The status shows the refusal.
                with suppress(BatchFailure):
                    self.jobs.submit()
            return
        if now - self._last_wanted >= self.profile.poll_seconds:
            self._last_wanted = now
            self.jobs.cancel([job for job in pending if job.state != "running"])

    def lines(self) -> list[str]:
        """Return the profile's status for the operator."""
        jobs = self.jobs
        lines = [
            f"{jobs.count} of at most {self.profile.jobs_max} jobs",
            jobs.blocking_reason(),
            jobs.refusal,
            jobs.problem,
        ]
        for job in jobs.live:
            submitted = format_time(job.submitted)
            lines.append(f"{job.label}: {job.condition}; submitted {submitted}; ticket {job.ticket}")
        lines += [f"job {job}: not needed, and has yet to leave the queue" for job in jobs.surplus]
        return [f"{self.profile.name}: {line}" for line in lines if line]

    def _jobs_allowed(self) -> int:
        """Return how many new jobs the profile's limits and pauses allow now."""
        return 0 if self.jobs.blocking_reason() else max(0, self.profile.jobs_max - self.jobs.count)


class Scaler:
    """Keeps as many batch jobs as the waiting work of `fleet` needs.

    `folder` holds the records of jobs, so a new scaler goes on with those of the last one. `keys` are the
    miner's secret paths. Unusable records raise `InvalidProfile`.

    Attributes
    ----------
    status
        Lines for the operator. Any thread may read them.
    """

    def __init__(
        self,
        profiles: Sequence[Profile],
        fleet: Fleet,
        tickets: TicketStore,
        folder: Path,
        keys: Sequence[Path] = (),
        *,
        queue: BatchQueue | None = None,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self.status = list[str]()
        self._fleet = fleet
        self._tickets = tickets
        self._folder = folder
        self._queue = queue or BatchQueue(ANSWER_SECONDS)
        self._clock = clock
        self._scalers = [
            _ProfileScaler(BatchJobTracker(profile, folder, tickets, self._queue, keys, clock), clock())
            for profile in profiles
        ]
        self._removed = list[_ProfileScaler]()

    def run(self, stop: threading.Event) -> None:
        """Scale until `stop` is set. The jobs stay, because their agents wait for a miner that restarts."""
        with closing(self._queue):
            self.end_removed_profiles()
            while not stop.is_set():
                try:
                    self.step()
                except Exception:
                    _log.exception("batch_scaling_failed")
                    self.status = ["scaling has failed: see the node's log"]
                    stop.wait(RETRY_SECONDS)
                stop.wait(TICK_SECONDS)

    def profile_of(self, ticket: str) -> str | None:
        """Return the name of the profile whose job has a ticket. Any thread may ask."""
        return next((scaler.profile.name for scaler in self._scalers if scaler.jobs.find(ticket)), None)

    def cause_of(self, ticket: str) -> Cause | None:
        """Return why the agent with a ticket has gone, or None if no job has it. Any thread may ask."""
        jobs = filter(None, (scaler.jobs.find(ticket) for scaler in self._scalers))
        return next((cause_of_loss(job, self._clock()) for job in jobs), None)

    def end_removed_profiles(self) -> None:
        """Let the following steps end the jobs of profiles that no longer exist."""
        current = {scaler.jobs.record for scaler in (*self._scalers, *self._removed)}
        for system in SYSTEMS:
            for record in sorted(set(self._folder.glob(f"*.{system}.json")) - current):
                # No job has these settings, so all are cancelled like those of a changed profile.
                name = record.name.removesuffix(f".{system}.json")
                empty = Profile(
                    name=name, system=system, cores=0, memory_bytes=0, seconds=0, jobs_max=0, folder=Path("/")
                )
                try:
                    jobs = BatchJobTracker(empty, self._folder, self._tickets, self._queue, (), self._clock)
                except InvalidProfile as error:
                    _log.warning("batch_jobs_not_cancelled", record=str(record), reason=str(error))
                else:
                    self._removed.append(_ProfileScaler(jobs, self._clock()))

    def step(self) -> None:
        """Submit at most one job for each profile. It blocks while a batch system answers."""
        self._for_each(lambda scaler: scaler.update(self._fleet.snapshot(), self._clock()))
        self._plan(self._fleet.snapshot().waiting)
        self._for_each(lambda scaler: scaler.scale(self._clock()))
        shown = [*self._scalers, *(scaler for scaler in self._removed if scaler.jobs.count)]
        self.status = [line for scaler in shown for line in scaler.lines()]

    def _for_each(self, act: Callable[[_ProfileScaler], None]) -> None:
        for scaler in (*self._removed, *self._scalers):
            try:
                act(scaler)
            except (OperationError, OSError) as error:
                scaler.jobs.complain(str(error))

    def _plan(self, waiting: Sequence[WaitingWork]) -> None:
        """Offer the waiting work to the profiles in their order, and fail what none can supply."""
        for scaler in self._scalers:
            scaler.wanted_jobs = Fraction()
            scaler.has_work = False
        hopeless = set[ResourceNeed]()
        for each in waiting:
            fitting = [scaler for scaler in self._scalers if scaler.fits(each.need)]
            # Only work that fits no other profile starts jobs with GPUs.
            fitting = [scaler for scaler in fitting if not scaler.profile.gpus] or fitting
            left = Fraction(each.count)
            for scaler in fitting:
                left = scaler.plan_jobs(each.need, left)
            # A pause or a scheduler's trouble passes, so the work waits until its own deadline.
            if all(scaler.jobs.is_exhausted() for scaler in fitting):
                hopeless.add(each.need)
        if hopeless:
            # Requesters read this, so it leaves out the site's logs and paths.
            self._fleet.refuse_waiting(
                "the miner's batch system cannot supply a fitting machine now", hopeless
            )
