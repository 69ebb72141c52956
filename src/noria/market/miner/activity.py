"""Tells members who runs what on this miner, and carries out its owner's orders."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from typing import Final

import structlog

from noria.bindings.typed_data import signer_of
from noria.market.messages import (
    LISTED_JOBS_MAX,
    NAME_CHARACTERS_MAX,
    NAMES_MAX,
    NOT_MEMBER,
    OWNER_ENDED,
    AccountName,
    AskActivity,
    Drain,
    EndJob,
    JobActivity,
    MachineActivity,
    UnitTally,
    activity_digest,
)
from noria.market.miner.admission import Declined
from noria.market.miner.assignment import Assignment
from noria.market.miner.assignment_table import AssignmentTable
from noria.market.miner.context import MinerContext
from noria.market.miner.pause import Pause
from noria.market.miner.scheduling.waits import CallWait, WaitReason, grouped
from noria.market.miner.units import UnitStage
from noria.primitives.types import Address

CHECKS_MAX: Final = 16
"""Most concurrent checks of membership. Any stranger can cause one."""

_log = structlog.get_logger(__name__)


class ActivityServer:
    """Answers `AskActivity`, `Drain` and `EndJob`.

    Attributes
    ----------
    read_names
        Returns the names of the accounts that this machine has invited. It runs in a thread.
    reads
        How many requests for parts of results the miner has served.
    """

    def __init__(self, context: MinerContext, assignments: AssignmentTable) -> None:
        self._context = context
        self._assignments = assignments
        self._checks = asyncio.Semaphore(CHECKS_MAX)
        self.read_names: Callable[[], Mapping[Address, str]] = dict
        self.reads = 0

    async def answer(self, request: AskActivity, peer: str) -> MachineActivity:
        """Return the machine's activity and apply any order, or raise `Declined` or `ChainAccessError`."""
        await self._check_sender(request, peer)
        names = await asyncio.to_thread(self.read_names)
        # Nothing is awaited from here on, so no unit starts between the description and the order.
        activity = self._describe(names)
        if isinstance(request, Drain):
            self._pause().drain(request.seconds)
        elif isinstance(request, EndJob):
            self._end_job(request, activity)
        return activity

    async def _check_sender(self, request: AskActivity, peer: str) -> None:
        signer = self._context.signer
        account = signer_of(activity_digest(signer.genesis_root, peer), request.signature)
        if account == signer.key.address:
            return
        if isinstance(request, Drain | EndJob):
            raise Declined("wrong-signature", "only this miner's own account may order that")
        if self._checks.locked():
            raise Declined("busy", "too many concurrent AskActivity requests: try again later")
        is_member = self._context.is_member
        async with self._checks:
            if account is None or is_member is None or not await is_member(account):
                raise Declined(NOT_MEMBER, "only the members of a group see who runs what")

    def _pause(self) -> Pause:
        assert self._context.pause is not None, "a node gives each miner a pause"
        return self._context.pause

    def _describe(self, names: Mapping[Address, str]) -> MachineActivity:
        scheduler = self._assignments.scheduler
        assignments = [active.assignment for active in self._assignments]
        rest = "this miner is paused" if self._pause().notice else scheduler.rest
        listed = islice(names.items(), NAMES_MAX)
        host = self._context.native
        return MachineActivity(
            machine=self._context.machine_name,
            cores=scheduler.workers,
            rest=rest or "",
            undelivered=sum(map(_undelivered, assignments)),
            jobs=self._jobs(assignments)[:LISTED_JOBS_MAX],
            names=[AccountName(account, name[:NAME_CHARACTERS_MAX]) for account, name in listed],
            reads=self.reads,
            labels=self._context.labels,
            native=None if host is None else host.use,
        )

    def _jobs(self, assignments: Sequence[Assignment]) -> list[JobActivity]:
        now = time.monotonic()
        running = defaultdict[tuple[int, bytes, bool], list[tuple[int, float]]](list)
        waiting = defaultdict[tuple[int, bytes, bool], list[tuple[int, float]]](list)
        waits = defaultdict[int, list[CallWait]](list)
        detached = {each.record.job for each in assignments if each.is_detached}
        scripts: dict[int, str] = {}
        for assignment in assignments:
            key = assignment.record.job, assignment.principal, assignment.is_native
            waits[assignment.record.job] += self._assignments.scheduler.waits(assignment)
            waits[key[0]] += [CallWait(unit.number, WaitReason.PACKAGES) for unit in assignment.installing]
            for unit in assignment.units.values():
                # A started unit may still wait, for a worker, for packages or for a machine of the cluster.
                if unit.state is UnitStage.RUNNING and unit.spent_seconds:
                    running[key].append((unit.cores, unit.spent_seconds))
                elif unit.state in (UnitStage.QUEUED, UnitStage.RUNNING):
                    waiting[key].append((unit.cores, now - unit.ordered_seconds))
        if self._context.native is not None:
            scripts = self._context.native.script_names()
            grants = self._context.grants
            for call in self._context.native.orphans():
                owner = None if grants is None else grants.principal(call.requester)
                running[call.job, owner or call.requester, True].append(
                    (call.cores, now - call.begun_seconds)
                )
        return [
            JobActivity(
                *key,
                _tally(running[key]),
                _tally(waiting[key]),
                waits=grouped(waits[key[0]], now=0),
                is_detached=key[0] in detached,
                script=scripts.get(key[0], ""),
            )
            for key in sorted({*running, *waiting})
        ]

    def _end_job(self, request: EndJob, activity: MachineActivity) -> None:
        job = request.job
        found = [active.assignment for active in self._assignments if active.assignment.record.job == job]
        if not found and all(each.job != job for each in activity.jobs):
            raise Declined("unknown-job", f"this miner does not work for job {job}")
        message = f"the owner of {activity.machine} has ended this job's work there"
        if request.reason:
            message += f": {request.reason}"
        _log.info("owner_ends_job", job=job, reason=request.reason)
        for assignment in found:
            self._pause().bar(job, assignment.record.agreement_hash, message)
            unfinished = [unit.number for unit in assignment.units.values() if unit.finished is None]
            self._assignments.scheduler.cancel(assignment, unfinished, OWNER_ENDED, message)
            self._assignments.release(assignment)
        if self._context.native is not None:
            self._context.native.end_orphans(job)
        self._assignments.scheduler.fill()


def _tally(units: Sequence[tuple[int, float]]) -> UnitTally:
    """Sum up units, given the cores and the age of each."""
    oldest = max((seconds for _, seconds in units), default=0)
    return UnitTally(len(units), sum(cores for cores, _ in units), int(oldest))


def _undelivered(assignment: Assignment) -> int:
    # A driver has no cores. It runs for days, and starts again with the node.
    started = sum(unit.cores > 0 and not unit.is_queued for unit in assignment.units.values())
    is_awaited = not (assignment.is_detached or assignment.closing)
    return started - len(assignment.installing) + (len(assignment.results) if is_awaited else 0)
