"""Keep the calls of a group's job that fit no hired machine that is awake, while another may come."""

from __future__ import annotations

import math
from typing import Final

from noria.market.requester.lifecycle.job import JobLifecycle
from noria.native.assignment.attempts import NativeUnit
from noria.native.assignment.state import NativeAssignment
from noria.native.job.recruiting import Recruiter
from noria.native.job.units import NativeUnitTable
from noria.native.matchmaking.search import no_machine
from noria.native.matchmaking.sleepers import AwaitedMachine
from noria.native.matchmaking.software import has_software
from noria.primitives.types import Address

ASLEEP_SECONDS: Final = 20.0
"""A hired miner counts as asleep after this long, which spares the user a message for a quick restart."""


class SleeperWait:
    """Lets such calls wait without any money or room, and fails them when nobody is left to wait for."""

    def __init__(
        self, lifecycle: JobLifecycle[NativeAssignment], units: NativeUnitTable, recruiter: Recruiter
    ) -> None:
        self._lifecycle = lifecycle
        self._assignments = lifecycle.roster.current
        self._units = units
        self._recruiter = recruiter
        self._sleepers = recruiter.hiring.sleepers

    def takes(self, unit: NativeUnit, fitting: list[NativeAssignment], problems: dict[Address, str]) -> bool:
        """Return whether a unit with these `candidates` cannot be placed, so that it waits or has failed."""
        replicas = self._lifecycle.config.replicas
        count = replicas - len(unit.attempts)
        asleep = [each for each in fitting if self._absent_seconds(each) >= ASLEEP_SECONDS]
        missing = count - (len(fitting) - len(asleep))
        has_failed = missing > 0 and self._has_failed(unit)
        if missing <= 0 or (has_failed and len(fitting) >= count):
            unit.sleepers = ()
            return False
        # Nothing is decided until a round has ended, because a sleeper may have woken since the last one.
        if self._recruiter.may_hire(unit) or self._recruiter.is_due:
            return True
        machines, reasons = self._judge(unit, asleep)
        problems = problems | self._recruiter.shortfalls(unit) | reasons
        unit.sleepers = self._sleepers.wait_for(unit.call, [] if has_failed else machines, missing, problems)
        if not unit.sleepers:
            self._units.fail(unit, no_machine(problems, replicas))
        return True

    def _absent_seconds(self, assignment: NativeAssignment) -> float:
        since = assignment.channel.down_since
        return 0.0 if since is None else self._lifecycle.clock() - since

    def _has_failed(self, unit: NativeUnit) -> bool:
        """Return whether a miner that stays could not run a call. A sleeper would probably do no better."""
        staying = (each for each in self._assignments if not (each.is_closing or each.channel.is_over))
        return any(each.claimant.miner in unit.problems for each in staying)

    def _judge(
        self, unit: NativeUnit, asleep: list[NativeAssignment]
    ) -> tuple[list[AwaitedMachine], dict[Address, str]]:
        """Return the sleepers that a unit may wait for, and why it would not wait for the others."""
        machines, problems = self._sleepers.judge(unit.call, unit.work, unit.added_at)
        # A hired miner's offer is known, so only `asleep` says whether it fits.
        hired = {each.claimant.miner for each in self._assignments if each.has_offer.is_set()}
        problems = {miner: problem for miner, problem in problems.items() if miner not in hired}
        machines = [each for each in machines if self._recruiter.has_seat_for(each.miner)]
        for each in asleep:
            miner = each.claimant.miner
            if has_software(each.software, unit.call):
                # The watchdog limits this wait, like that for any other turn.
                machines.append(AwaitedMachine(miner, is_sure=True, since=math.inf))
                continue
            verdict = self._sleepers.judge_one(
                miner, unit.call, unit.work, unit.added_at, absent_seconds=self._absent_seconds(each)
            )
            if isinstance(verdict, str):
                problems[miner] = verdict
            else:
                machines.append(verdict)
        return machines, problems
