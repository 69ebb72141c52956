"""Let time pass for a native job, and end it if it makes no progress."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from itertools import islice
from typing import Final

from noria.market.requester.errors import JobStalled
from noria.market.requester.job import PAUSED
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.lifecycle.warnings import JobWaits, MachineTrouble
from noria.market.requester.progress import explain_progress
from noria.market.requester.status import JobView, as_prose, rough_duration
from noria.native.assignment.state import NativeAssignment
from noria.native.job.funding import NativeFunding
from noria.native.job.installations import InstallationLines
from noria.native.job.units import LOOKAHEAD_UNITS, NativeUnitTable
from noria.primitives.voice import Once

TICK_SECONDS_MAX: Final = 1.0
"""A longer tick counts as this long, because the process has slept."""
QUEUE_SECONDS: Final = 7 * 86_400.0
"""How long calls wait for their turn at miners that answer, unless the user has set `patience`."""
WARN_SECONDS: Final = 30.0
OFFLINE_SECONDS: Final = 86_400.0
"""How long a job waits while it sees neither miners nor blocks. Miners keep results for as long."""
BLOCK_SECONDS_MAX: Final = 30.0
"""A job that sees no miner and no block for this long takes its own machine to be offline."""


@dataclass(slots=True)
class JobWait:
    """The seconds since a job's last progress, by their cause. Each cause has its own limit.

    The time is *queued* while calls wait for their turn, a sleeping machine, a top-up, a lost opening or the
    job's limit. It is *offline* while the job sees neither miners nor blocks, and otherwise *stalled*.
    """

    queued: float = 0.0
    offline: float = 0.0
    stalled: float = 0.0
    explained: float = 0.0
    """The part of the whole time that needs no warning, because the user has been told of a sleeper."""

    @property
    def seconds(self) -> float:
        """The whole time."""
        return self.queued + self.offline + self.stalled

    def add(self, seconds: float, *, is_queued: bool, is_online: bool) -> None:
        """Let time pass. `is_online` says that the job reaches a miner, or has seen a new block."""
        self.offline += seconds
        if is_queued:
            self.queued += seconds
            self.stalled = self.offline = 0.0
        elif is_online:
            # A short gap was only the wait for the next block, so the miners were to blame for it.
            if self.offline <= BLOCK_SECONDS_MAX:
                self.stalled += self.offline
            self.offline = 0.0

    def exceeds(self, stall_seconds: float, queue_seconds: float) -> bool:
        """Return whether the job should give up."""
        return self.stalled > stall_seconds or self.queued > queue_seconds or self.offline > OFFLINE_SECONDS


class NativeWatchdog:
    """Lets time pass for a job's calls. It warns when they wait, and fails them when they wait too long.

    `view` returns the job's snapshot, which explains a wait. Calls may wait `queue_seconds` for their turn.
    `on_installation` gets a line now and then while miners install packages.
    """

    def __init__(
        self,
        lifecycle: JobLifecycle[NativeAssignment],
        units: NativeUnitTable,
        funding: NativeFunding,
        on_installation: Callable[[str], None],
        *,
        view: Callable[[], JobView],
        is_paused: Callable[[], bool],
        queue_seconds: float,
    ) -> None:
        self._lifecycle = lifecycle
        self._assignments = lifecycle.roster.current
        self._units = units
        self._funding = funding
        self._installations = InstallationLines(on_installation)
        self._view = view
        self._is_paused = is_paused
        self._queue_seconds = queue_seconds
        self._warned = Once()
        self._ticked_at = lifecycle.clock()
        self._waited = JobWait()
        self._progress: object = None
        self._seen_head = 0

    def advance(self) -> None:
        """Count the time without progress, and fail the units once it exceeds its limit."""
        seconds = min(TICK_SECONDS_MAX, self._lifecycle.clock() - self._ticked_at)
        self._ticked_at = self._lifecycle.clock()
        assignments = self._assignments
        is_online = any(each.inbox.is_answering for each in assignments)
        for assignment in assignments:
            assignment.inbox.set_idle(not self._units.open)
            assignment.watch(seconds, is_online=is_online)
        started = [each for each in assignments if each.channel.is_ready and each.report.running]
        self._installations.advance(self._ticked_at, {one.claimant.miner: one.report.note for one in started})
        if (problem := self.disk_problem) and problem != PAUSED:
            self._warn_once(problem, MachineTrouble)
        progress = self._units.counts.done, self._units.counts.failed, self._lifecycle.roster.line.new_bytes
        if (
            progress != self._progress
            or problem
            or not self._units.open
            or any(each.is_working for each in assignments)
        ):
            self._progress = progress
            self._waited = JobWait()
            return
        awaits_top_up = self._funding.lacks_money and self._lifecycle.config.tops_up
        awaits_chain = awaits_top_up or self._lifecycle.is_waiting
        is_queued = any(each.is_in_queue for each in assignments) or awaits_chain or self._awaits_sleeper()
        is_queued = is_queued or bool(self._units.limit.problem)
        has_new_block = self._lifecycle.head != self._seen_head
        self._seen_head = self._lifecycle.head
        self._waited.add(seconds, is_queued=is_queued, is_online=is_online or has_new_block)
        away = [
            each
            for unit in self._units.open.values()
            for each in unit.attempts
            if not each.assignment.channel.is_ready
        ]
        limit = self._lifecycle.config.patience + self._lifecycle.chain.confirmation_wait_seconds
        limit += max((each.grace_seconds for each in away), default=0.0)
        if self._waited.exceeds(limit, self._queue_seconds):
            waited = rough_duration(self._waited.seconds)
            advice = f"no call has run for {waited}: raise `patience` to wait longer"
            self._units.fail_all(JobStalled(f"{advice}. {explain_progress(self._view())}"))
        elif self._has_named_sleepers():
            self._waited.explained = self._waited.seconds
        elif self._waited.seconds - self._waited.explained > WARN_SECONDS or (
            assignments and all(each.outbox.has_full_disk for each in assignments)
        ):
            self._warn_once(as_prose(explain_progress(self._view())), JobWaits)

    def _awaits_sleeper(self) -> bool:
        """Return whether a call of a group's job fits a machine that is away, as over a weekend.

        A call that has failed at another miner would probably fail there too, so it does not count.
        """
        if not self._lifecycle.config.hires_later:
            return False
        away = [each for each in self._assignments if not each.channel.is_ready]
        units = [each for each in islice(self._units.open.values(), LOOKAHEAD_UNITS) if not each.problems]
        if any(each.sleepers for each in self._units.first_in_line()):
            return True
        return any(not each.objection(unit) for each in away for unit in units)

    def _has_named_sleepers(self) -> bool:
        """Return whether the user has already been told what all calls wait for."""
        return all(each.sleepers for each in islice(self._units.open.values(), LOOKAHEAD_UNITS))

    def _warn_once(self, message: str, kind: type[UserWarning]) -> None:
        if self._warned.claim(kind):
            self._lifecycle.warn(message, kind)

    @property
    def disk_problem(self) -> str:
        """Why results cannot be stored at present; empty if they can."""
        problems = (each.inbox.disk_problem for each in self._assignments if each.inbox.is_downloading)
        return PAUSED if self._is_paused() else next(filter(None, problems), "")
