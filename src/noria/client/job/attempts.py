"""The attempts of one call or chunk in a verified job."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from noria.client.job.corrections import Corrector, Origin
from noria.client.job.shared_parts import edited, with_shared
from noria.client.network_futures import AnyNetworkFuture, outcome_of
from noria.client.returned_objects import second_input
from noria.functions.preludes.bytecode import packed
from noria.functions.preludes.file_setup import FileSetup, file_helpers, with_file_setup
from noria.functions.preludes.results_text import results_text
from noria.market.requester.confidential.sealed_units import open_result
from noria.market.requester.scheduling.lot import SeatLot
from noria.market.requester.units import Part, WorkUnit
from noria.market.requester.verification.verified_result import Reviser, VerifiedResult
from noria.primitives.amounts import format_amount

if TYPE_CHECKING:
    from noria.client.job.verified import VerifiedJob


@dataclass(frozen=True, slots=True, kw_only=True)
class UnitOptions:
    """How a job orders a unit.

    Attributes
    ----------
    kind
        Groups units with similar fuel use.
    label
        Names the unit in `noria web`.
    calls
        Number of calls in an automatically sized chunk.
    is_bounded
        Whether the caller limits its own queued units, so that it need not wait for room.
    is_next
        Whether the unit continues started work and so has priority.
    may_grow
        Whether the unit may exceed its first fuel limit, if the user set no limit.
    origin
        The position of a map's calls; None for a call of its own.
    offset
        For a program that draws random numbers: says by how much to lower a fuel limit.
    fuel_limit
        The user's limit for this unit, in place of the job's limits.
    lot
        The random choice of miners of earlier units with the same calls; None if there are none.
    """

    kind: Hashable
    label: str
    calls: int = 1
    is_bounded: bool = False
    is_next: bool = False
    may_grow: bool = True
    origin: Origin | None = None
    offset: Callable[[int], int] | None = None
    fuel_limit: int | None = None
    lot: SeatLot | None = None


class UnitAttempts:
    """The attempts of one unit: it queues them, and completes the future after the last.

    An attempt is repeated if it lacked scratch space or the code for pickles, or has clashed on a file. Only
    the queued unit or the call's turn holds this object, so the input is freed when the call ends. Until then
    it keeps the job of a dropped executor open. `closing` is the `WorkUnit.closing` of a sealed input.
    """

    def __init__(
        self,
        job: VerifiedJob,
        future: AnyNetworkFuture,
        parts: tuple[Part, ...],
        closing: Callable[[int], Part] | None,
        options: UnitOptions,
    ) -> None:
        self._job = job
        self._future = future
        self._parts = parts
        self._closing = closing
        self._options = options
        self._offset = 0 if options.offset is None else options.offset(job.first_limit)
        self._limit = (options.fuel_limit or job.first_limit) - self._offset
        may_grow = options.may_grow and options.fuel_limit is None
        self._long_limit = job.long_limit - self._offset if job.long_limit and may_grow else None
        self._lot = options.lot or SeatLot()
        self._first_retry = ""
        self._origin: Origin | None = None
        """Names the calls in a correction; None in a job without audits."""
        if job.thread.settings.choice.audit:
            self._origin = options.origin or Origin(job.calls.next_submission())

    def queue(self, before: VerifiedResult | None = None) -> None:
        """Queue the first attempt, or the one that follows the result `before`."""
        self._future.queue(partial(self._start, before))

    def _start(self, before: VerifiedResult | None, has_waited: bool) -> None:
        thread = self._job.thread
        future = self._future
        options = self._options
        # A sealed input holds its folder itself.
        folder = future.unit_files.source if thread.job_key is None else None
        if folder is not None and future.turn is not None:
            folder = future.turn.renewed(folder)
        parts = self._parts
        if folder is not None and future.unit_files.is_python:
            setup = future.unit_files.setup
            parts = parts_with_file_setup(parts, setup)
            # These would be most of each order, because every call with files is a unit of its own.
            guests = map(packed, ("lookup_guest", "object_guest", "results_guest"))
            for code in file_helpers(setup), *guests, results_text():
                parts = with_shared(parts, code)
        corrector = None if self._origin is None else Corrector(self._job.corrections, self._origin, future)
        on_error: Callable[[Exception], None] = future.on_error
        # If no miner accepts a folder, the call ends with its first attempt's result. Not so with audits,
        # because no audit would correct that superseded attempt.
        if corrector is None and before is not None and before.folder is None and folder is not None:
            on_error = partial(future.fail_over, before)
        unit = WorkUnit(
            (future.unit_runtime or thread.program).id,
            parts,
            self._limit,
            on_result=partial(self._on_result, corrector),
            on_error=on_error,
            on_start=future.begin,
            long_limit=self._long_limit,
            on_retry=self._on_retry,
            kind=options.kind,
            calls=options.calls,
            is_next=(options.is_next or before is not None) and not has_waited,
            closing=self._closing,
            label=options.label,
            folder=folder,
            runtime=future.unit_runtime,
            offset=self._offset,
            lot=self._lot,
        )
        unit.reviser = Reviser(corrector or self._job.corrections.void_unless_confirmed)
        self._job.warnings.check_input(unit.input_bytes)
        future.canceller = thread.stop_unit
        future.unit = unit
        thread.add(unit, future, is_bounded=options.is_bounded or has_waited)

    def _on_result(self, corrector: Corrector | None, result: VerifiedResult) -> None:
        future = self._future
        try:
            self._warn_of_fuel(result)
        except Warning as error:
            # The user has turned warnings into errors.
            future.fail(error)
            return
        files = future.unit_files
        if future.waits_after_clash(result, partial(files.written, outcome_of(result))):
            if corrector is not None:
                corrector.is_superseded = True
            return
        had_folder = files.source is not None
        is_repeated = self._prepare_repeat(result)
        if corrector is not None:
            corrector.is_superseded = is_repeated or (not had_folder and bool(files.first_error))
        if not is_repeated:
            key = self._job.thread.job_key
            future.settle(result, None if key is None else open_result(key, result))
            return
        future.charge(result)
        self.queue(result)
        # A `stop` between the two attempts has reached only the finished unit, so repeat it.
        if future.is_stopping:
            future.stop()

    def _prepare_repeat(self, result: VerifiedResult) -> bool:
        """Give the call pickles or scratch space, and return True, if it failed for lack of them."""
        files = self._future.unit_files
        outcome = outcome_of(result)
        pieces = [part.data for part in self._parts]
        if pieces and (second := second_input(self._future.conclude, files.stdout(outcome), pieces)):
            self._parts = edited(self._parts, second)
            return True
        return files.repeats(outcome)

    def _on_retry(self, result: VerifiedResult) -> None:
        """Charge for an attempt that ran out of fuel. The job repeats it by itself."""
        self._future.charge(result)
        message = (
            f"a call did not end within {result.fuel_limit:,} fuel. That attempt cost "
            f"{format_amount(result.cost)}; retrying with more fuel"
        )
        is_second = bool(self._first_retry)
        self._first_retry = self._first_retry or message
        # If a filter turns the warning into an error, `_warn_of_fuel` raises it with the result.
        with suppress(Warning):
            self._job.warnings.retry(message, is_second=is_second)

    def _warn_of_fuel(self, result: VerifiedResult) -> None:
        warnings = self._job.warnings
        if self._first_retry:
            warnings.retry(self._first_retry)
        if self._long_limit is not None and result.fuel > self._limit:
            warnings.long_call(f"a call needs {result.fuel:,} fuel")
        if self._options.offset is not None and result.fuel_limit > self._limit:
            warnings.other_random_numbers()


def parts_with_file_setup(parts: tuple[Part, ...], setup: FileSetup) -> tuple[Part, ...]:
    """Add the set-up for files to the input of a Python call."""
    return edited(parts, with_file_setup(WorkUnit.join(parts), setup))
