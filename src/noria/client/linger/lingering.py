"""Adopt a lingering job at an executor's start, and leave it to its guard at the end.

Each stored state is used once: the transaction that claims a job deletes it. A job whose adopter dies can
therefore only be closed, and no script ever continues from stale totals.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Container
from contextlib import AbstractContextManager, ExitStack, suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final, Protocol, TypeAlias

import msgspec

from noria.bindings.court.views import read_conviction
from noria.bindings.market.values import ChainAssignment, JobState
from noria.bindings.market.views import read_eligible_price
from noria.bindings.sending import CLOSING_GAS_WEI
from noria.client.job.guard import Guard
from noria.client.linger.option import AGE_SECONDS_MAX
from noria.market.requester.job import JobRunner
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import JobJournal, JournalError, StoredJob
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.lifecycle.parking import ParkedJob
from noria.market.requester.machine_names import machine_of
from noria.market.requester.status import ADOPTED, LINGERING, JobView
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Wei
from noria.primitives.voice import LOGGER


class _LingeringRunner(Protocol):
    """A verified or a native job. Its assignments have ``is_clean`` and ``parked``."""

    @property
    def lifecycle(self) -> JobLifecycle[Any]: ...
    @property
    def is_at_rest(self) -> bool: ...
    def view(self) -> JobView: ...


class LingerHandover:
    """One executor's part in lingering: it adopts a job if one fits, and later leaves its job open.

    The job's event loop calls `claim`, `attach` and `close`, in this order.

    Parameters
    ----------
    seconds
        How long the job lingers.
    max_price
        The user's highest price; None for the default.
    guarded
        Starts the guard of a job.
    warn
        Receives a finding that concerns the job's earlier programs.
    """

    def __init__(
        self,
        journal: JobJournal,
        seconds: float,
        max_price: int | None,
        guarded: Callable[[JobConfig], AbstractContextManager[Guard | None]],
        warn: Callable[[str], None],
    ) -> None:
        self._journal = journal
        self._seconds = seconds
        self._max_price = max_price
        self._guarded = guarded
        self._warn = warn
        self._stack = ExitStack()
        self._guard: Guard | None = None
        self._claimed: tuple[int, LingerState] | None = None
        self._opened_at = time.time()
        self._until: float | None = None

    async def claim(
        self, config: JobConfig, chain: JobContract, objection: Objection | None = None
    ) -> JobConfig | None:
        """Take a lingering job with these terms, and return its configuration; None if there is none."""
        journal = self._journal
        root = config.domain.genesis_root
        terms = terms_of(config, self._max_price)
        for stored in journal.lingered(chain.requester):
            snapshot = self._snapshot(stored) if stored.is_lingering and stored.chain == root else None
            if snapshot is None or snapshot.terms != terms:
                continue
            reason = await reason_not_to_adopt(snapshot, config, chain, journal.bans(root))
            if reason := reason or (await objection(snapshot) if objection else ""):
                LOGGER.info("job %s is not adopted: %s", stored.number, reason)
                journal.ask_close(stored.id)
                continue
            adopted = snapshot.job.configure(config)
            with ExitStack() as stack:
                # The job must have a guard at every moment. The claim dismisses the earlier guard, so the new
                # one starts first. If the claim fails, the stack ends it again.
                guard = stack.enter_context(self._guarded(adopted))
                if (row := self._take(stored, snapshot, config)) is not None:
                    self._stack = stack.pop_all()
                    self._guard = guard
                    self._claimed = row, snapshot
                    self._opened_at = snapshot.opened_at
                    return adopted
        return None

    def _snapshot(self, stored: StoredJob) -> LingerState | None:
        try:
            return msgspec.json.decode(self._journal.snapshot(stored.id), type=LingerState)
        except (msgspec.DecodeError, UnicodeDecodeError):
            return None  # Another script has claimed the job, or another release wrote this.

    def _take(self, stored: StoredJob, snapshot: LingerState, config: JobConfig) -> int | None:
        """Claim a job in the journal, and return this script's new row; None if the claim fails."""
        try:
            last = msgspec.json.decode(stored.view or b"", type=JobView)
        except (msgspec.DecodeError, UnicodeDecodeError):
            return None
        first = JobView(
            "running",
            last.requester,
            last.budget,
            last.max_price,
            last.miners,
            last.replicas,
            job=last.job,
            assignments=snapshot.job.inherited_assignments(),
            spent_earlier=str(int(last.spent_earlier) + int(last.spent)),
        )
        return self._journal.claim(
            stored.id,
            title=config.title,
            node=config.node,
            last_view=msgspec.json.encode(msgspec.structs.replace(last, state=ADOPTED)),
            first_view=msgspec.json.encode(first),
        )

    def attach(self, runner: _LingeringRunner) -> None:
        """Let a new runner continue the claimed job, if any, and linger at its end."""
        lifecycle = runner.lifecycle
        if self._claimed is None:
            self._guard = self._stack.enter_context(self._guarded(lifecycle.config))
        else:
            row, snapshot = self._claimed
            try:
                lifecycle.adopt(snapshot.job, snapshot.job.plan.budget)
            except JournalError:
                # The earlier guard has left, and a full disk may also refuse the release below. The new guard
                # therefore stays, so that it closes the job.
                if self._guard is not None:
                    self._guard.stays = True
                self.close()
                self._journal.release(row)
                raise
            self._stack.callback(self._report_findings, runner)
        lifecycle.park(partial(self._leave, runner))

    def _leave(self, runner: _LingeringRunner) -> bool:
        """Hand the finished job to its guard. Return False if it must be closed instead."""
        lifecycle = runner.lifecycle
        until = min(time.time() + self._seconds, self._opened_at + AGE_SECONDS_MAX)
        if self._guard is None or until <= time.time():
            return False
        if reason := reason_not_to_linger(runner):
            LOGGER.info("job %s does not linger: %s", lifecycle.number, reason)
            return False
        snapshot = linger_state_of(runner, terms_of(lifecycle.config, self._max_price), self._opened_at)
        if not lifecycle.writer.hand_over(runner.view, self._guard.pid, until, msgspec.json.encode(snapshot)):
            return False
        self._guard.stays = True
        self._until = until
        return True

    def _report_findings(self, runner: _LingeringRunner) -> None:
        """Warn if this script has banned a miner whose results earlier scripts have accepted."""
        assignments = runner.lifecycle.roster.current
        caught = [each for each in assignments if each.budget.is_banned and each.budget.earlier]
        if not caught:
            return
        names = "see `noria job list`"
        with suppress(JournalError):
            earlier = self._journal.with_key(runner.lifecycle.config.session_key.secret)[:-1]
            names = ", ".join(dict.fromkeys(each.title for each in earlier))
        miner = machine_of(caught[0].view().miner)
        self._warn(
            f"the banned miner {miner} also worked for the earlier programs of job "
            f"{runner.lifecycle.number} ({names}). Their results passed their checks, and are not checked "
            "again: run them again if you doubt them"
        )

    def final_view(self, view: JobView) -> JobView:
        """Return the job's last snapshot, which says whether it lingers."""
        if self._until is None:
            return view
        return msgspec.structs.replace(view, state=LINGERING, linger_seconds=self._until - time.time())

    def close(self) -> None:
        """End the guard, or let it begin to wait if the job lingers."""
        self._stack.close()


# What a lingering job stores, and the rules for leaving a job and for adopting one.


FORMAT: Final = 1
UNUSED_PART: Final = 4
"""A job lingers only if its unused caps hold at most the budget divided by this, or what a new job's hold.

Money cannot leave a cap, so the next script could spend that part only on these very miners.
"""


class LingerState(msgspec.Struct, frozen=True):
    """What the journal stores of a lingering job, so that the next script can continue it.

    `terms` comes from `terms_of`, `opened_at` is a Unix time, and `caps` has each miner's cap in wei.
    """

    terms: bytes
    opened_at: float
    caps: tuple[int, ...]
    job: ParkedJob

    @property
    def spent(self) -> list[int]:
        """The wei that each miner has earned."""
        return [each.earlier.wei for each in self.job.channels if each.earlier is not None]


Objection: TypeAlias = Callable[[LingerState], Awaitable[str]]
"""Returns a further reason not to adopt a job; empty if there is none."""


def terms_of(config: JobConfig, max_price: int | None) -> bytes:
    """Return the settings that two scripts must have in common to share a job.

    `max_price` is the user's own value or None, because the default moves with the floor price.
    """
    plan = msgspec.to_builtins(replace(config.plan, share=Wei(0), max_price=max_price or 0))
    # The outcome of the draw is no setting: an adopter accepts the miners that the job has.
    del plan["drawn"], plan["spares"]
    if config.rules.is_native:
        # Such a job may hire further miners, so its adopter compares those that it has in the end.
        del plan["named"], plan["miners"]
    discards_dearest = config.draw is not None and config.draw.floor is not None
    checks = [config.sample, config.audit, config.rules, config.court]
    return msgspec.json.encode([FORMAT, plan, *checks, config.may_grow, config.choose, discards_dearest])


def linger_state_of(runner: _LingeringRunner, terms: bytes, opened_at: float) -> LingerState:
    """Return the state to store for a job that has no `reason_not_to_linger`."""
    assignments = runner.lifecycle.roster.current
    channels = tuple(each.parked() for each in assignments)
    job = msgspec.structs.replace(runner.lifecycle.parked(), channels=channels)
    return LingerState(terms, opened_at, tuple(each.budget.cap for each in assignments), job)


def reason_not_to_linger(runner: _LingeringRunner) -> str:
    """Return why a job that has ended must close; empty if it may linger."""
    view = runner.view()
    plan = runner.lifecycle.config.plan
    budget = runner.lifecycle.budget
    if not runner.is_at_rest:
        return "it was interrupted, or the chain may still change it"
    if view.failed or view.stopped or view.substituted:
        return "its miners have not finished all units"
    if view.invalid or (isinstance(runner, JobRunner) and runner.scheduler.counts.disputes):
        return "its miners have disagreed"
    if budget.total != plan.budget:
        return "it was topped up"
    unused = sum(each.cap - each.received for each in budget.assignments.values())
    if unused > max(plan.budget // UNUSED_PART, plan.share * plan.miners):
        return "too much of its budget is bound to single miners"
    if view.balance is not None and int(view.balance) < CLOSING_GAS_WEI:
        return "the wallet may lack the gas to close it later"
    if not all(each.is_clean for each in runner.lifecycle.roster.current):
        return "a miner is lost or has open business"
    # The court's cover is per miner and job, so all scripts share it. Leave the next one at least half.
    if any(
        each.cover is not None and 2 * each.received >= each.cover for each in budget.assignments.values()
    ):
        return "it has used half of what the court refunds"
    return ""


async def reason_not_to_adopt(
    snapshot: LingerState, config: JobConfig, chain: JobContract, banned: Container[Address]
) -> str:
    """Return why a program with equal terms must open its own job; empty if it may adopt this one."""
    parked = snapshot.job
    budget = config.plan.budget
    job, rows, balance = await asyncio.gather(
        chain.job(parked.number), chain.assignments(parked.number), chain.balance()
    )
    key = PrivateKey(parked.session_key).address
    if job is None or job.state is not JobState.ASSIGNED or not job.is_of(chain.requester, key):
        return "it is closed or reverted"
    hired = [(row.miner, row.price + job.royalty, row.cap) for row in rows]
    if hired != [
        (each.miner, each.price, cap) for each, cap in zip(parked.channels, snapshot.caps, strict=True)
    ]:
        return "its miners, prices or caps have changed"
    # The job must hold what earlier scripts have spent, plus this script's whole budget. It holds its free
    # money and its caps, which include that spending. The wallet pays the difference later.
    refill = sum(snapshot.spent) + budget - job.free - sum(snapshot.caps)
    if refill < 0:
        return "it holds more than the budget"
    if balance < refill + CLOSING_GAS_WEI:
        return "the wallet cannot refill it"
    # A job that names its miners cannot draw another one when a miner's cover is used up.
    if config.plan.named and config.cover and max(snapshot.spent) + budget > config.cover.rules.cover:
        return "the court would not cover the budget"
    if any(each.miner in banned or each.price > config.plan.max_price for each in parked.channels):
        return "a miner is banned or too dear"
    if not all(await asyncio.gather(*(_is_in_good_standing(row, config, chain) for row in rows))):
        return "a miner is convicted, or can no longer be drawn"
    return ""


async def _is_in_good_standing(row: ChainAssignment, config: JobConfig, chain: JobContract) -> bool:
    if config.cover is not None and await read_conviction(chain.access, row.job, row.k) is not None:
        return False
    return bool(config.plan.named) or await read_eligible_price(chain.access, row.miner) is not None
