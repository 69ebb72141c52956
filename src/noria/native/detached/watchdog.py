"""Lets time pass for a detached job: it warns of absent miners, and tells when the job has stalled."""

from __future__ import annotations

from typing import Final

from noria.bindings.lost_branches import is_in_group
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.lifecycle.warnings import MachineTrouble, NetworkTrouble
from noria.market.requester.machine_names import machine_name
from noria.native.detached.assignment import PrepaidAssignment
from noria.native.detached.context import DetachedContext
from noria.native.job.watchdog import (
    BLOCK_SECONDS_MAX,
    OFFLINE_SECONDS,
    TICK_SECONDS_MAX,
    WARN_SECONDS,
)
from noria.primitives.addresses import checksum_address
from noria.primitives.types import Address
from noria.primitives.voice import Once

RESTING_SECONDS: Final = 96.0
"""A resting group's laptop may confirm no block until one is final, which takes under three epochs."""


class DetachedWatchdog:
    """Measures how long a detached job's miners have been absent, and decides when the job has stalled.

    Time in which this machine is asleep or offline is not held against the miners. The job's deadline lies
    `job_seconds` after its opening.

    Attributes
    ----------
    stalled_seconds
        For how long this machine has been online while no miner that answers has had any of the calls.
    """

    def __init__(
        self, lifecycle: JobLifecycle[PrepaidAssignment], context: DetachedContext, job_seconds: float
    ) -> None:
        self.stalled_seconds = 0.0
        self._lifecycle = lifecycle
        self._assignments = lifecycle.roster.current
        self._context = context
        self._job_seconds = job_seconds
        self._warned = Once()
        self._ticked_at = lifecycle.clock()
        self._seen_head = 0
        self._blockless_seconds = 0.0

    def advance(self, *, has_calls: bool) -> None:
        """Count the time since the last tick."""
        lifecycle = self._lifecycle
        awaits_money = lifecycle.excused_at >= self._ticked_at
        # A long gap between two ticks means that this process has slept.
        seconds = min(TICK_SECONDS_MAX, lifecycle.clock() - self._ticked_at)
        self._ticked_at = lifecycle.clock()
        self._blockless_seconds += seconds
        if lifecycle.head != self._seen_head:
            self._seen_head = lifecycle.head
            self._blockless_seconds = 0.0
        answering = [each for each in self._assignments if each.inbox.is_answering]
        # An answering miner or a recent block shows that this machine has a network.
        is_online = bool(answering) or self._blockless_seconds < BLOCK_SECONDS_MAX
        for assignment in self._assignments:
            assignment.watch(seconds, is_online=is_online)
            if assignment.inbox.is_downloading and assignment.inbox.disk_problem:
                self.warn_once(assignment.inbox.disk_problem, MachineTrouble)
            is_absent = assignment not in answering and assignment.blocked_seconds > WARN_SECONDS
            if assignment.attempts and is_absent:
                self.warn_once(self._absence(assignment), NetworkTrouble)
        may_rest = is_in_group(self._context.chain.access) and self._blockless_seconds < RESTING_SECONDS
        is_offline = not (is_online or may_rest)
        if is_offline or not has_calls or awaits_money or any(map(_is_occupied, answering)):
            self.stalled_seconds = 0.0
        elif is_online:
            self.stalled_seconds += seconds

    @property
    def is_stalled(self) -> bool:
        """Whether the job has waited long enough for its miners, or for the network."""
        is_answered = any(each.inbox.is_answering for each in self._assignments)
        # Only after this time without a block does the job know that its own machine is offline.
        patience = max(self._lifecycle.config.patience, 0 if is_answered else 2 * BLOCK_SECONDS_MAX)
        patience += self._context.chain.confirmation_wait_seconds
        # By then the deadline has passed, and the miners have deleted the results that they kept.
        is_cut_off = self._blockless_seconds > self._job_seconds + OFFLINE_SECONDS
        return self.stalled_seconds > patience or is_cut_off

    def warn_once(self, message: str, kind: type[UserWarning]) -> None:
        """Give a warning, unless the job has given it before."""
        if self._warned.claim(message):
            self._context.warn(message, kind)

    def absences(self) -> list[str]:
        """Say which miners have open orders but do not answer, and what the user can do."""
        return [
            self._absence(each) for each in self._assignments if each.attempts and not each.channel.is_ready
        ]

    def _absence(self, assignment: PrepaidAssignment) -> str:
        channel = assignment.channel
        problem = f"does not answer ({channel.reason})" if channel.reason else "does not answer"
        if channel.is_over:
            problem = f"has left the job: {channel.reason}"
        return absence(channel.claimant.miner, len(assignment.attempts), problem, self._context.folder)


def absence(miner: Address, calls: int, problem: str, folder: str) -> str:
    """Describe a miner that may have charged for calls whose results are out of reach."""
    address = checksum_address(miner)
    return (
        f"miner {machine_name(miner)} has {calls:,} prepaid calls, but {problem}. Try again when it is back. "
        "To pay other miners for these calls, end the script and run "
        f"`noria job collect {folder} --forget {address}`"
    )


def _is_occupied(assignment: PrepaidAssignment) -> bool:
    """Return whether a miner is receiving a call's files, or has accepted a call."""
    return any(each.moved for each in assignment.channel.up.transfers) or any(
        each.is_accepted for each in assignment.attempts.values()
    )
