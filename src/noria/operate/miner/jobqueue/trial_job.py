"""The one batch job of a trial. Like a miner's job, it survives a scheduler that is slow or loses answers."""

from __future__ import annotations

import asyncio
import math
import re
import shutil
import time
from collections.abc import Callable
from typing import Final

from noria.cluster.jobqueue import script
from noria.cluster.jobqueue.commands import ScriptNotWritten
from noria.cluster.jobqueue.dialects import DIALECTS
from noria.cluster.jobqueue.jobs import LAG_SECONDS, BatchJobTracker
from noria.cluster.jobqueue.queue import BatchFailure, BatchQueue, BatchSystemSilent, clusters_of
from noria.cluster.jobqueue.records import BatchJobRecord
from noria.cluster.miner.service import Fleet
from noria.primitives.times import format_duration

OUTAGE_SECONDS: Final = 120
"""How long a trial waits for a first listing of the queue, and for its job to leave the queue."""
TICK_SECONDS: Final = 0.2
_BEYOND_LIMITS: Final = re.compile(
    r"Partition(TimeLimit|NodeLimit|Config)|MaxMemPerLimit|BadConstraints|Invalid(Account|QOS)"
    r"|(Account|QOS)NotAllowed|(Assoc|QOS)Max\w+Per(Job|Node)(Limit)?|QOSMin\w+|DependencyNeverSatisfied"
)
"""Slurm's reasons that concern the job itself, so that no other job's end removes them."""


class TrialJob:
    """The one batch job of a trial, which it submits, follows and cancels. Its agent joins `fleet`.

    Each wait lasts at most `limit_seconds`, and then raises `BatchFailure`. `report` gets each cause of a
    delay once.

    Attributes
    ----------
    job
        The job, from its first submission until it is known to have left the queue.
    """

    def __init__(
        self,
        jobs: BatchJobTracker,
        queue: BatchQueue,
        fleet: Fleet,
        limit_seconds: float,
        report: Callable[[str], None],
    ) -> None:
        self._jobs = jobs
        self._queue = queue
        self._fleet = fleet
        self._limit_seconds = limit_seconds
        self._report = report
        self._reported = set[str]()
        self.job: BatchJobRecord | None = None
        self._cancel_deadline = math.inf
        self._may_appear_until = 0.0
        """Until then, the job of a submission whose answer was lost may yet enter the queue."""

    async def submit(self) -> BatchJobRecord:
        """Return the job once the scheduler has shown that it has it.

        An error may be a refusal or a lost answer. It counts as a refusal if the queue lacks the job, and a
        second attempt ends with the same message. The numbers in it may differ, because sites print times and
        ids.
        """
        await self._await_listing()
        deadline = time.monotonic() + self._limit_seconds
        previous = ""
        while True:
            try:
                # It blocks, so that Ctrl-C cannot lose the job's id.
                self.job = self._jobs.submit()
                return self.job
            except BatchFailure as error:
                self.job = job = self._jobs.unconfirmed
                if job is None or isinstance(error.__cause__, ScriptNotWritten):
                    raise
                if _words(str(error)) == _words(previous) and not isinstance(
                    error.__cause__, BatchSystemSilent
                ):
                    raise
                previous = str(error)
            earlier = self._may_appear_until  # It holds again if the queue shows this attempt's job.
            self._may_appear_until = time.monotonic() + min(LAG_SECONDS, self._limit_seconds)
            self._say(f"looking for {job.label} in the queue, because {previous}")
            while self._jobs.unconfirmed is not None and not self._jobs.may_submit():
                if time.monotonic() > deadline:
                    raise BatchFailure("; ".join(filter(None, (previous, self._jobs.problem))))
                await self._tick()
            if self._jobs.unconfirmed is None:
                self._may_appear_until = earlier
                return job

    async def wait(self, is_done: Callable[[], bool]) -> None:
        """Wait for an event in the submitted job."""
        job = self.job
        assert job is not None
        deadline = time.monotonic() + self._limit_seconds
        while not is_done():
            if job.ended is not None:
                if job.state == "ended":
                    raise BatchFailure(f"{job.label} has {job.condition}")
                raise BatchFailure(f"{job.label} was given up while it was {job.condition}")
            if job.state == "waiting" and _BEYOND_LIMITS.fullmatch(job.reason):
                raise BatchFailure(f"{job.label} cannot start: the scheduler's reason is {job.reason}")
            if time.monotonic() > deadline:
                waited = f"{job.label} is still {job.condition} after {format_duration(self._limit_seconds)}"
                advice = "if the cluster is only busy, raise --timeout" if job.state == "waiting" else ""
                raise BatchFailure("; ".join(filter(None, (waited, self._jobs.problem, advice))))
            if job.reason and job.state != "ended":
                self._say(f"{job.label} is {job.condition}")
            await self._tick()

    async def cancel(self) -> None:
        """Cancel the job, and wait until listings show no copy of it. A second call adds no time."""
        if self.job is None:
            return
        # This ends the submissions that still hang, and that could otherwise bring a job afterwards.
        self._queue.close()
        self._cancel_deadline = min(self._cancel_deadline, time.monotonic() + OUTAGE_SECONDS)
        try:
            self._jobs.cancel(self._jobs.live)
        except BatchFailure as error:
            self._jobs.complain(str(error))
        # A copy that appears even later then ends at its start.
        (self.job.folder / script.TICKET).unlink(missing_ok=True)
        if time.monotonic() < self._may_appear_until:
            self._say("watching the queue for a while, because the job of a failed submission may be late")
        while self._jobs.surplus or self._jobs.problem or time.monotonic() < self._may_appear_until:
            if time.monotonic() > self._cancel_deadline:
                raise BatchFailure(self._jobs.problem or "it is still in the queue")
            await self._tick()
        self.job = None

    async def _await_listing(self) -> None:
        """Submit nothing to a scheduler that could not then be asked about it."""
        profile = self._jobs.profile
        deadline = time.monotonic() + min(OUTAGE_SECONDS, self._limit_seconds)
        while True:
            try:
                self._queue.listing(profile.system, clusters_of(profile))
                return
            except BatchFailure as error:
                is_missing = shutil.which(DIALECTS[profile.system].lister) is None
                if is_missing or time.monotonic() > deadline:
                    raise
                self._say(f"asking again, because {error}")
            await asyncio.sleep(profile.poll_seconds)

    async def _tick(self) -> None:
        await asyncio.sleep(TICK_SECONDS)
        try:
            self._jobs.update(self._fleet.snapshot())
        except BatchFailure as error:
            self._jobs.complain(str(error))
            self._say(f"asking again, because {error}")

    def _say(self, text: str) -> None:
        if text not in self._reported:
            self._reported.add(text)
            self._report(text)


def _words(message: str) -> str:
    return re.sub(r"\d+", "", message)
