"""Keeps a replica up to date, and sends the calls that protect the child's money."""

from __future__ import annotations

import asyncio
import itertools
import random
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Final, NoReturn

import structlog

from noria._core import StoreError
from noria.bindings.access import CallReverted, ChainAccessError
from noria.bindings.sending import TransactionSender
from noria.childchain.follower import duties as due
from noria.childchain.follower.calls import HubCaller
from noria.childchain.follower.duties import Action, Duty
from noria.childchain.follower.missing import removal
from noria.childchain.hub.periods import Deadline, answer_end
from noria.childchain.messages import Batch
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.checks import Fault
from noria.primitives.concurrency.background import stop_tasks

IN_FLIGHT_MAX: Final = 16
"""Most transactions in flight for each duty, so that a flood of proofs never holds up a challenge."""
FAILURES_MAX: Final = 1_024
POLL_SECONDS: Final = 1.0
CHECK_SECONDS: Final = 3.0
"""A follower that is behind attends to its duties at this interval."""
RETRY_SECONDS: Final = 3.0
IDLE_SECONDS: Final = 3
"""A main chain counts as idle if it has no block this long after the end of a period."""
HESITATION_SHARE: Final = 8
HESITATION_SECONDS_MAX: Final = 600
"""A call that others may make too waits at random: up to an eighth of ``ANSWER``, and at most this."""

_SHARED: Final = Duty.PROVE | Duty.SLASH | Duty.FINALIZE | Duty.HALT | Duty.ESCAPE
_CONCURRENT: Final = Duty.CHALLENGE | Duty.PROVE | Duty.REFUND
"""The challenge of a missing batch is not among them: its limit counts only those that are in a block."""
_CAUSE_BLOCK: Final = Action(Duty.NONE)

_log = structlog.get_logger(__name__)


class Follower:
    """The loop that keeps a child's replica current, and sends the calls to the hub that its duties require.

    Parameters
    ----------
    sender
        The account that pays. Without one, the follower only reports faults.
    report
        Receives one line for each call, fault and failure. By default they are logged.
    clock
        Returns the Unix time. With it, followers hesitate so that they rarely pay for the same call, and an
        idle development chain is made to mine when a period ends. Without it, only blocks drive the follower.

    Attributes
    ----------
    escape_until
        Halt and escape only until this many entries are taken.
    finalize_until
        Finalise only up to this batch.
    """

    def __init__(
        self,
        replica: Replica,
        sender: TransactionSender | None = None,
        duties: Duty = Duty.NONE,
        *,
        report: Callable[[str], None] | None = None,
        clock: Callable[[], float] | None = None,
    ) -> None:
        self.replica = replica
        self.duties = duties
        self.escape_until: int | None = None
        self.finalize_until: int | None = None
        self._caller = None if sender is None else HubCaller(replica, sender)
        self._report = report or self._log
        self._clock = clock
        self._stepping = asyncio.Lock()
        self._running: dict[Action, asyncio.Task[None]] = {}
        self._failed: dict[Action, float] = {}
        """When actions failed. They are tried again at the next head, or after `RETRY_SECONDS`."""
        self._problems: dict[Duty, str] = {}
        self._turns: dict[Duty, tuple[Action | None, float]] = {}
        """For each duty, the action that hesitates and until when. None: this follower made the last call."""
        self._faults: tuple[Fault | None, ...] = ()
        self._head_seen = (b"", 0.0)
        self._missed: tuple[Batch, int] | None = None
        """The batch that the replica lacks, and since when on the main chain's clock."""

    @property
    def problem(self) -> str | None:
        """Why a call that is still due has failed, or why the main chain cannot be read."""
        return next(iter(self._problems.values()), None)

    @property
    def removal(self) -> Action | None:
        """The next call that this follower will make against a missing batch."""
        if self._caller is None or self._missed is None:
            return None
        batch, since = self._missed
        action = removal(self.replica.history, batch, self._caller.account, since)
        return action if action is not None and action.duty in self.duties else None

    async def run(self) -> NoReturn:
        """Step at each block of the main chain. Only a failure of this machine's store ends it."""
        try:
            while True:
                try:
                    await self.step()
                    await self.replica.access.wait_head(self.replica.history.head.number, POLL_SECONDS)
                except ChainAccessError as error:
                    self._report_problem(Duty.NONE, f"cannot read the main chain: {error}")
                    await asyncio.sleep(POLL_SECONDS)
        finally:
            await self.close()

    async def settle(self) -> None:
        """Step until no transaction is in flight, and all that is due is done or has failed."""
        while True:
            await self.step()
            if not self._running:
                return
            await asyncio.wait(self._running.values())

    async def step(self) -> None:
        """Synchronise and start the calls that are due. Raises the errors of `Replica.sync`."""
        async with self._stepping:
            await self._step()
            while self.replica.is_behind:
                await self._step()

    async def shortage(self, locked: int) -> str | None:
        """Return a warning if this follower guards `locked` wei with too little money of its own."""
        if self._caller is None or Duty.CHALLENGE not in self.duties:
            return None
        return await self._caller.shortage(locked)

    async def close(self) -> None:
        """Stop waiting for the transactions in flight."""
        tasks = self._running.values()
        self._running = {}
        await stop_tasks(tasks)

    async def _step(self) -> None:
        # A call that ends during the sync stays listed, because the history may not show it yet.
        for action in [action for action, task in self._running.items() if task.done()]:
            self._running.pop(action).result()
        caller = self._caller
        collects = caller is not None and Duty.COLLECT in self.duties and await caller.is_worth_collecting()
        try:
            await self.replica.sync(self._report, limit_seconds=CHECK_SECONDS)
        except StoreError:
            self._act(collects)  # A batch that cannot be stored must not hold up the proofs of earlier ones.
            raise
        self._act(collects)

    def _act(self, collects: bool) -> None:
        self._observe()
        if self._caller is not None:
            self._start_due(self._caller, collects)

    def _observe(self) -> None:
        self._problems.pop(Duty.NONE, None)
        head = self.replica.history.head
        if head.hash != self._head_seen[0]:
            self._head_seen = (head.hash, self._now())
            self._failed.clear()
        oldest = self._now() - RETRY_SECONDS
        self._failed = {action: time for action, time in self._failed.items() if time > oldest}
        faults = tuple(dict.fromkeys((self.replica.first_fault, self.replica.fault, self.replica.unprovable)))
        for fault in faults:
            if fault is not None and fault not in self._faults:
                self._report(str(fault))
        self._faults = faults
        missing = self.replica.missing
        if missing is None:
            self._missed = None
        elif self._missed is None or self._missed[0] != missing.batch:
            # The head is old while the main chain is idle, or its node catches up.
            self._missed = (missing.batch, max(head.timestamp, int(self._now())))

    # ------------------------------------------------------------ choosing

    def _start_due(self, caller: HubCaller, collects: bool) -> None:
        replica = self.replica
        account = caller.account
        seen = Duty.NONE
        queues: tuple[Iterable[Action], ...] = (
            due.challenges(replica, account),
            filter(None, [self.removal]),
            due.proofs(replica, account) if Duty.PROVE in self.duties else (),
            itertools.islice(due.finalisations(replica, self.finalize_until), 1),
            due.exits(replica, account, self.escape_until),
            [Action(Duty.COLLECT)] if collects else (),
        )
        for queue in queues:
            for action in queue:
                if action.duty not in self.duties or not self._has_begun(caller, action.start):
                    continue
                if action.duty not in seen:
                    seen |= action.duty
                    self._draw_turn(action, account)
                if self._is_free(action.duty):
                    self._start(caller, action)
                elif action.duty in Duty.PROVE | Duty.REFUND:
                    break  # The rest of this queue has the same duty, and may be long.
        self._problems = {duty: problem for duty, problem in self._problems.items() if duty in seen}

    def _has_begun(self, caller: HubCaller, start: Deadline | None) -> bool:
        head = self.replica.history.head
        if start is None or start.has_passed(head):
            return True
        # Chains that count blocks in their periods produce blocks by themselves.
        if self._clock is not None and not self.replica.terms.block_seconds:
            now = self._clock()
            idle = now - self._head_seen[1]
            if idle >= IDLE_SECONDS and max(now, head.timestamp + idle) >= start.time + IDLE_SECONDS:
                self._start(caller, _CAUSE_BLOCK)
        return False

    def _draw_turn(self, first: Action, account: bytes) -> None:
        """Set a random delay for a call that other followers may make too, so that they rarely both pay.

        A new delay is drawn whenever another party has made the duty's previous call.
        """
        is_own = first.batch is not None and first.batch.operator == account
        # A development chain mines each call at once, so calls hardly collide.
        is_instant = self.replica.history.final_number == self.replica.history.head.number
        if self._clock is None or first.duty not in _SHARED or is_own or is_instant:
            self._turns.pop(first.duty, None)
            return
        turn = self._turns.get(first.duty)
        # Proofs have deadlines, so a party that answers slowly must not keep this follower waiting.
        if turn is None or (turn[0] not in (None, first) and first.duty is not Duty.PROVE):
            longest = min(self.replica.terms.answer_seconds / HESITATION_SHARE, HESITATION_SECONDS_MAX)
            self._turns[first.duty] = (first, self._clock() + random.SystemRandom().uniform(0, longest))

    def _is_free(self, duty: Duty) -> bool:
        if duty in self._turns and self._now() < self._turns[duty][1]:
            return False
        running = sum(action.duty is duty for action in self._running)
        return running < (IN_FLIGHT_MAX if duty in _CONCURRENT else 1)

    # ------------------------------------------------------------ calling

    def _start(self, caller: HubCaller, action: Action) -> None:
        if action not in self._running and action not in self._failed and len(self._failed) < FAILURES_MAX:
            self._running[action] = asyncio.create_task(self._attempt(caller, action))

    async def _attempt(self, caller: HubCaller, action: Action) -> None:
        try:
            done = await self._perform(caller, action)
        except ChainAccessError as error:
            self._turns.pop(action.duty, None)
            self._report_problem(action.duty, f"cannot {action}: {error}")
            self._failed[action] = self._now()
            return
        if action is not _CAUSE_BLOCK:
            self._problems.pop(action.duty, None)
            self._turns[action.duty] = (None, 0.0)
            self._report(f"done: {done}")

    async def _perform(self, caller: HubCaller, action: Action) -> Action:
        """Make a call and return the last one that was made for it."""
        history = self.replica.history
        if action is _CAUSE_BLOCK:
            await caller.cause_block()
        elif action.duty is Duty.FINALIZE:
            following = itertools.islice(
                due.finalisations(self.replica, self.finalize_until), 1, IN_FLIGHT_MAX
            )
            ready = [
                action,
                *(each for each in following if each.start and each.start.has_passed(history.head)),
            ]
            await caller.finalize([each.batch for each in ready if each.batch])
            return ready[-1]
        else:
            try:
                await caller.perform(action)
            except CallReverted:
                if not self._is_lost(action):
                    raise
                action = replace(action, duty=Duty.SLASH)
                await caller.perform(action)
        return action

    def _is_lost(self, refused: Action) -> bool:
        """Return whether a refused proof is overdue. Its challenge would block all withdrawals for ever."""
        if refused.duty is not Duty.PROVE or Duty.SLASH not in self.duties or refused.batch is None:
            return False
        history = self.replica.history
        challenge = history.challenge(refused.batch, refused.index)
        return challenge is not None and answer_end(history.terms, challenge).has_passed(history.head)

    def _report_problem(self, duty: Duty, problem: str) -> None:
        if self._problems.get(duty) != problem:
            self._problems[duty] = problem
            self._report(problem)

    def _now(self) -> float:
        return 0.0 if self._clock is None else self._clock()

    def _log(self, line: str) -> None:
        _log.info("child_follower", child=self.replica.child, message=line)
