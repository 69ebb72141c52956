"""Decide whether a stored result was verified as well as this run demands.

An executor has three options against miners that lie. ``replicas`` is the number of miners that run each
unit. ``sample`` is the share of the units that this machine runs again, and ``audit`` the share that a second
miner runs again. The client records the bans of miners in the *journal*, its database of all the user's jobs.
A ban holds on one chain, which is identified by the hash `genesis_root`.
"""

from __future__ import annotations

import math
import os
import time
from contextlib import closing
from typing import TYPE_CHECKING, Final

import msgspec

from noria.client.resume.folder import ResumeFolder
from noria.market.requester.verification.policy import SAMPLE, VerificationPolicy
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.primitives.types import Address, Hash32

if TYPE_CHECKING:
    from noria.market.requester.status import JobView

WEAKER: Final = "weaker checks"
UNAUDITED: Final = "unfinished or failed audits"
BANNED: Final = "a banned miner"
CONTRADICTED: Final = "a result that a second run did not confirm"


class VerificationRecord(msgspec.Struct, frozen=True, array_like=True):
    """How a stored result was verified: its run's id, the options ``sample`` and ``audit``, and when.

    `at` is the Unix time at which the result was saved. A miner's result `is_unsigned` if it has returned
    ahead of a long call in its unit.
    """

    run: bytes
    sample: float
    audit: float
    at: float
    is_unsigned: bool = False


class ReuseChecks:
    """Refuses stored results that were verified less well than this executor demands.

    It also refuses results whose audits never ended well, and those of miners that were banned later. A local
    executor has no `policy`, and reuses only results that this machine has computed.
    """

    def __init__(self, folder: ResumeFolder, policy: VerificationPolicy | None) -> None:
        self.run = os.urandom(16)
        self._query = folder.database.query
        self._policy = policy
        self._bans: dict[Hash32, dict[Address, float]] = {}
        self._chains: set[Hash32] = set()
        self._trusted: set[tuple[Hash32, Address]] = set()

    def of(self, result: VerifiedResult) -> VerificationRecord:
        """Return how a new result was checked."""
        self._chains.update(signed.receipt.genesis_root for signed in result.replicas)
        policy = self._policy
        if policy is None:
            return VerificationRecord(self.run, 0, 0, time.time())
        return VerificationRecord(self.run, policy.sample, policy.audit, time.time(), not result.replicas)

    def void(self, unit: bytes) -> None:
        """Keep later runs from reusing this run's result of a unit, whether or not it is saved yet."""
        self._query("insert or ignore into void values (?, ?)", self.run, unit)

    def rerun_reason(self, checked: VerificationRecord, result: VerifiedResult) -> str:
        """Return why a stored result must run again; empty if it need not."""
        # This machine has computed the result itself, so it depends on no miner.
        if result.own_run or not (result.replicas or checked.is_unsigned):
            return ""
        policy = self._policy
        count = max(1, len(result.replicas))
        if policy is None or count < policy.replicas:
            return WEAKER
        # The default sample says next to nothing about one result, and is not worth paying for all again.
        if checked.sample < policy.sample and policy.sample > SAMPLE:
            return WEAKER
        # Two replicas check every call, and so satisfy any share of audits.
        if count == 1 and checked.audit < policy.audit:
            return WEAKER
        # An audit can void a result until its job closes, so only `conclude` marks a run as audited.
        if checked.audit and not self._query("select 1 from audited where run = ?", checked.run):
            return UNAUDITED
        if self._query("select 1 from void where run = ? and unit = ?", checked.run, result.unit_id):
            return CONTRADICTED
        return BANNED if self.is_banned(checked, result) else ""

    def is_banned(self, checked: VerificationRecord, result: VerifiedResult) -> bool:
        """Return whether a stored result depends on a miner that was banned later. Else trust its miners."""
        if result.own_run:
            return False
        miners = {(signed.receipt.genesis_root, signed.receipt.miner) for signed in result.replicas}
        # A ban that has expired since still counts. Only one that ended before the result does not.
        if any(self._banned_until(*miner) > checked.at for miner in miners):
            return True
        self._trusted |= miners
        return False

    def conclude(self, view: JobView | None, *, is_interrupted: bool) -> list[Address]:
        """Store the verdicts of a closed job. Return the miners of reused results that are banned by now."""
        if view is not None and view.audit:
            # `problem` is an error of the job that persists. `corrected` and `unchecked` count the results
            # that came under suspicion after they were returned, and then changed or could not run again.
            has_failed = is_interrupted or view.problem or view.corrected or view.unchecked
            if not has_failed:
                self._query("insert or ignore into audited values (?)", self.run)
        self._bans = {chain: self._read_bans(chain) for chain in self._chains}
        return [miner for chain, miner in self._trusted if self._banned_until(chain, miner) > time.time()]

    def _banned_until(self, chain: Hash32, miner: Address) -> float:
        if chain not in self._bans:
            self._bans[chain] = self._read_bans(chain)
        return self._bans[chain].get(miner, 0)

    def _read_bans(self, chain: Hash32) -> dict[Address, float]:
        """Copy the journal's bans, also the expired ones, because the folder may outlive the journal."""
        from noria.market.requester.journal import BAN_SECONDS, JobJournal

        with closing(JobJournal()) as journal:
            for miner, ban in journal.bans(chain, math.inf).items():
                self._query("insert or ignore into bans values (?, ?, ?)", chain, miner, ban.at + BAN_SECONDS)
        return dict(self._query("select miner, max(until) from bans where chain = ? group by miner", chain))
