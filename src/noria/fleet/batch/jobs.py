"""The batch jobs of one profile, from their tickets to their ends."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Final

import msgspec
import structlog

from noria.fleet.batch import script
from noria.fleet.batch.profiles import InvalidProfile, Profile, check_folder
from noria.fleet.batch.queue import JOB_ID, BatchFailure, NoAnswer, Queue, State
from noria.fleet.miner.snapshot import AgentState, Snapshot
from noria.fleet.tickets import Tickets, write_ticket
from noria.primitives.disk.files import PRIVATE, write_atomically
from noria.primitives.errors import OperationError
from noria.primitives.hashes import blake3
from noria.primitives.times import DAY_SECONDS, format_duration

FAILURES_MAX: Final = 3
PAUSE_SECONDS: Final = 900
SILENCE_SECONDS: Final = 900
"""A job that runs so long without an agent is cancelled."""
QUEUE_SECONDS: Final = 7 * DAY_SECONDS
SOUND_SECONDS: Final = 60
"""An agent that stays so long, or finishes a unit, shows that the profile works."""

_log = structlog.get_logger(__name__)


class Job(msgspec.Struct, kw_only=True):
    """One batch job. Times are Unix seconds.

    Attributes
    ----------
    parent
        The folder that holds the job's own.
    settings
        A hash of the settings that made its script.
    seconds
        Its time limit.
    id
        The batch system's id; None if submitting was interrupted.
    queued
        When it was last known to wait. Its hours count from then.
    is_sound
        Whether its agent has shown that the profile works.
    is_excused
        Whether its agent took work and was neither lost nor faulty, so an early end means pre-emption.
    """

    ticket: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{12}\Z")]
    parent: str
    settings: str
    seconds: int
    submitted: float
    queued: float
    id: Annotated[str, msgspec.Meta(pattern=JOB_ID)] | None = None
    state: State = "waiting"
    joined: float | None = None
    ended: float | None = None
    is_sound: bool = False
    is_excused: bool = False

    @property
    def folder(self) -> Path:
        """The folder with its ticket, script and log."""
        return Path(self.parent, self.ticket)

    @property
    def label(self) -> str:
        """Its name in messages."""
        return f"job {self.id or 'without an id'}"

    @property
    def used_seconds(self) -> float:
        """The most time that it has used, or may still use."""
        return self.seconds if self.ended is None else max(0, min(self.seconds, self.ended - self.queued))


def read_jobs(path: Path) -> list[Job]:
    """Read a record of jobs, or raise `InvalidProfile`."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=list[Job])
    except FileNotFoundError:
        return []
    except (OSError, ValueError, msgspec.MsgspecError) as error:
        raise InvalidProfile(
            f"{path} cannot be read ({error}): cancel this miner's batch jobs, and delete the file"
        ) from None


class Jobs:
    """The jobs of `profile`, which `folder` records until a day after their end.

    The methods block, and raise `OperationError` or `OSError` if the batch system or the disk fails.
    `keys` are the miner's secret paths, and `clock` returns Unix seconds.
    """

    def __init__(
        self,
        profile: Profile,
        folder: Path,
        tickets: Tickets,
        queue: Queue,
        keys: Sequence[Path],
        clock: Callable[[], float],
    ) -> None:
        self.profile = profile
        self.record = folder / f"{profile.name}.{profile.system}.json"
        self.problem = ""
        self._parent = profile.folder or folder.absolute()
        check_folder(self._parent)
        scripted = replace(profile, jobs_max=0, hours_per_day=None, wait_seconds=0, poll_seconds=0)
        self._settings = blake3(repr(scripted).encode()).hex()
        self._tickets = tickets
        self._queue = queue
        self._keys = keys
        self._clock = clock
        self._jobs = read_jobs(self.record)
        self._saved = msgspec.json.encode(self._jobs)
        self._heard = {job.ticket: clock() for job in self.live}
        self._connected = set[str]()
        self._next_poll = 0.0
        self._failures = 0
        self._pause_end = 0.0
        self._pause_reason = ""

    @property
    def live(self) -> list[Job]:
        """The jobs that count against ``jobs_max``."""
        return [job for job in self._jobs if job.ended is None]

    @property
    def coming(self) -> list[Job]:
        """The jobs whose agents have yet to join."""
        return [job for job in self.live if job.joined is None]

    def has(self, ticket: str) -> bool:
        """Return whether a ticket is that of a recorded job. Any thread may ask."""
        return any(job.ticket == ticket for job in tuple(self._jobs))

    def obstacle(self) -> str:
        """Return why no job may be submitted now, apart from ``jobs_max``, or nothing."""
        if (left := self._pause_end - self._clock()) > 0:
            return f"paused for {format_duration(left)}, because {self._pause_reason}"
        hours = self.profile.hours_per_day
        used = sum(job.used_seconds for job in self._jobs)
        if hours is not None and used + self.profile.seconds > hours * 3600:
            return f"another job could exceed hours_per_day = {hours:g}"
        return ""

    def submit(self) -> Job:
        """Submit a job. A failure raises `BatchFailure`, and begins a pause."""
        profile = self.profile
        now = self._clock()
        job = None
        try:
            ticket = self._tickets.issue(
                f"batch job ({profile.name})",
                seconds=QUEUE_SECONDS + SILENCE_SECONDS + profile.seconds,
                cores=profile.cores,
                native=profile.native,
                single_use=True,
                host=profile.host,
            )
            job = Job(
                ticket=ticket.id,
                parent=str(self._parent),
                settings=self._settings,
                seconds=profile.seconds,
                submitted=now,
                queued=now,
            )
            if not self.live:
                self._next_poll = now + profile.poll_seconds
            self._jobs.append(job)
            self._heard[job.ticket] = now
            # A crash during the submission must not hide the job.
            self._save()
            job.folder.mkdir(0o700, parents=True)
            write_ticket(job.folder / script.TICKET, ticket)
            job.id = self._queue.submit(profile, job.folder, script.commands(profile, job.folder, self._keys))
        except (OperationError, OSError) as error:
            self._pause(f"submitting has failed: {error}")
            if job is not None and not isinstance(error, NoAnswer):
                self._end(job)
            raise BatchFailure(str(error)) from None
        self._save()
        _log.info("batch_job_submitted", profile=profile.name, job=job.id)
        return job

    def update(self, snapshot: Snapshot) -> None:
        """Note which jobs have an agent, and ask the batch system about the others if it is time."""
        now = self._clock()
        agents = {agent.ticket: agent for agent in snapshot.agents}
        dropped = {agent.ticket for agent in snapshot.dropped}
        for job in self.live:
            if job.ticket in dropped:
                job.is_excused = False
            if job.ticket in agents:
                self._hear(job, agents[job.ticket])
            elif job.ticket in self._connected:
                # Its place may be needed, and it is about to end.
                self._next_poll = min(self._next_poll, now + 5)
        self._connected = set(agents)
        if now >= self._next_poll:
            self._next_poll = now + self.profile.poll_seconds
            self._poll([job for job in self.live if job.ticket not in agents])
            self.cancel([job for job in self.live if job.settings != self._settings])
        for job in tuple(self._jobs):
            if job.ended is not None and now - job.ended > DAY_SECONDS:
                shutil.rmtree(job.folder, ignore_errors=True)
                self._jobs.remove(job)
        self._save()

    def cancel(self, jobs: Sequence[Job]) -> None:
        """Cancel jobs and end their tickets. After a `BatchFailure`, they still count."""
        if ids := [job.id for job in jobs if job.id is not None]:
            self._queue.cancel(self.profile.system, ids)
        for job in jobs:
            self._end(job)

    def complain(self, problem: str) -> None:
        """Log a failure, and show it until the next poll."""
        if problem != self.problem:
            self.problem = problem
            _log.warning("batch_command_failed", profile=self.profile.name, reason=problem)

    def _hear(self, job: Job, agent: AgentState) -> None:
        now = self._clock()
        self._heard[job.ticket] = now
        job.state = "running"
        if job.joined is None:
            job.joined = now
        job.is_excused |= agent.busy > 0
        has_stayed = now - job.joined >= min(SOUND_SECONDS, self.profile.idle_seconds / 2)
        if not job.is_sound and (agent.units or has_stayed):
            job.is_sound = True
            self._failures = 0

    def _poll(self, jobs: Sequence[Job]) -> None:
        self.problem = ""
        now = self._clock()
        for job in jobs:
            is_lost = job.id is None and now - self._heard[job.ticket] > SILENCE_SECONDS
            # Otherwise a status command that always fails would keep work waiting for ever.
            is_overdue = job.joined is not None and now - job.joined > job.seconds + SILENCE_SECONDS
            if is_lost or is_overdue:
                self._end(job)
        known = {job.id: job for job in jobs if job.id is not None and job.ended is None}
        if known:
            states = self._queue.states(self.profile.system, list(known))
            for job, state in zip(known.values(), states, strict=True):
                self._judge(job, state)

    def _judge(self, job: Job, state: State) -> None:
        now = self._clock()
        # Slurm's accounting may not know a new job yet, and Parsl calls a starting job of Grid Engine failed.
        is_certain = job.joined is not None or job.state == state
        if job.state != state:
            self._heard[job.ticket] = now
        job.state = state
        if state == "waiting" and job.joined is None:
            job.queued = now
            if now - job.submitted > QUEUE_SECONDS:
                self.cancel([job])
        elif state in ("ended", "broken"):
            if is_certain:
                self._end(job)
                self._count_failure(job)
                if state == "broken":
                    self.cancel([job])
        elif now - self._heard[job.ticket] > SILENCE_SECONDS:
            self.cancel([job])
            self._count_failure(job)

    def _count_failure(self, job: Job) -> None:
        grant = self._tickets.get(job.ticket)
        if grant is not None and grant.ended == "suspended":
            # The next job would bring a new ticket to the same machine.
            self._pause(f"the ticket of {job.label} was suspended: {grant.reason}")
        elif not (job.is_sound or job.is_excused):
            self._failures += 1
            end = script.log_end(job.folder)
            _log.warning("batch_job_failed", profile=self.profile.name, job=job.id, reason=end)
            if self._failures >= FAILURES_MAX:
                self._pause(f"{self._failures} jobs in a row brought no working agent; {job.label}: {end}")

    def _pause(self, reason: str) -> None:
        self._pause_end = self._clock() + PAUSE_SECONDS
        self._pause_reason = reason
        _log.error("batch_paused", profile=self.profile.name, reason=reason)

    def _end(self, job: Job) -> None:
        self._tickets.remove(job.ticket)
        self._heard.pop(job.ticket, None)
        job.ended = self._clock()
        self._save()

    def _save(self) -> None:
        data = msgspec.json.encode(self._jobs)
        if data != self._saved:
            self.record.parent.mkdir(0o700, parents=True, exist_ok=True)
            write_atomically(self.record, data, sync="folder", mode=PRIVATE)
            self._saved = data
