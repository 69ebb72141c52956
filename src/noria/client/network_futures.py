"""The future of a call that runs on miners, with its receipts and cost."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from concurrent.futures import CancelledError, InvalidStateError
from typing import TYPE_CHECKING, Any, TypeVar

from noria.client.dispatch.interrupts import awaited_result
from noria.client.files.unit_files import UnitFiles, in_users_terms
from noria.client.notebook.futures import ShownFuture
from noria.market.call_usage import usage_in
from noria.market.requester.errors import UnitRefused
from noria.primitives.text import log_text
from noria.primitives.types import Wei
from noria.work.files.source import ChunkUnavailable
from noria.work.workers import Outcome, ProgramSource

if TYPE_CHECKING:
    from noria.client.files.turns import CallTurn
    from noria.client.logs.call_log import CallLog
    from noria.client.receipt_files import JobReceipt
    from noria.market.requester.units import WorkUnit
    from noria.market.requester.verification.verified_result import VerifiedResult

T = TypeVar("T")


class NetworkFuture(ShownFuture[T]):
    """A `concurrent.futures.Future` with receipts, returned by `Executor.submit`.

    The standard methods behave as usual, and `stop` also cancels a running call. The properties other than
    `log` are available once the call has returned or raised. Before that, or if the call never completed,
    they raise `concurrent.futures.InvalidStateError`.
    """

    def __init__(self, name: str, conclude: Callable[[Outcome], T], files: UnitFiles | None = None) -> None:
        super().__init__()
        self.unit_files = files or UnitFiles()
        self._name = name
        self._conclude: Callable[[Outcome], T] | None = conclude
        self._settled: VerifiedResult | None = None
        self._earlier_cost = 0
        self._log = b""
        self._is_stopping = False
        self._is_announced = False
        self._abort_error: Exception | None = None
        self.row_id = 0
        """The id of its row in the job's table of calls, once the job knows the call."""
        self.turn: CallTurn | None = self.unit_files.take_turn()
        # The executor sets these before it returns the future.
        self.canceller: Callable[[WorkUnit], None] | None = None
        self.unit: WorkUnit | None = None
        self.unit_runtime: ProgramSource | None = None
        """See `WorkUnit.runtime`."""
        self.live_log: CallLog | None = None
        """None in a confidential job, and once the result holds the log."""
        self.submission: int | None = None
        """For a rerun: the number of the ``submit`` or ``map`` that it repeats."""

    @property
    def receipt(self) -> JobReceipt:
        """The miners' signed receipts, which can be saved and verified without a node."""
        from noria.client.receipt_files import JobReceipt

        return JobReceipt(self._name, self._known())

    @property
    def log(self) -> str:
        """The function's printed output, with control characters escaped. Above 64 KiB, it lacks its middle.

        While the call runs, and if it never completes, this is what has arrived.
        """
        if (live := self.live_log) is not None:
            return live.text
        self._known()
        return log_text(self._log.decode("utf-8", errors="replace"))

    @property
    def files(self) -> dict[str, bytes]:
        """The files that the call created or changed outside ``/tmp``, by path. None remain if it raised."""
        self._known()
        return self.unit_files.returned

    @property
    def fuel(self) -> int:
        """Fuel that the call burned. Each of its miners is paid for this amount."""
        return self._known().fuel

    @property
    def cost(self) -> Wei:
        """Total price in wei, including all replicas and any attempt that was repeated."""
        return Wei(self._known().cost + self._earlier_cost)

    @property
    def seconds(self) -> float:
        """Time from the first order to the result."""
        return self._known().seconds

    @property
    def peak_memory_bytes(self) -> int | None:
        """The most memory that a native call's last attempt held. None if unknown, as in the sandbox."""
        result = self._known()
        return usage_in(result.log, result.program).peak_memory_bytes

    @property
    def cpu_seconds(self) -> float | None:
        """The processor time of a native call's last attempt, with its child processes. None if unknown."""
        result = self._known()
        return usage_in(result.log, result.program).cpu_seconds

    def cancel(self) -> bool:
        """Cancel the call if it is not known to be running.

        Returns False if the call has ended or is running. Use `stop` for a running call.
        """
        cancelled = super().cancel()
        if cancelled:
            self._cancel_unit()
        return cancelled

    def stop(self) -> bool:
        """Cancel the call even if it is running. Miners do not charge for unfinished calls.

        Returns True if the call is or will be cancelled, and False if it has already ended.
        """
        if self.cancel():
            return True
        if self.done():
            return self.cancelled()
        self._is_stopping = True
        self._cancel_unit()
        return True

    def _abort(self, error: Exception) -> None:
        """End the call like `stop`, but with an error, because the program itself has not asked for that."""
        if not (self.done() or self._is_stopping):
            self._abort_error = error
            self._is_stopping = True
            self._cancel_unit()

    def cancelled(self) -> bool:
        """Return whether the call was cancelled or stopped."""
        if super().cancelled():
            return True
        return self._is_stopping and self.done() and isinstance(super().exception(), CancelledError)

    result = awaited_result

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Return the call's exception; raise `CancelledError` if it was cancelled or stopped."""
        error = super().exception(timeout)
        if isinstance(error, CancelledError) and self._is_stopping:
            raise error
        return error

    def _cancel_unit(self) -> None:
        if (turn := self.turn) is not None and turn.leave():
            self.fail(CancelledError())
        elif self.canceller is not None and self.unit is not None:
            self.canceller(self.unit)

    # ------------------------------------------------------------ used by the executor

    @property
    def settled(self) -> VerifiedResult | None:
        """The verified result; None unless the call completed."""
        return self._settled

    @property
    def _result_bytes(self) -> int:
        return len(self._known().output)

    @property
    def _run_seconds(self) -> float | None:
        """How long the last attempt has run, by its miners' word."""
        return max((each.milliseconds / 1000 for each in self._known().replicas), default=None)

    @property
    def is_stopping(self) -> bool:
        """Whether `stop` was called before the call had ended."""
        return self._is_stopping

    @property
    def conclude(self) -> Callable[[Outcome], T] | None:
        """The decoder of the call's outcome; None once the call has ended."""
        return self._conclude

    def decoder(self) -> tuple[str, Callable[[Outcome], T]]:
        """Return the arguments for another future of this unfinished call."""
        assert self._conclude is not None
        return self._name, self._conclude

    def queue(self, start: Callable[[bool], None]) -> None:
        """Start an attempt now, or in the call's turn. See `CallTurn.queue`."""
        if self.turn is None:
            start(False)
        else:
            self.turn.queue(self, start)

    def begin(self) -> bool:
        """Mark the call as running; return False if it was cancelled, or must wait for its turn."""
        if (turn := self.turn) is not None and not turn.may_begin():
            return False
        if self._is_announced:
            return not super().cancelled()
        self._is_announced = True
        return self.set_running_or_notify_cancel()

    def charge(self, settled: VerifiedResult) -> None:
        """Add the cost of an attempt that is repeated with more fuel, scratch space or pickles."""
        self._earlier_cost += settled.cost
        if self.live_log is not None:
            self.live_log.end_attempt(settled.unit_id, settled.log)

    def waits_after_clash(self, settled: VerifiedResult, written: Callable[[], Iterable[str]]) -> bool:
        """Charge for an attempt, and return True, if it has `written` an outdated file and so runs again."""
        if self.turn is None or not self.turn.clashes(written()):
            return False
        self._earlier_cost += settled.cost
        if self.live_log is not None:
            self.live_log.drop_attempt()
        return self.turn.put_back()

    def on_error(self, error: BaseException) -> None:
        """Take the error of a unit. A job reports a unit that `begin` has turned away as cancelled."""
        turn = self.turn
        # Another user's call has replaced the file, and the old version lies only in that user's backups.
        is_lost = isinstance(error, ChunkUnavailable) and turn is not None and turn.has_lost(error.path)
        if not ((is_lost or isinstance(error, CancelledError)) and turn is not None and turn.put_back()):
            self.fail(error)

    def settle(self, settled: VerifiedResult, opened: Outcome | None = None) -> None:
        """Complete the future from a verified result; `opened` is its decrypted form if it is sealed."""
        conclude = self._conclude
        self._conclude = None
        self.unit = self.canceller = None
        if conclude is None or self.done():
            self._end_turn()
            return
        outcome = opened or outcome_of(settled)
        self._log = outcome.log
        self._settled = settled
        if self.live_log is not None:
            self.live_log.end_attempt(settled.unit_id, settled.log)
            self.live_log.close()
        try:
            with self.unit_files.writing_prints():
                result = self.unit_files.conclude(conclude, outcome, settled.unit_id)
                if self.unit_files.record is not None:
                    self.unit_files.record.save(settled, result)
        except Exception as error:
            self.live_log = None
            self._end_turn(has_result=True)
            # This package's frames would not help the user.
            self.set_exception(error.with_traceback(None))
        else:
            self.live_log = None
            self._end_turn(has_result=True)
            self.set_result(result)

    def fail(self, error: BaseException) -> None:
        """Complete the future with an error."""
        if self._abort_error is not None and isinstance(error, CancelledError):
            error, self._is_stopping = self._abort_error, False
        self.unit = self.canceller = self._conclude = None
        self._end_turn()
        if self.live_log is not None:
            self.live_log.close()
        if not self._is_announced:
            # Only this step notifies the waiters of a cancelled future.
            self.begin()
        if not self.done():
            self.set_exception(in_users_terms(error))

    def fail_over(self, first: VerifiedResult, error: BaseException) -> None:
        """End the attempt with scratch space: with the `first` result if no miner takes folders."""
        if not isinstance(error, UnitRefused):
            self.fail(error)
            return
        self._earlier_cost -= first.cost
        self.unit_files = UnitFiles(prints=self.unit_files.prints)
        self.settle(first)

    def _end_turn(self, *, has_result: bool = False) -> None:
        turn = self.turn
        self.turn = None
        if turn is not None:
            turn.end(has_result=has_result)

    def _known(self) -> VerifiedResult:
        if self._settled is not None:
            return self._settled
        if not self.done():
            raise InvalidStateError("the call has not ended yet; wait for result() first")
        raise InvalidStateError("the call never completed, so it has no receipt, log or fuel")


def outcome_of(settled: VerifiedResult) -> Outcome:
    """Return a verified result as a worker would give it."""
    return Outcome(settled.status, settled.output, settled.log, settled.fuel, settled.seconds)


AnyNetworkFuture = NetworkFuture[Any]
