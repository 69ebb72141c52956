"""The future of a local call, with its receipt, log and fuel."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import CancelledError, InvalidStateError
from functools import partial
from typing import Final, TypeVar

from noria.client.dispatch.interrupts import awaited_result
from noria.client.files.unit_files import UnitFiles, in_users_terms
from noria.client.logs.call_log import CallLog
from noria.client.notebook.futures import ShownFuture
from noria.client.returned_objects import second_input
from noria.functions.preludes.file_setup import with_file_setup
from noria.primitives.text import log_text
from noria.primitives.types import ZERO_ADDRESS, ZERO_HASH
from noria.work.units.receipts import Receipt
from noria.work.workers import Outcome, ProgramSource, UnitFuture, UnitRecord, WorkerPool

T = TypeVar("T")

LOCAL_JOB: Final = 0
"""A job number that no chain uses."""


def local_receipt(record: UnitRecord, index: int) -> Receipt:
    """Return the receipt of a unit that ran on this machine."""
    return Receipt(
        genesis_root=ZERO_HASH,
        job=LOCAL_JOB,
        k=0,
        miner=ZERO_ADDRESS,
        index=index,
        unit_id=record.unit_id,
        output_id=record.output_id,
        status=record.status,
        fuel=record.fuel,
        weight=0,
    )


class CallFuture(UnitFuture[T], ShownFuture[T]):
    """A `concurrent.futures.Future` with a receipt, returned by `LocalExecutor.submit`.

    The standard methods behave as usual, and `stop` also cancels a running call. The properties other than
    `log` are available once the call has returned or raised. Before that, or if the call never completed,
    they raise `concurrent.futures.InvalidStateError`.

    Parameters
    ----------
    program, input, fuel_limit, conclude
        See `UnitFuture`.
    index
        The call's position among the executor's calls, from 0.
    files
        The unit's files, if it may have any.
    """

    def __init__(
        self,
        program: ProgramSource,
        input: bytes,
        fuel_limit: int,
        conclude: Callable[[Outcome], T],
        index: int,
        files: UnitFiles | None = None,
    ) -> None:
        self.unit_files = files or UnitFiles()
        super().__init__(program, input, fuel_limit, conclude)
        self._index = index
        self._live_log: CallLog | None = None
        self._plain: bytes | None = None
        """The input without the set-up for files, if it has one."""
        self._turn = self.unit_files.take_turn()
        self._is_announced = False
        self._has_clashed = False
        """Whether the call is running, but has no worker until its turn."""
        self._prepare(input)

    @property
    def files(self) -> dict[str, bytes]:
        """The files that the call created or changed outside ``/tmp``, by path. None remain if it raised."""
        self._known()
        return self.unit_files.returned

    @property
    def receipt(self) -> Receipt:
        """The unit's receipt.

        Chain, job, miner and weight are zero, because local work is neither ordered nor paid. The index
        counts the executor's calls. The other fields match a miner's receipt for the same unit.
        """
        return local_receipt(self._known(), self._index)

    @property
    def log(self) -> str:
        """The function's printed output, with control characters escaped. Above 64 KiB, it lacks its middle.

        While the call runs, and if it never completes, this is what has arrived.
        """
        if self.record is None and (live := self._live_log) is not None:
            return live.text
        return log_text(self._known().log.decode("utf-8", errors="replace"))

    @property
    def fuel(self) -> int:
        """Fuel that the call burned."""
        return self._known().fuel

    @property
    def seconds(self) -> float:
        """How long the call ran on this machine."""
        return self._known().seconds

    # The sandbox measures only fuel.
    peak_memory_bytes: int | None = None
    cpu_seconds: float | None = None

    result = awaited_result

    def cancel(self) -> bool:
        """Cancel the call if it has not started, and return whether it is cancelled.

        Use `stop` for a running call.
        """
        if cancelled := super().cancel():
            self._leave_line()
        return cancelled

    def stop(self) -> bool:
        """Cancel the call even if it is running. Return False if it has already ended."""
        if not self._has_clashed:
            return super().stop()
        self.is_stopping = True
        super().stop()
        self._leave_line()
        return True

    def queue_in(self, pool: WorkerPool, *, is_bounded: bool = False) -> None:
        """Put the unit in a pool like `WorkerPool.put`: now, or in its turn."""
        turn = self._turn
        if turn is None:
            pool.put(self, is_bounded=is_bounded)
            return

        def start(has_waited: bool) -> None:
            assert self.folder is not None
            self.folder = turn.renewed(self.folder)
            self.is_finished = False
            pool.put(self, is_bounded=is_bounded or has_waited)

        turn.queue(self, start)

    def watch(self, log: CallLog) -> None:
        """Pass what the unit prints to a live log. Call this before the pool gets the unit."""
        self._live_log = log
        self.on_log = partial(log.feed, b"", self.program)

    def begin(self) -> bool:
        """Mark the call as running, unless it is cancelled or must wait. Only the pool calls this."""
        if self._turn is not None and not self._turn.may_begin():
            return False
        self._has_clashed = False
        return self._announce()

    def on_skipped(self) -> None:
        """Wait for the call's turn, or pass that on if it was cancelled. Only the pool calls this."""
        if self._turn is not None and not self._turn.put_back():
            self._end_turn()

    def repeats(self, outcome: Outcome) -> bool:
        """Give the call scratch space or pickles if it failed for lack of them. Only the pool calls this."""
        if self._turn is not None and self._turn.clashes(self.unit_files.written(outcome)):
            # The worker goes on with other calls, and `settle` puts this one in the line.
            self._has_clashed = True
            if self._live_log is not None:
                self._live_log.drop_attempt()
            return False
        if self._live_log is not None:
            self._live_log.complete(self.program)
            self._live_log.end_attempt(b"", outcome.log)
        plain = self._plain or self.input
        second = second_input(self.conclude, self.unit_files.stdout(outcome), [plain])
        if is_repeated := second is not None or self.unit_files.repeats(outcome):
            self._prepare(second or plain)
        return is_repeated

    def _prepare(self, plain: bytes) -> None:
        self.input = plain
        self.folder = self.unit_files.source
        if self.folder is not None and self.unit_files.is_python:
            self._plain = plain
            self.input = with_file_setup(plain, self.unit_files.setup)
            self.add_done_callback(lambda done: setattr(done, "_plain", None))

    def settle(self, outcome: Outcome) -> None:
        """Complete the future from an outcome. Only the pool calls this."""
        if self._turn is not None and self._turn.put_back():
            return
        decode = self.conclude
        assert decode is not None
        self.conclude = lambda last: self.unit_files.conclude(decode, last, self._known().unit_id)
        if self.unit_files.record is not None:
            from noria.client.resume.sandbox import saving

            self.conclude = saving(self.unit_files.record, self, self.conclude)
        if self._turn is not None:
            self.conclude = partial(self._conclude_in_turn, self.conclude)
        if self.unit_files.prints is not None:
            # A context manager is also a decorator.
            self.conclude = self.unit_files.prints.ending()(self.conclude)
        if self._live_log is not None:
            self._live_log.close()
        super().settle(outcome)
        self._live_log = None

    def fail(self, error: BaseException) -> None:
        """Complete the future with an error. Only the pool calls this."""
        if self._live_log is not None:
            self._live_log.close()
        self._has_clashed = False
        self._end_turn()
        if self._announce():
            super().fail(in_users_terms(error))

    def _conclude_in_turn(self, conclude: Callable[[Outcome], T], outcome: Outcome) -> T:
        try:
            return conclude(outcome)
        finally:
            self._end_turn(has_result=True)

    def _announce(self) -> bool:
        """Mark the call as running, once. If it was cancelled, notify its waiters and return False."""
        if not self._is_announced:
            self._is_announced = True
            self.set_running_or_notify_cancel()
        return not self.done()

    def _leave_line(self) -> None:
        if (turn := self._turn) is not None and turn.leave():
            self.fail(CancelledError())

    def _end_turn(self, *, has_result: bool = False) -> None:
        turn = self._turn
        self._turn = None
        if turn is not None:
            turn.end(has_result=has_result)

    def _known(self) -> UnitRecord:
        if self.record is not None:
            return self.record
        if not self.done():
            raise InvalidStateError("the call has not ended yet; wait for result() first")
        raise InvalidStateError("the call never completed, so it has no receipt, log or fuel")
