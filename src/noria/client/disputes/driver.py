"""Takes a job's disputes as far as they can go: read the chain, take one step, repeat."""

from __future__ import annotations

import asyncio
import math
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from noria.account.providers.network_access import RequesterAccess
from noria.account.wallet import Wallet
from noria.bindings.access import ChainAccessError, Head, InsufficientFunds
from noria.bindings.court import calls
from noria.bindings.court.calls import COURT, ask_call
from noria.bindings.court.values import DRAW_GAS, Case, Stage
from noria.bindings.finality import FinalityWatch
from noria.bindings.sending import TransactionSender
from noria.client.disputes.reading import read_disputes
from noria.client.disputes.report import stage_text
from noria.client.disputes.values import Dispute, DisputeError, OwnCase, Stakes, State
from noria.client.job.setup import Connected, fund
from noria.market.requester.errors import NotFunded
from noria.market.requester.journal import JobJournal, StoredJob
from noria.primitives.concurrency.background import loop_time
from noria.primitives.disk.file_lock import try_lock
from noria.primitives.times import format_duration
from noria.primitives.types import Wei
from noria.primitives.voice import Once

Consent = Callable[[Dispute], Awaitable[bool]]
"""Decides whether a dispute's input may be published and its deposit paid."""

DEPOSIT_PERCENT: Final = 150
"""A consent covers this share of the deposit that was shown, because prices move before the case opens."""
ATTEMPTS: Final = 6
"""Failures after which a transaction is given up."""
CONFIRMATIONS: Final = 2
POLL_BLOCKS: Final = 8
STALL_SLOTS: Final = 180
"""Longest time without a block or without an answer from the node."""
FINALITY_EPOCHS: Final = 32
LOCK_SECONDS: Final = 900.0


class Pursuit:
    """Drives the disputes of one job to their end. It opens at most one case against each assignment.

    It may be killed at any time, and others may run beside it: the contract accepts each step only once.
    """

    def __init__(
        self,
        access: RequesterAccess,
        wallet: Wallet,
        journal: JobJournal,
        stored: StoredJob,
        consent: Consent,
        say: Callable[[str], None],
    ) -> None:
        self._access = access
        self._wallet = wallet
        self._stored = stored
        self._consent = consent
        self._say = say
        self._evidence = journal.evidence(stored.id)
        self._lock_path = journal.path.with_name(journal.path.name + "-disputes.lock")
        self._sender = TransactionSender(access, wallet.key)
        self._slot_seconds = access.facts.number("slot_seconds")
        self._allowed: dict[tuple[bytes, int], int] = {}
        """The highest deposit by `_subject`. A consent ends with its case, and survives a reorganisation."""
        self._failures = defaultdict[bytes, list[ChainAccessError]](list)
        self._problem = ""
        self._said = Once()
        self._sightings = defaultdict[tuple[int, int, bytes], FinalityWatch](lambda: FinalityWatch(access))
        """Where the job had each accused assignment, by its number, index and miner."""
        self._started = 0.0

    async def run(self) -> list[Dispute]:
        """Return the disputes when no step is left.

        Raises
        ------
        DisputeError
            If the chain stalls, or a transaction fails repeatedly.
        ChainAccessError
            If the node does not answer at the start.
        """
        first_head = await self._access.head()
        disputes = await self._read()
        for dispute in disputes:
            if dispute.state is State.READY:
                # The blocks can become final while the user decides.
                await self._sighting(dispute).is_final(first_head)
        for dispute in {_subject(each): each for each in disputes if each.state is State.READY}.values():
            await self._ask_user(dispute)
        self._started = answered = loop_time()
        was_active = False
        while True:
            try:
                head, disputes, steps = await self._take_turn()
                if steps:
                    was_active = True
                    await self._renew_consent(disputes)
                    await self._wait(head, steps)
                elif was_active:
                    # A short reorganisation may yet revert the last step.
                    await self._reach(head + CONFIRMATIONS)
                    was_active = False
                elif self._problem:
                    raise self._stopped(self._problem)
                else:
                    return disputes
                answered = loop_time()
            except ChainAccessError as error:
                if loop_time() - answered > STALL_SLOTS * self._slot_seconds:
                    raise self._stopped(str(error)) from error
                self._say_once("waiting for the node", f": {error}")
                await asyncio.sleep(self._slot_seconds)

    async def _read(self) -> list[Dispute]:
        return await read_disputes(self._access, self._stored, self._evidence)

    async def _take_turn(self) -> tuple[int, list[Dispute], list[Send | Wait]]:
        """Send at most one transaction. The lock saves two processes the gas of a duplicate."""
        with self._lock_path.open("a") as lock:
            deadline = loop_time() + LOCK_SECONDS
            while not try_lock(lock):
                if loop_time() > deadline:
                    raise self._stopped(f"another process does not release {self._lock_path}")
                self._say_once("taking turns with another dispute on this machine")
                await asyncio.sleep(self._slot_seconds)
            # Read first, so that the state below descends from this final block.
            final = await self._access.finalised_number()
            head = await self._access.head()
            disputes = await self._read()
            steps = list[Send | Wait]()
            self._problem = ""
            for dispute in disputes:
                step = next_step(dispute, head.number) or await self._opening(dispute, head, final)
                if isinstance(step, Send) and _is_hopeless(errors := self._failures[step.data]):
                    self._problem = f"{step.text} failed: {errors[-1]}"
                elif step is not None:
                    steps.append(step)
            if send := next((step for step in steps if isinstance(step, Send)), None):
                await self._send(send)
            return head.number, disputes, steps

    # ------------------------------------------------------------ opening a case

    async def _ask_user(self, dispute: Dispute) -> None:
        self._allowed.pop(_subject(dispute), None)
        if await self._consent(dispute):
            self._allowed[_subject(dispute)] = dispute.deposit * DEPOSIT_PERCENT // 100

    async def _renew_consent(self, disputes: list[Dispute]) -> None:
        for dispute in disputes:
            if dispute.state is State.READY and 0 < self._allowed.get(_subject(dispute), 0) < dispute.deposit:
                await self._ask_user(dispute)

    async def _opening(self, dispute: Dispute, head: Head, final: int) -> Send | Wait | None:
        evidence = dispute.evidence
        allowed = self._allowed.get(_subject(dispute))
        if dispute.state is not State.READY or allowed is None:
            return None
        assert evidence.input is not None
        if dispute.deposit > allowed:
            return Wait("the deposit has risen")
        if not await self._is_final(dispute, head, final):
            return Wait("waiting until the job's blocks are final, usually two or three epochs")
        data = ask_call(evidence.program, evidence.fuel_limit, evidence.input)
        return Send(f"opening a case about unit {evidence.receipt.unit_id.hex()[:8]}", data, allowed)

    def _sighting(self, dispute: Dispute) -> FinalityWatch:
        receipt = dispute.evidence.receipt
        return self._sightings[receipt.job, receipt.k, receipt.miner]

    async def _is_final(self, dispute: Dispute, head: Head, final: int) -> bool:
        """Return whether no reorganisation can take the assignment from this job.

        `head` and the number of the `final` block were read before the dispute.
        """
        assert dispute.stakes is not None
        # A job gets no assignment after it has closed.
        closed = dispute.stakes.closing_block
        if (closed is not None and closed <= final) or await self._sighting(dispute).is_final(head):
            return True
        if (
            loop_time() - self._started
            > FINALITY_EPOCHS * self._access.facts.number("epoch_slots") * self._slot_seconds
        ):
            raise self._stopped(f"the job's blocks did not become final in {FINALITY_EPOCHS} epochs")
        return False

    # ------------------------------------------------------------ sending and waiting

    async def _send(self, step: Send) -> None:
        self._say_once(step.text)
        try:
            if step.value:
                # Without a faucet's payment, the transaction reports the shortfall.
                with suppress(ChainAccessError, NotFunded):
                    await fund(Connected(self._access), self._wallet, Wei(step.value))
            await self._sender.send_call(COURT, step.data, step.value, gas=step.gas)
        except ChainAccessError as error:
            # Usually another account took the step first, which the next turn sees.
            self._failures[step.data].append(error)

    async def _wait(self, head: int, steps: list[Send | Wait]) -> None:
        facts = self._access.facts
        until = head + POLL_BLOCKS
        # The winners of a slot are Poisson-distributed, and one of them extends the chain.
        block_seconds = self._slot_seconds / -math.expm1(
            -facts.number("win_numerator") / facts.number("win_denominator")
        )
        for step in steps:
            block = step.block if isinstance(step, Wait) else None
            until = min(until, block or head + 1)
            if isinstance(step, Wait):
                self._say_once(
                    step.text, f" (about {format_duration((block - head) * block_seconds)})" if block else ""
                )
        await self._reach(max(until, head + 1))

    async def _reach(self, block: int) -> None:
        number = (await self._access.head()).number
        limit = STALL_SLOTS * self._slot_seconds
        deadline = loop_time() + limit
        while number < block:
            if loop_time() >= deadline:
                raise self._stopped(f"the chain has made no block for {format_duration(limit)}")
            if (newest := (await self._access.wait_head(number, 4 * self._slot_seconds)).number) > number:
                number = newest
                deadline = loop_time() + limit

    def _say_once(self, text: str, detail: str = "") -> None:
        if self._said.claim(text):
            self._say(text + detail)

    def _stopped(self, reason: str) -> DisputeError:
        return DisputeError(f"{reason}; continue with `noria job dispute {self._stored.number}`")


def _subject(dispute: Dispute) -> tuple[bytes, int]:
    return dispute.evidence.receipt.unit_id, dispute.case.number if dispute.case else 0


def _is_hopeless(errors: list[ChainAccessError]) -> bool:
    return len(errors) >= ATTEMPTS or any(isinstance(error, InsufficientFunds) for error in errors)


# The next step of a dispute that has a case.


@dataclass(frozen=True, slots=True)
class Send:
    """A transaction to the court."""

    text: str
    data: bytes = field(repr=False)
    value: int = 0
    gas: int | None = None


@dataclass(frozen=True, slots=True)
class Wait:
    """A wait for a block; None if its number is not known."""

    text: str
    block: int | None = None


def next_step(dispute: Dispute, head: int) -> Send | Wait | None:
    """Return what advances a dispute at block `head`, apart from opening a case."""
    receipt = dispute.evidence.receipt
    stakes = dispute.stakes
    case = dispute.case
    if stakes is None or case is None:
        return None
    name = f"case {case.number}"
    if dispute.state is State.OPEN:
        return _open_step(case, head)
    if dispute.state is State.PROVEN and stakes.can_convict:
        # This also settles the case.
        return Send(f"{name}: convicting the miner", calls.convict_call(receipt, dispute.evidence.signature))
    # Settling a case without a result would only burn its deposit.
    if case.stage is Stage.OVER and case.asker == stakes.requester and case != dispute.failed:
        return _settling(case)
    if dispute.conviction is None:
        return None
    steps = [step for own in dispute.own_cases if (step := _own_step(own, stakes, head))]
    if dispute.conviction.due and stakes.available // 2:
        steps.append(Send(f"{name}: collecting the refund", calls.collect_call(receipt.job, receipt.k)))
    if (last := stakes.last_commit_block) is not None and head < last:
        text = f"{name}: the miner can charge more until block {last}, which is refunded too"
        steps.append(Wait(text, last))
    # Prefer a transaction, so that none is delayed by another step's wait.
    return min(steps, key=lambda step: isinstance(step, Wait), default=None)


def _open_step(case: Case, head: int) -> Send | Wait:
    name = f"case {case.number}"
    if case.stage is Stage.ASKED and head >= case.seed_block:
        return Send(f"{name}: drawing the jury", calls.draw_call(case.unit_id), gas=DRAW_GAS)
    ends = {Stage.ASKED: case.seed_block, Stage.SEALING: case.last_seal_block + 1}
    return Wait(f"{name}: {stage_text(case)}", ends.get(case.stage, case.last_reveal_block + 1))


def _own_step(own: OwnCase, stakes: Stakes, head: int) -> Send | Wait | None:
    case = own.case
    if case.stage < Stage.OVER:
        return _open_step(case, head)
    if own.is_repayable and stakes.available // 2:
        call = calls.convict_call(own.evidence.receipt, own.evidence.signature)
        return Send(f"case {case.number}: recovering the jury's fees from the miner", call)
    return _settling(case) if case.stage is Stage.OVER else None


def _settling(case: Case) -> Send:
    return Send(f"case {case.number}: recovering the rest of the deposit", calls.settle_call(case.unit_id))
