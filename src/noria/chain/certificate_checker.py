"""Re-execution of the units in work certificates, off the critical path (protocol 4.5)."""

from __future__ import annotations

import asyncio
import heapq
import itertools
import random
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum
from typing import Final, Protocol

import structlog

from noria._core import CacheFailure, MachineFailure
from noria.chain.unit_runner import UnitRunner
from noria.chain.verify_budget import VerifyBudget
from noria.consensus.certificate import Certificate, PaidBatch
from noria.consensus.parameters import ChainParameters
from noria.consensus.validity import CertificateRefuted, InputMissing, check_result
from noria.primitives.concurrency.background import BackgroundTasks, loop_time
from noria.primitives.types import Hash32
from noria.work.units.ids import BlobId, ProgramId, blob_id
from noria.work.workers import InvalidProgram, Outcome, PoolClosed, ProgramMissing, QueueFull

WAITING_MAX: Final = 1024
"""Maximum number of queued checks, and separately of skipped checks that an alarm can still request.

If the queue overflows, the checker skips the check with the lowest priority.
"""
INPUT_BYTES_MAX: Final = 64 << 20
"""Maximum total input size of the queued checks, and separately of the skipped checks."""
STATES_MAX: Final = 65_536
LOAD_SECONDS_MAX: Final = 5.0
"""Most that the second engine's start costs."""
COMPILE_WAIT_SECONDS: Final = 1.0
"""After this time, other checks continue while the second engine compiles."""
PARKED_MAX: Final = 256
"""Maximum number of suspect checks that wait for the compiler. A further one holds up the queue."""
PAUSE_SECONDS_MIN: Final = 0.001
_BLOCK = 0
_ALARM = 1
_POOL_PRIORITY: Final = {_BLOCK: 0, _ALARM: 10}

_PRIVATE: Final = random.SystemRandom()

_log = structlog.get_logger(__name__)


class CheckState(Enum):
    """The state of this node's check of a block's certificate."""

    EMPTY = "empty"
    """The draw selected the proposer's grant, so the block has no unit to run."""
    PAID = "paid"
    """The draw selected paid work that nodes cannot repeat."""
    NOT_DRAWN = "not drawn"
    """This node did not sample the certificate and relies on other nodes."""
    WAITING = "waiting"
    CHECKING = "checking"
    SUSPECT = "doubted"
    """Re-execution gave a different result, and the second engine has not confirmed it yet."""
    RIGHT = "right"
    REFUTED = "refuted"
    UNDECIDED = "undecided"
    """This machine could not reach a verdict. An alarm triggers another attempt."""


PENDING: Final = (CheckState.WAITING, CheckState.CHECKING, CheckState.SUSPECT)
"""States of a check that will finish, unless its block is pruned or more urgent checks displace it."""


class VerdictStore(Protocol):
    """Stores verdicts by receipt, so that they apply to every block with that receipt."""

    def verdict(self, receipt: Hash32) -> bool | None:
        """Return whether a receipt is correct, or `None` if no verdict is stored."""
        ...

    def put_verdict(self, receipt: Hash32, is_right: bool, slot: int) -> None:
        """Store the verdict on a receipt from a block of ``slot``."""
        ...

    def chunks(self, ids: Iterable[BlobId]) -> tuple[bytes, ...]:
        """Return the chunks of a large input, or raise `InputMissing`."""
        ...


@dataclass(order=True, slots=True)
class _Check:
    order: tuple[int, int]
    root: Hash32 = field(compare=False)
    certificate: Certificate = field(compare=False)
    input: bytes = field(compare=False)
    slot: int = field(compare=False)
    urgency: int = field(compare=False, default=_BLOCK)


class CertificateChecker:
    """Re-executes the units of certificates, one at a time, within a share of one core.

    Parameters
    ----------
    runner
        Runs a unit on the first or the second engine.
    verdicts
        Stores the verdict of each check, and the large inputs. These stay on disk until their check runs, so
        they cannot displace other checks.
    parameters
        Supplies ``VERIFY_SHARE``. Alarms have a second budget of the same size.
    on_checked
        Called with a block's root and state when the state becomes `RIGHT`, `REFUTED` or `UNDECIDED`.
    on_suspect
        Called with a block's root when its state becomes `SUSPECT`. A call of ``on_checked`` follows.
    draw
        Returns a private random number in [0, 1), used to sample certificates.
    """

    def __init__(
        self,
        runner: UnitRunner,
        verdicts: VerdictStore,
        *,
        parameters: ChainParameters,
        on_checked: Callable[[Hash32, CheckState], None],
        on_suspect: Callable[[Hash32], None] = lambda root: None,
        draw: Callable[[], float] = _PRIVATE.random,
    ) -> None:
        self._runner = runner
        self._verdicts = verdicts
        self._on_checked = on_checked
        self._on_suspect = on_suspect
        self._parameters = parameters
        self._draw = draw
        self._states: OrderedDict[Hash32, CheckState] = OrderedDict()
        self._skipped: OrderedDict[Hash32, _Check] = OrderedDict()
        self._skipped_bytes = 0
        self._heap: list[_Check] = []
        self._parked: list[_Check] = []
        self._compilations: dict[ProgramId, asyncio.Task[None]] = {}
        # If a compilation fails, the second run tries again and reports the error.
        self._tasks = BackgroundTasks("second engine", expected=(Exception,))
        self._count = itertools.count()
        self._wake = asyncio.Event()
        self._budgets: dict[int, VerifyBudget] = {}

    def state(self, root: Hash32) -> CheckState | None:
        """Return the state of a block's check, or `None` if the checker has no record of the block."""
        return self._states.get(root)

    def counts(self) -> dict[CheckState, int]:
        """Return the number of tracked blocks in each state."""
        return dict(Counter(self._states.values()))

    @property
    def unchecked(self) -> frozenset[Hash32]:
        """The roots of the blocks with a pending check."""
        return frozenset(root for root, state in self._states.items() if state in PENDING)

    def submit(
        self, root: Hash32, slot: int, certificate: Certificate | PaidBatch | None, input: bytes | None
    ) -> None:
        """Register a block's certificate and queue a check if sampling selects it."""
        if root in self._states:
            return
        if not isinstance(certificate, Certificate):
            self._set(root, CheckState.PAID if certificate else CheckState.EMPTY)
            return
        assert input is not None or certificate.chunks
        remembered = self._verdicts.verdict(receipt_id(certificate))
        if remembered is not None:
            self._finish(root, CheckState.RIGHT if remembered else CheckState.REFUTED)
            return
        check = _Check((-_BLOCK, next(self._count)), root, certificate, input or b"", slot)
        if self._budget(_BLOCK).drawn(certificate.proof.receipt.fuel, loop_time()):
            self._enqueue(check)
        else:
            self._skip(check, CheckState.NOT_DRAWN)

    def prioritise(self, root: Hash32) -> None:
        """Move a block's check to the front after an alarm, even if sampling skipped it."""
        check = self._pop_skipped(root)
        if check is None:
            check = next((check for check in self._heap if check.root == root), None)
            if check is None:
                return
            self._heap.remove(check)
            heapq.heapify(self._heap)
        check.urgency = _ALARM
        check.order = (-_ALARM, check.order[1])
        self._enqueue(check)

    def forget(self, roots: list[Hash32]) -> None:
        """Cancel the queued and skipped checks of pruned blocks."""
        gone = set(roots)
        self._heap = [check for check in self._heap if check.root not in gone]
        heapq.heapify(self._heap)
        for root in roots:
            self._pop_skipped(root)
            if self._states.get(root) is CheckState.WAITING:
                self._states[root] = CheckState.NOT_DRAWN

    async def run(self) -> None:
        """Run queued checks until cancelled."""
        try:
            await self._run()
        finally:
            await self._tasks.stop()

    def _next(self) -> _Check | None:
        compiled = (check for check in self._parked if self._compilations[check.certificate.program].done())
        return min([*compiled, *self._heap[:1]], default=None)

    async def _run(self) -> None:
        while True:
            while (check := self._next()) is None:
                self._wake.clear()
                await self._wake.wait()
            budget = self._budget(check.urgency)
            pause = budget.seconds_until_free(loop_time())
            if pause > 0:
                # Wake up early for an alarm, which has its own budget.
                self._wake.clear()
                with suppress(TimeoutError):
                    # A rounding remainder can be too short to advance the clock.
                    async with asyncio.timeout(max(pause, PAUSE_SECONDS_MIN)):
                        await self._wake.wait()
                continue
            if check in self._parked:
                self._parked.remove(check)
            else:
                self._set(heapq.heappop(self._heap).root, CheckState.CHECKING)
            try:
                state = await self._check(check)
            except Exception as error:
                # A failure such as a full disk must not stop the other checks.
                _log.exception("certificate_not_checked", block=check.root.hex(), error=repr(error))
                state = CheckState.UNDECIDED
            if state is CheckState.SUSPECT:
                # Outputs can be large, so the check will repeat its first run.
                self._parked.append(check)
                continue
            if state is CheckState.UNDECIDED:
                self._skip(check, state)
            self._finish(check.root, state)

    async def _check(self, check: _Check) -> CheckState:
        certificate = check.certificate
        receipt = certificate.proof.receipt
        try:
            data = check.input
            if certificate.chunks:
                data = b"".join(await asyncio.to_thread(self._verdicts.chunks, certificate.chunks))
            outcome = await self._runner.run(
                certificate.program,
                data,
                certificate.fuel_limit,
                priority=_POOL_PRIORITY[check.urgency],
            )
            self._budget(check.urgency).spent(outcome.fuel, outcome.seconds, loop_time())
            found = refutation(certificate, outcome)
            if found is None:
                self._verdicts.put_verdict(receipt_id(certificate), True, check.slot)
                return CheckState.RIGHT
            _log.warning("certificate_differs", block=check.root.hex(), reason=str(found))
            self._set(check.root, CheckState.SUSPECT)
            self._on_suspect(check.root)
            if not await self._is_compiled(certificate.program) and len(self._parked) < PARKED_MAX:
                return CheckState.SUSPECT
            begun = loop_time()
            again = None
            try:
                again = await self._runner.confirm(certificate.program, data, certificate.fuel_limit)
            finally:
                seconds = loop_time() - begun
                if again is not None:
                    seconds = min(seconds, again.seconds + LOAD_SECONDS_MAX)
                # Report no fuel: the second engine's speed must not affect the estimate for the first.
                self._budget(check.urgency).spent(0, seconds, loop_time())
        except (
            MachineFailure, CacheFailure, ProgramMissing, InvalidProgram, QueueFull, PoolClosed, InputMissing,
        ) as error:  # fmt: skip
            _log.error("certificate_not_checked", block=check.root.hex(), error=str(error))
            return CheckState.UNDECIDED
        if not confirms(certificate, outcome, again):
            _log.error(
                "engines_disagree",
                block=check.root.hex(),
                unit=receipt.unit_id.hex(),
                advice="this machine or one of its engines is faulty: check its memory and software",
            )
            return CheckState.UNDECIDED
        self._verdicts.put_verdict(receipt_id(certificate), False, check.slot)
        return CheckState.REFUTED

    async def _is_compiled(self, program: ProgramId) -> bool:
        """Return whether the second engine has finished compiling a program. The first call starts it."""
        if program not in self._compilations:
            task = self._compilations[program] = self._tasks.spawn(self._runner.prepare(program))
            task.add_done_callback(lambda _: self._wake.set())
            await asyncio.wait([task], timeout=COMPILE_WAIT_SECONDS)
        return self._compilations[program].done()

    def _enqueue(self, check: _Check) -> None:
        self._set(check.root, CheckState.WAITING)
        heapq.heappush(self._heap, check)
        waiting = sum(len(waits.input) for waits in self._heap)
        while len(self._heap) > WAITING_MAX or (waiting > INPUT_BYTES_MAX and len(self._heap) > 1):
            last = max(self._heap)
            self._heap.remove(last)
            heapq.heapify(self._heap)
            waiting -= len(last.input)
            self._skip(last, CheckState.NOT_DRAWN)
        self._wake.set()

    def _skip(self, check: _Check, state: CheckState) -> None:
        """Skip a check, but keep its input in case an alarm requests it."""
        self._set(check.root, state)
        self._pop_skipped(check.root)
        self._skipped[check.root] = check
        self._skipped_bytes += len(check.input)
        while len(self._skipped) > WAITING_MAX or (
            self._skipped_bytes > INPUT_BYTES_MAX and len(self._skipped) > 1
        ):
            self._pop_skipped(next(iter(self._skipped)))

    def _pop_skipped(self, root: Hash32) -> _Check | None:
        """Remove and return a skipped check."""
        check = self._skipped.pop(root, None)
        self._skipped_bytes -= 0 if check is None else len(check.input)
        return check

    def _finish(self, root: Hash32, state: CheckState) -> None:
        self._set(root, state)
        self._on_checked(root, state)

    def _set(self, root: Hash32, state: CheckState) -> None:
        self._states[root] = state
        while len(self._states) > STATES_MAX:
            self._states.popitem(last=False)

    def _budget(self, urgency: int) -> VerifyBudget:
        if urgency not in self._budgets:
            self._budgets[urgency] = VerifyBudget(self._parameters, self._draw, loop_time())
        return self._budgets[urgency]


def receipt_id(certificate: Certificate) -> Hash32:
    """Return the key under which the verdict on a certificate's receipt is stored."""
    return certificate.proof.receipt.leaf().hash


def refutation(certificate: Certificate, outcome: Outcome) -> CertificateRefuted | None:
    """Return the mismatch between an outcome and a certificate, or `None` if they agree."""
    try:
        check_result(certificate, status=outcome.status, output_id=blob_id(outcome.output), fuel=outcome.fuel)
    except CertificateRefuted as refuted:
        return refuted
    return None


def confirms(certificate: Certificate, outcome: Outcome, again: Outcome) -> bool:
    """Return whether the second engine confirms an outcome that contradicts a certificate.

    If it does not, this machine is faulty and must not accuse the proposer.
    """
    return refutation(certificate, again) is not None and _result(again) == _result(outcome)


def _result(outcome: Outcome) -> tuple[int, bytes, int]:
    return outcome.status, outcome.output, outcome.fuel
