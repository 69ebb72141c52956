"""Jury duty: draws, seals, reveals and claims for one miner (protocol 6).

Every action follows from the court's state at the head, and nothing is stored. After a restart, a juror runs
the unit again and derives the same nonce. It rereads each case at intervals until its part is final, which
repairs whatever a reorganisation has undone.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final, TypeVar

import structlog

from noria.bindings.access import CallReverted, ChainAccessError, Head, HistoryAccess
from noria.bindings.court import calls, views
from noria.bindings.court.values import CLAIM_CASES_MAX, DRAW_GAS, SEAT_GAS, SEATS, Answer, Case, Juror, Stage
from noria.bindings.finality import FinalityWatch
from noria.bindings.sending import TransactionReverted, TransactionSender
from noria.market.jury.engines import Engines, NoAnswer
from noria.primitives.concurrency.background import BackgroundTasks, loop_time
from noria.primitives.hashes import blake3
from noria.primitives.keys import PrivateKey
from noria.work.units.ids import UnitId

CASES_MAX: Final = 16_384
"""Most cases to follow. Later ones wait their turn, so that overloaded jurors still choose the same cases."""
SENDS_MAX: Final = 12
"""Most transactions in flight. The miner's settlement needs room in the mempool too."""
PREVIEWS_MAX: Final = 4
"""Most undrawn juries to compute per block."""
READS_PER_PHASE: Final = 8
"""How often a juror reads a case again within one phase, if nothing is due earlier."""
CLAIM_GAS: Final = 150_000
"""Gas limit for each case of a claim, which may have to settle it."""
NONCE_TAG: Final = b"noria/jury-nonce/1"

_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class _CaseProgress:
    """A juror's progress in one case."""

    unit: UnitId | None = None
    due_block: int = 0
    done: FinalityWatch | None = None
    """Watches for finality since the case first needed nothing more; None while it needs this miner."""
    preview: tuple[int, int] = (0, 0)
    """A seed block, and this miner's first seat in its jury."""
    running: asyncio.Task[None] | None = None
    last_block: int = 0
    """The deadline with which the run is queued."""
    answer: Answer | None = None
    is_sending: bool = False
    is_answered: bool = False
    fee: int = 0
    earned: int = 0

    def stop(self) -> None:
        if self.running is not None and self.running.cancel():
            self.running = None


class JuryDuty:
    """Serves on the juries that draw the miner with `key`. Call `step` for each new head.

    Attributes
    ----------
    answered, silent, earned
        Since the start: revealed answers, units without an answer, and claimed fees in wei.
    problem
        Why the latest duty failed; empty after a success.
    """

    def __init__(
        self, access: HistoryAccess, key: PrivateKey, sender: TransactionSender, engines: Engines
    ) -> None:
        self._access = access
        self._key = key
        self._sender = sender
        self._engines = engines
        self._cases: dict[int, _CaseProgress] = {}
        self._last_case: int | None = None
        self._phase_blocks = self._previews = 0
        self._queue = RunQueue()
        self._runs = BackgroundTasks("jury")
        self._sends = BackgroundTasks("jury")
        self.answered = self.silent = self.earned = 0
        self.problem = ""

    @property
    def open_cases(self) -> int:
        """Number of cases that may still need this miner."""
        return sum(followed.done is None for followed in self._cases.values())

    async def close(self) -> None:
        """Stop all runs and transactions."""
        await self._runs.stop()
        await self._sends.stop()

    async def step(self, head: Head, case_count: int) -> None:
        """Start whatever is due, without waiting for it. Raises `ChainAccessError`."""
        self._admit(case_count)
        if not self._cases or (rules := await views.read_court_rules(self._access)) is None:
            return
        self._phase_blocks = rules.phase_blocks
        self._previews = 0
        for number, followed in list(self._cases.items()):
            # A reorganisation can also lower the head.
            if not head.number < followed.due_block <= head.number + self._interval:
                await self._visit(number, head)
        self._claim(head)

    @property
    def _interval(self) -> int:
        return self._phase_blocks // READS_PER_PHASE

    def _admit(self, count: int) -> None:
        last = max(0, count - CASES_MAX) if self._last_case is None else min(self._last_case, count)
        is_full = len(self._cases) + count - last > CASES_MAX
        for number, followed in list(self._cases.items()):
            if number > count or (is_full and followed.done is not None):
                self._cases.pop(number).stop()
        self._last_case = min(count, last + CASES_MAX - len(self._cases))
        self._cases |= {number: _CaseProgress() for number in range(last + 1, self._last_case + 1)}

    async def _visit(self, number: int, head: Head) -> None:
        if (case := await views.read_case(self._access, number)) is None:
            return
        juror = await views.read_juror(self._access, number, self._key.address)
        if self._cases[number].unit != case.unit_id:
            self._cases[number].stop()
            self._cases[number] = _CaseProgress(case.unit_id)
        followed = self._cases[number]
        followed.fee = juror.fee
        followed.due_block = head.number + self._interval
        if case.stage is Stage.ASKED:
            await self._draw(case, followed, head)
        elif case.stage is Stage.SEALING and juror.seats:
            self._seal(case, juror, followed, head)
        elif case.stage is Stage.REVEALING and juror.commitment is not None:
            self._reveal(case, juror, followed, head)
        elif not juror.fee:
            followed.stop()
            followed.done = followed.done or FinalityWatch(self._access)
            if await followed.done.is_final(head):
                del self._cases[number]
            return
        followed.done = None

    # ------------------------------------------------------------ the stages

    async def _draw(self, case: Case, followed: _CaseProgress, head: Head) -> None:
        """Draw a jury that the asker has left undrawn. The holder of seat i waits i + 1 blocks."""
        turn = case.seed_block + 1
        if head.number >= turn and followed.preview[0] != case.seed_block:
            if self._previews == PREVIEWS_MAX:
                return
            self._previews += 1
            try:
                seats = await views.read_next_jury(self._access, case.unit_id)
            except CallReverted:
                return  # A new block has drawn the jury or moved the seed.
            miner = self._key.address
            followed.preview = case.seed_block, seats.index(miner) if miner in seats else SEATS
        if followed.preview[0] == case.seed_block:
            turn += followed.preview[1]
        followed.due_block = min(followed.due_block, turn)
        # The deposit repays the draw only at the case's gas price.
        if head.number >= turn and head.base_fee <= case.gas_price:
            self._send(calls.draw_call(case.unit_id), DRAW_GAS, [followed])

    def _seal(self, case: Case, juror: Juror, followed: _CaseProgress, head: Head) -> None:
        if juror.commitment is not None or head.number >= case.last_seal_block:
            return
        if (answer := self._answer(case, followed, case.last_seal_block)) is None:
            return
        if SEAT_GAS * head.base_fee > juror.seats * case.seat_fee(answer.fuel):
            self._report(f"case {case.number} waits for cheaper gas, because its fee would not cover it")
            return
        self._send(calls.seal_call(case.unit_id, self._commitment(case, answer)), SEAT_GAS, [followed])

    def _reveal(self, case: Case, juror: Juror, followed: _CaseProgress, head: Head) -> None:
        if juror.has_revealed or head.number >= case.last_reveal_block:
            return
        if (answer := self._answer(case, followed, case.last_reveal_block)) is None:
            return
        # After an earlier reveal, a short reorganisation could let others seal a copy.
        first = case.last_seal_block + self._phase_blocks // 2
        if head.number < first:
            followed.due_block = min(followed.due_block, first)
        elif juror.commitment != self._commitment(case, answer):
            self._report(f"case {case.number} was sealed with another result: test this machine's memory")
        else:
            call = calls.reveal_call(case.unit_id, answer, self._nonce(case))
            self._send(call, SEAT_GAS, [followed], reveals=True)

    def _claim(self, head: Head) -> None:
        numbers = [number for number, each in self._cases.items() if each.fee and not each.is_sending]
        cases = [self._cases[number] for number in numbers[:CLAIM_CASES_MAX]]
        # Fees accumulate until they exceed the gas to claim them.
        if sum(each.fee for each in cases) > len(cases) * CLAIM_GAS * head.base_fee:
            self._send(calls.claim_call(numbers[:CLAIM_CASES_MAX]), (len(cases) + 1) * CLAIM_GAS, cases)

    # ------------------------------------------------------------ answers

    def _answer(self, case: Case, followed: _CaseProgress, last_block: int) -> Answer | None:
        """Return the answer if it is known. The first call starts the run."""
        if followed.last_block != last_block:
            followed.stop()  # A reorganisation has moved the case in the queue.
        if followed.running is None:
            followed.last_block = last_block
            followed.running = self._runs.spawn(self._run(case, followed, last_block))
        return followed.answer

    async def _run(self, case: Case, followed: _CaseProgress, last_block: int) -> None:
        try:
            await self._engines.prepare(case.program_id)
            is_reserved = bool(await views.read_turn_block(self._access, case.number))
            work = partial(self._attempt, case, last_block)
            followed.answer = await self._queue.run(work, (last_block, case.number), is_reserved=is_reserved)
            followed.due_block = 0
        except (NoAnswer, ChainAccessError) as error:
            self._report(f"no answer in case {case.number}: {error}")
            if isinstance(error, NoAnswer):
                self.silent += 1
            else:
                followed.running = None  # Another branch may allow the run.

    async def _attempt(self, case: Case, last_block: int) -> Answer:
        # With a backlog, every run would otherwise end just too late.
        if (await self._access.head()).number + self._interval > last_block:
            raise ChainAccessError("too little of its phase is left")
        if (data := await views.read_input(self._access, case)) is None:
            raise ChainAccessError("this node lacks the block with its input")
        return await self._engines.answer(case.program_id, data, case.fuel_limit)

    def _nonce(self, case: Case) -> bytes:
        # A reorganisation can renumber the case and keep the commitment, so the number is left out.
        return blake3(NONCE_TAG + self._key.secret + self._access.genesis_root + case.unit_id)

    def _commitment(self, case: Case, answer: Answer) -> bytes:
        root = self._access.genesis_root
        miner = self._key.address
        return calls.answer_commitment(root, case.unit_id, miner, answer, self._nonce(case))

    # ------------------------------------------------------------ transactions

    def _send(self, call: bytes, gas: int, cases: list[_CaseProgress], *, reveals: bool = False) -> None:
        if any(each.is_sending for each in cases):
            return
        has_room = len(self._sends) < SENDS_MAX
        for each in cases:
            each.is_sending = has_room
            each.due_block = 0
        if has_room:
            self._sends.spawn(self._transact(call, gas, cases, reveals))

    async def _transact(self, call: bytes, gas: int, cases: list[_CaseProgress], reveals: bool) -> None:
        fees = [each.fee for each in cases]
        try:
            # A trial call costs nothing, and reverts if the chain has moved on.
            await self._access.call(calls.COURT, call, sender=self._key.address)
            await self._sender.send_call(calls.COURT, call, gas=gas)
        except (CallReverted, TransactionReverted) as error:
            _log.debug("jury_call_outdated", reason=str(error))
        except ChainAccessError as error:
            self._report(f"a transaction failed: {error}")
        else:
            self.problem = ""
            for each, fee in zip(cases, fees, strict=True):
                self.earned += fee - each.earned
                each.earned = fee
                if reveals and not each.is_answered:
                    each.is_answered = True
                    self.answered += 1
                    _log.info("jury_answered", unit=each.unit and each.unit.hex())
        finally:
            for each in cases:
                each.is_sending = False
                each.fee = 0
                each.due_block = 0

    def _report(self, problem: str) -> None:
        if problem != self.problem:
            self.problem = problem
            _log.warning("jury_problem", reason=problem)


# Shares a juror's one core among the runs of its cases.
#
# From the fork ``defences`` on, the court reserves time for each case after that of all earlier ones. The
# earliest deadline then runs first, and every case meets its own.
#
# Without a reservation, long runs could use up the phase of a short one. So while any such case is queued, a
# run that outlasts its time slice gives way to those that have had less time. It later starts again with a
# longer slice. Within its slice it keeps the core, or a stream of short runs would keep it from ever ending.
# A run is never stopped unless another one takes its place.


FIRST_SLICE_SECONDS: Final = 2.0
"""Enough to start two workers, and to run a typical unit on both."""
SLICE_FACTOR: Final = 4
"""The slices that a run outlasts add up to less than 4/3 of its length."""

_T = TypeVar("_T")


@dataclass(slots=True, eq=False)
class _QueuedRun:
    """The run of one case, while it waits for the juror's core or has it.

    `is_reserved` says whether the court has reserved time for the case.
    """

    deadline: tuple[int, int]
    is_reserved: bool
    slice_seconds: float
    has_core: asyncio.Event = field(default_factory=asyncio.Event)
    attempt: asyncio.Timeout | None = None
    """Expires to stop the run."""


class RunQueue:
    """A queue that runs one piece of work at a time, in the same order on every juror."""

    def __init__(self) -> None:
        self._runs: list[_QueuedRun] = []
        self._current: _QueuedRun | None = None
        self._slice_end: asyncio.TimerHandle | None = None

    async def run(
        self, work: Callable[[], Awaitable[_T]], deadline: tuple[int, int], *, is_reserved: bool
    ) -> _T:
        """Return the result of `work`, which may be cancelled and called again.

        `deadline` is the last block for the answer, and then the case's number.
        """
        run = _QueuedRun(deadline, is_reserved, FIRST_SLICE_SECONDS)
        self._runs.append(run)
        try:
            while True:
                self._choose()
                await run.has_core.wait()
                attempt = asyncio.timeout(None)
                try:
                    async with attempt:
                        run.attempt = attempt
                        self._start_slice(run, loop_time())
                        self._choose()
                        return await work()
                except TimeoutError:
                    if not attempt.expired():
                        raise
                self._release(run)
        finally:
            self._runs.remove(run)
            self._release(run)
            self._choose()

    def _choose(self, *, has_slice_ended: bool = False) -> None:
        """Give the core to the first run, or stop the run that holds it in that one's place."""
        is_sliced = not all(run.is_reserved for run in self._runs)
        first = min(
            self._runs, key=lambda run: (run.slice_seconds if is_sliced else 0, run.deadline), default=None
        )
        current = self._current
        if first is None or first is current:
            return
        if current is None:
            self._current = first
            first.has_core.set()
        elif is_sliced and not has_slice_ended:
            return
        elif current.attempt is not None and not current.attempt.expired():
            current.attempt.reschedule(loop_time())

    def _start_slice(self, run: _QueuedRun, started: float) -> None:
        def lengthen() -> None:
            run.slice_seconds *= SLICE_FACTOR
            self._start_slice(run, started)
            self._choose(has_slice_ended=True)

        self._slice_end = asyncio.get_running_loop().call_at(started + run.slice_seconds, lengthen)

    def _release(self, run: _QueuedRun) -> None:
        if run is not self._current:
            return
        self._current = None
        run.attempt = None
        run.has_core.clear()
        if self._slice_end is not None:
            self._slice_end.cancel()
