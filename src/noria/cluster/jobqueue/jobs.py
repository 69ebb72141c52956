"""The batch jobs of one profile, from their tickets to their ends.

No answer of a scheduler is final. A job is recorded under a name of its own before it is submitted, and each
poll compares the records with a listing of the queue:

- A submission that has failed is repeated only after a listing without that name, and with the same ticket.
  The ticket admits one agent, so a job that appears twice works once.
- A job that listings omit is unknown, and is given up only if that lasts.
- Whatever the queue holds of a job that is over, or beside the copy that works, is surplus. It counts against
  ``jobs_max``, and each poll cancels it.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

import msgspec
import structlog

from noria.cluster.jobqueue import script
from noria.cluster.jobqueue.causes import cause_of_loss
from noria.cluster.jobqueue.commands import BatchFailure
from noria.cluster.jobqueue.dialects import STARTED, QueueEntry, State
from noria.cluster.jobqueue.profiles import Profile, check_folder
from noria.cluster.jobqueue.queue import BatchQueue, clusters_of
from noria.cluster.jobqueue.records import BatchJobRecord, entries_of, read_jobs
from noria.cluster.miner.snapshot import AgentState, FleetStatus
from noria.cluster.tickets import TicketStore, write_ticket
from noria.primitives.backoff import Backoff
from noria.primitives.disk.files import PRIVATE, write_atomically
from noria.primitives.errors import OperationError
from noria.primitives.hashes import blake3
from noria.primitives.times import DAY_SECONDS, format_duration

FAILURES_MAX: Final = 3
"""After so many jobs in a row without a working agent, the profile pauses."""
FIRST_PAUSE_SECONDS: Final = 30
PAUSE_SECONDS: Final = 900
"""The pause after jobs without a working agent doubles up to this."""
RECHECK_SECONDS: Final = 5
RETRY_SECONDS_MAX: Final = 20
"""The pause between commands doubles up to this, which lets work resume within a minute of an outage."""
SILENCE_SECONDS: Final = 900
"""A job that runs so long without an agent is cancelled."""
QUEUE_SECONDS: Final = 7 * DAY_SECONDS
"""A job that has waited so long in the queue is given up."""
SOUND_SECONDS: Final = 60
"""An agent that stays so long, or finishes a unit, shows that the profile works."""

_PATIENCE_SECONDS: Final[dict[State, int]] = {
    "ended": 0,
    # A second listing must confirm these. Only a job whose agent has joined is given up as requeued.
    "broken": 1,
    "requeued": 1,
    # The agent has left, which is a second witness.
    "unknown": 10,
    # A node that has died may keep a job in this state for hours.
    "ending": 30,
    "suspended": SILENCE_SECONDS,
    "running": SILENCE_SECONDS,
}
"""How long a job without an agent may stay in a state before it is given up."""
LAG_SECONDS: Final = 30
"""How long listings may at first omit a job whose agent has yet to join. It may be held for twice as long."""

_log = structlog.get_logger(__name__)


class BatchJobTracker:
    """Submits one profile's batch jobs, and follows each through the batch system's listings.

    `folder` keeps a job's record until a day after its end.

    The methods block, and raise `OperationError` or `OSError` if the batch system or the disk fails.
    `keys` are the miner's secret paths, and `clock` returns Unix seconds.

    Attributes
    ----------
    refusal, problem
        Why the last submission has failed, and why the last listing or cancellation has; or empty.
    """

    def __init__(
        self,
        profile: Profile,
        folder: Path,
        tickets: TicketStore,
        queue: BatchQueue,
        keys: Sequence[Path],
        clock: Callable[[], float],
    ) -> None:
        self.profile = profile
        self.record = folder / f"{profile.name}.{profile.system}.json"
        self._parent = profile.folder or folder.absolute()
        check_folder(self._parent)
        # These four settings do not enter a job's script, so changing them keeps the existing jobs.
        scripted = replace(profile, jobs_max=0, hours_per_day=None, wait_seconds=0, poll_seconds=0)
        self._settings = blake3((repr(scripted) + profile.connections_digest).encode()).hex()
        """The hash of the other settings. A job with another hash is cancelled."""
        self._tickets = tickets
        self._queue = queue
        self._keys = keys
        self._clock = clock
        self._jobs = read_jobs(self.record)
        self._saved = msgspec.json.encode(self._jobs)
        self._since = {job.ticket: clock() for job in self.live}
        """When each live job last had an agent or changed its state."""
        self._connected = set[str]()
        """The tickets whose agents were connected at the last `update`."""
        self._lag_seconds = LAG_SECONDS
        """How long listings may omit a pending job. It grows if this site turns out to be slow."""
        self._next_poll = 0.0
        self._recheck = Backoff(RECHECK_SECONDS, RETRY_SECONDS_MAX)
        """The pauses between listings while some job's fate is open."""
        self._listed = 0.0
        """When the last listing that succeeded was asked for."""
        self.problem = ""
        self._retry = Backoff(2 * RECHECK_SECONDS, RETRY_SECONDS_MAX)
        """The pauses after failed submissions."""
        self.refusal = ""
        self._failures = 0
        self._pause = Backoff(FIRST_PAUSE_SECONDS, PAUSE_SECONDS)
        """The pauses after jobs that brought no working agent."""
        self._pause_reason = ""

    @property
    def live(self) -> list[BatchJobRecord]:
        """The jobs that have not ended."""
        return [job for job in self._jobs if job.ended is None]

    @property
    def pending(self) -> list[BatchJobRecord]:
        """The jobs whose agents have yet to join."""
        return [job for job in self.live if job.joined is None]

    @property
    def unconfirmed(self) -> BatchJobRecord | None:
        """The job whose submission has failed, and of which nothing has been seen since."""
        return next((job for job in self.pending if job.id is None), None)

    @property
    def surplus(self) -> list[str]:
        """The ids of the jobs that have yet to leave the queue."""
        return [each for job in self._jobs for each in job.surplus]

    @property
    def count(self) -> int:
        """The number of jobs that count against ``jobs_max``."""
        return len(self.live) + len(self.surplus)

    def find(self, ticket: str) -> BatchJobRecord | None:
        """Return the recorded job that has a ticket. Any thread may ask."""
        return next((job for job in tuple(self._jobs) if job.ticket == ticket), None)

    def is_exhausted(self) -> bool:
        """Return whether no job is left, and ``hours_per_day`` would forbid another even without outages."""
        return not self.live and self._leave_no_hours([job for job in self._jobs if not job.is_overcounted])

    def blocking_reason(self) -> str:
        """Return why no new job may be submitted now, apart from ``jobs_max``, or nothing."""
        if (left := self._pause.due - self._clock()) > 0:
            return f"paused for {format_duration(left)}, because {self._pause_reason}"
        if self._leave_no_hours(self._jobs):
            return f"another job could exceed hours_per_day = {self.profile.hours_per_day:g}"
        return ""

    def may_submit(self) -> bool:
        """Return whether every pause is over, and a listing has since omitted the `unconfirmed` job."""
        now = self._clock()
        if self.unconfirmed is not None and self._listed <= self._retry.due:
            return False
        return now >= max(self._retry.due, self._pause.due)

    def submit(self) -> BatchJobRecord:
        """Submit the `unconfirmed` job again, or else a new one. After a `BatchFailure`, the job counts."""
        start = self._clock()
        try:
            job = self.unconfirmed or self._create()
            if not (job.folder / script.TICKET).exists():
                self._end(job)
                raise BatchFailure(f"the ticket in {job.folder} has vanished")
            commands = script.commands(self.profile, job.folder, self._keys)
            job.id = self._queue.submit(self.profile, job.folder, commands, job.name)
        except (OperationError, OSError) as error:
            # A command that hung has used up its pause, but its job still gets a moment to appear.
            self._retry.due = max(start + self._retry.next_pause(), self._clock() + RECHECK_SECONDS)
            self._poll_soon()
            if self.refusal != (refusal := f"submitting has failed, and will be repeated: {error}"):
                self.refusal = refusal
                _log.warning("batch_command_failed", profile=self.profile.name, reason=str(error))
            raise BatchFailure(str(error)) from error
        if self.profile.system == "slurm":
            # A site's wrapper may choose a cluster that the profile does not name.
            job.clusters = job.clusters or job.id.partition("@")[2]
        self._note(job, "waiting")
        self._save()
        self._accept_submissions()
        _log.info("batch_job_submitted", profile=self.profile.name, job=job.id)
        return job

    def update(self, snapshot: FleetStatus) -> None:
        """Note which jobs have an agent, and compare the jobs with the queue if it is time."""
        agents = {agent.ticket: agent for agent in snapshot.agents}
        dropped = {agent.ticket for agent in snapshot.dropped}
        for job in self.live:
            # The agent was lost or faulty, so the early end of its job is no plain pre-emption.
            if job.ticket in dropped:
                job.is_excused = False
            if job.ticket in agents:
                self._hear(job, agents[job.ticket])
            elif job.ticket in self._connected:
                # Its agent has just gone, so the job is about to end. It counts against `jobs_max`, and so
                # may keep another job from being submitted, until a listing shows that end.
                self._poll_soon()
        self._connected = set(agents)
        for job in self.live:
            if job.settings != self._settings or self._is_overdue(job):
                self._discard(job)
                self._next_poll = 0
        try:
            if self._clock() >= self._next_poll:
                self._poll()
        finally:
            self._save()

    def cancel(self, jobs: Sequence[BatchJobRecord]) -> None:
        """End jobs and their tickets, and cancel them. After a `BatchFailure`, later polls try again."""
        if not jobs:
            return
        for job in jobs:
            self._discard(job)
        self._poll_soon()
        # The id of a job that has dropped out of the listings may by now be that of another.
        if all(job.id is not None and (job.listed_as is None or job.state != "unknown") for job in jobs):
            with suppress(BatchFailure):
                self._queue.cancel(self.profile.system, [each for job in jobs for each in job.surplus])
                return
        # Only a listing shows a missing id, or whether a job could not be cancelled because it had ended.
        self._poll()

    def complain(self, problem: str) -> None:
        """Log a failure, and show it until a poll succeeds."""
        if problem != self.problem:
            self.problem = problem
            _log.warning("batch_command_failed", profile=self.profile.name, reason=problem)

    def _leave_no_hours(self, jobs: Sequence[BatchJobRecord]) -> bool:
        """Return whether these jobs and one more could together exceed ``hours_per_day``."""
        hours = self.profile.hours_per_day
        used = sum(job.used_seconds for job in jobs)
        return hours is not None and used + self.profile.seconds > hours * 3600

    def _create(self) -> BatchJobRecord:
        """Issue a ticket and store a new job, which is not submitted yet."""
        profile = self.profile
        # The ticket outlasts the longest wait in the queue, the longest start and the job's time.
        ticket = self._tickets.issue(
            f"batch job ({profile.name})",
            seconds=QUEUE_SECONDS + SILENCE_SECONDS + profile.seconds,
            cores=profile.cores,
            native=profile.native,
            single_use=True,
            host=profile.host,
        )
        now = self._clock()
        job = BatchJobRecord(
            ticket=ticket.id,
            parent=str(self._parent),
            settings=self._settings,
            seconds=profile.seconds,
            submitted=now,
            queued=now,
            clusters=clusters_of(profile),
        )
        self._jobs.append(job)
        self._since[job.ticket] = now
        try:
            job.folder.mkdir(0o700, parents=True)
            write_ticket(job.folder / script.TICKET, ticket)
            script.write_proxy(profile, job.folder)
            # A crash during the submission must not hide the job.
            self._save()
        except OSError:
            self._jobs.remove(job)
            self._end(job)
            shutil.rmtree(job.folder, ignore_errors=True)
            raise
        return job

    def _accept_submissions(self) -> None:
        self.refusal = ""
        self._retry.reset()

    def _hear(self, job: BatchJobRecord, agent: AgentState) -> None:
        """Note that a job's agent is connected, and whether it has shown that the profile works."""
        now = self._clock()
        # The connection of a suspended agent lingers, so only a new one shows that the job runs.
        if job.ticket not in self._connected:
            self._note(job, "running")
        self._since[job.ticket] = now
        if job is self.unconfirmed:
            self._accept_submissions()
        if job.joined is None:
            job.joined = now
        job.is_excused |= agent.busy > 0
        # A sound agent without work leaves after `idle_seconds`, so it must count before that.
        has_stayed = now - job.joined >= min(SOUND_SECONDS, self.profile.idle_seconds / 2)
        if not job.is_sound and (agent.units or has_stayed):
            job.is_sound = True
            self._failures = 0
            self._pause.reset()
            self._lag_seconds = LAG_SECONDS

    def _is_overdue(self, job: BatchJobRecord) -> bool:
        """Return whether a job is of no more use, whatever the scheduler says, or if it never answers."""
        now = self._clock()
        if job.joined is None:
            return job.state not in STARTED and now - job.submitted > QUEUE_SECONDS
        return job.ticket not in self._connected and now - job.joined > job.seconds + SILENCE_SECONDS

    def _poll_soon(self) -> None:
        self._recheck.reset()
        self._next_poll = min(self._next_poll, self._clock() + RECHECK_SECONDS)

    def _poll(self) -> None:
        """Compare the jobs with a listing. The next one comes soon if this fails or leaves a doubt."""
        start = self._clock()
        is_settled = False
        try:
            self._compare_with_queue()
            if self.problem:
                self.problem = ""
                self._recheck.reset()
            is_settled = not self.surplus and not any(map(self._is_in_doubt, self.live))
        finally:
            if is_settled:
                self._recheck.reset()
            pause = self.profile.poll_seconds if is_settled else self._recheck.next_pause()
            # It counts from the start, so that a command that hung is repeated at once.
            self._next_poll = start + min(pause, self.profile.poll_seconds)
            if self.unconfirmed is not None and self._retry.due >= start:
                self._next_poll = min(self._next_poll, self._retry.due)

    def _is_in_doubt(self, job: BatchJobRecord) -> bool:
        """Return whether a job may soon have to be replaced."""
        if job.ticket in self._connected:
            return False
        if job.joined is not None and self._clock() - self._since[job.ticket] < SOUND_SECONDS:
            return True
        return job.state in ("unknown", "held", "broken", "ending")

    def _compare_with_queue(self) -> None:
        start = self._clock()
        failure = None
        # A cluster that is down must not hide the jobs of another.
        for clusters in sorted({job.clusters for job in self._jobs}):
            jobs = [job for job in self._jobs if job.clusters == clusters]
            try:
                entries = self._queue.listing(self.profile.system, clusters)
                if self.unconfirmed in jobs:
                    self._listed = start
                self._compare(jobs, entries)
            except BatchFailure as error:
                failure = error
                for job in jobs:
                    job.is_overcounted |= job.ended is None and job.ticket not in self._connected
                    # The batch system may be gone for good.
                    self._forget(job, QUEUE_SECONDS)
        if failure is not None:
            raise failure

    def _compare(self, jobs: Sequence[BatchJobRecord], entries: Sequence[QueueEntry]) -> None:
        """Update the jobs of one cluster from its listing, and cancel the copies that are of no use."""
        found = entries_of(jobs, entries)
        doomed = list[str]()
        for job in jobs:
            own = found[job.ticket]
            main = own[0] if own else None
            if job.ended is None:
                self._judge(job, main)
            elif main is not None:
                self._revisit(job, main)
            spare = [entry for entry in own if entry.state != "ended"]
            if job.ended is None:
                spare = [entry for entry in spare if entry is not main]
            # The scheduler is already removing an ending job, so that does not count against `jobs_max`.
            job.surplus = [entry.id for entry in spare if entry.state != "ending"]
            # Either of two copies that have started may have the agent. The other one ends by itself.
            doomed += [entry.id for entry in spare if job.ended is not None or entry.state not in STARTED]
            if not spare:
                self._forget(job, DAY_SECONDS)
        self._save()
        if doomed:
            try:
                self._queue.cancel(self.profile.system, doomed)
            except BatchFailure:
                # Without surplus, only jobs that were ending anyway have refused the cancellation.
                if self.surplus:
                    raise

    def _judge(self, job: BatchJobRecord, entry: QueueEntry | None) -> None:
        """Update a live job from its entry, and give it up if it has been without an agent for too long."""
        now = self._clock()
        if entry is not None:
            if job is self.unconfirmed:
                self._accept_submissions()
            job.id = entry.id
            job.listed_as = entry.name
        if job.ticket in self._connected:
            # A connected agent proves that the job exists, so a listing that says otherwise is ignored.
            if entry is not None and entry.state in STARTED:
                self._note(job, entry.state, entry.reason)
            return
        if entry is None:
            self._note(job, "unknown", "not in the queue's last listing")
        elif job.joined is not None and entry.state in ("waiting", "held"):
            # Its next agent would be refused, because the ticket has been used.
            self._note(job, "requeued", entry.reason)
        else:
            self._note(job, entry.state, entry.reason)
        if job.joined is None and job.state in ("waiting", "held", "requeued"):
            # The job is still waiting, so none of its daily hours are used yet.
            job.queued = now
            job.is_overcounted = False
        # Listings are expected to omit the unconfirmed job, and `submit` repeats it with the same name and
        # ticket. If it were given up, an outage of submissions would count as failed jobs and pause the
        # profile, and a copy that did reach the queue would find its ticket removed.
        if job is not self.unconfirmed and now - self._since[job.ticket] >= self._patience_seconds(job):
            self._end(job)
            self._count_failure(job)

    def _patience_seconds(self, job: BatchJobRecord) -> float:
        """Return how long a job without an agent may stay in its present state."""
        if job.joined is None and job.state == "unknown":
            return self._lag_seconds
        if job.state == "held":
            return 2 * self._lag_seconds
        if job.state == "waiting" or (job.joined is None and job.state == "requeued"):
            return QUEUE_SECONDS
        return _PATIENCE_SECONDS[job.state]

    def _revisit(self, job: BatchJobRecord, entry: QueueEntry) -> None:
        """Note what a listing says about a job that was given up."""
        if job.state == "unknown" and job.id is not None and job.joined is None:
            self._allow_more_lag()
        if job.state in ("unknown", "ending"):
            job.state = entry.state
            job.reason = entry.reason

    def _allow_more_lag(self) -> None:
        # Otherwise a site that lists every job late, or holds each for a review, would never run one.
        self._lag_seconds = min(2 * self._lag_seconds, SILENCE_SECONDS)

    def _note(self, job: BatchJobRecord, state: State, reason: str = "") -> None:
        if job.state != state:
            self._since[job.ticket] = self._clock()
            self._recheck.reset()
        job.state = state
        job.reason = reason

    def _count_failure(self, job: BatchJobRecord) -> None:
        """Pause the profile if a job that was given up shows that further jobs would fail too."""
        grant = self._tickets.get(job.ticket)
        if grant is not None and grant.ended == "suspended":
            # The next job would bring a new ticket to the same machine.
            self._begin_pause(PAUSE_SECONDS, f"the ticket of {job.label} was suspended: {grant.reason}")
        elif not (job.is_sound or job.is_excused or job.state in ("suspended", "requeued")):
            self._failures += 1
            end = f"it was last {job.condition}"
            if job.state == "held":
                self._allow_more_lag()
            else:
                end += f"; {script.log_end(job.folder)}"
            _log.warning("batch_job_failed", profile=self.profile.name, job=job.id, reason=end)
            if self._failures >= FAILURES_MAX:
                if job.state == "unknown" and job.listed_as is None and not job.has_run():
                    # Listings may omit every job, and each replacement would then stay in the queue.
                    self._allow_more_lag()
                reason = f"{self._failures} jobs in a row brought no working agent; {job.label}: {end}"
                # A scheduler that has kept a job from running, or has stopped it, may recover at any moment.
                is_own_fault = job.has_run() and cause_of_loss(job, self._clock()) != "interruption"
                self._begin_pause(self._pause.next_pause() if is_own_fault else FIRST_PAUSE_SECONDS, reason)

    def _begin_pause(self, seconds: float, reason: str) -> None:
        if (due := self._clock() + seconds) >= self._pause.due:
            self._pause.due = due
            self._pause_reason = reason
            _log.error("batch_paused", profile=self.profile.name, reason=reason)

    def _discard(self, job: BatchJobRecord) -> None:
        """End a job that may still be in the queue."""
        if job.id is not None and job.id not in job.surplus:
            job.surplus.append(job.id)
        if job.ended is None:
            self._end(job)

    def _end(self, job: BatchJobRecord) -> None:
        self._tickets.remove(job.ticket)
        script.remove_proxy(job.folder)
        if job is self.unconfirmed:
            self.refusal = ""
        self._since.pop(job.ticket, None)
        job.ended = self._clock()
        if job.state not in STARTED and not job.has_run():
            # An outage during its wait uses none of the daily hours.
            job.queued = job.ended
        self._save()

    def _forget(self, job: BatchJobRecord, seconds: float) -> None:
        """Delete a job's record and folder if it ended more than `seconds` ago."""
        if job.ended is not None and self._clock() - job.ended > seconds:
            shutil.rmtree(job.folder, ignore_errors=True)
            self._jobs = [other for other in self._jobs if other is not job]

    def _save(self) -> None:
        data = msgspec.json.encode(self._jobs)
        if data != self._saved:
            self.record.parent.mkdir(0o700, parents=True, exist_ok=True)
            write_atomically(self.record, data, sync="folder", mode=PRIVATE)
            self._saved = data
