"""A unit with several calls, which gives each its own outcome, log and share of the price."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from concurrent.futures import CancelledError, Future
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from noria.client.network_futures import NetworkFuture
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND, PROGRAM
from noria.jail.protocol.joined import LINE_START, EarlierOutcome, FurtherCall, pack_further, split_earlier
from noria.market.call_usage import without_last_usage
from noria.market.requester.units import LiveLog, WorkUnit, make_part
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.native.joining.members import JoinedCall
from noria.native.result import NativeResult
from noria.primitives.types import Wei
from noria.work.errors import MalformedResult
from noria.work.files.source import ChunkUnavailable
from noria.work.units.logs import LOG_BYTES_MAX
from noria.work.units.receipts import Status

if TYPE_CHECKING:
    from noria.native.joining.joiner import Joiner


@dataclass(slots=True, eq=False, repr=False)
class _SharedWork(WorkUnit):
    """A unit whose `payment` ends in the job's loop, so that a callback can wait for its receipt."""

    payment: Future[VerifiedResult | None] = field(default_factory=Future, init=False)

    def with_callbacks(
        self,
        *,
        on_result: Callable[[VerifiedResult], None],
        on_error: Callable[[Exception], None],
        **others: Any,
    ) -> WorkUnit:
        def paid(result: VerifiedResult) -> None:
            self.payment.set_result(result)
            on_result(result)

        def unpaid(error: Exception) -> None:
            self.payment.set_result(None)
            on_error(error)

        return WorkUnit.with_callbacks(self, on_result=paid, on_error=unpaid, **others)


class SharedUnit:
    """Orders calls as one unit. Its methods that complete futures run in the job's thread for results.

    All its calls count as running before its order leaves, so none that is cancelled can run. A call that
    returns ahead of a long one costs nothing, because that one can still be stopped.

    Attributes
    ----------
    owner
        Stands for the calls' futures in the job.
    """

    def __init__(self, joiner: Joiner, calls: Sequence[JoinedCall], further: Sequence[FurtherCall]) -> None:
        self._joiner = joiner
        self._calls = dict(enumerate(calls))
        """The calls that this unit still has, by their positions. The joiner's lock guards them."""
        self._count = len(calls)
        self._is_announced = False
        self._began = time.monotonic()
        first = calls[0].unit
        head = calls[0].terms.head_parts
        own_units = [call.unit.unit_id for call in calls if call.terms.header.is_resumable]
        self._fuel_per_millisecond = calls[0].future.priced_cores * FUEL_PER_CORE_SECOND // 1000
        self.owner: NetworkFuture[None] = NetworkFuture(first.label, lambda _: None)
        unit = self.owner.unit = _SharedWork(
            PROGRAM,
            (*first.parts[:head], make_part(pack_further(further, own_units)), *first.parts[head:]),
            first.fuel_limit,
            on_result=self._receive,
            on_error=self._fail,
            on_start=self._begin,
            kind=first.kind,
            calls=len(calls),
            is_next=first.is_next,
            label=f"one of {len(calls)} joined calls, from {first.label} on",
            rows=tuple(row for call in calls for row in call.unit.rows),
            folder=first.folder,
            wish=first.wish,
            project=first.project,
            may_repeat=self._is_whole,
            log=_SharedLog(self, [call.unit.log for call in calls]),
        )
        self._kind = unit.kind
        self._payment = unit.payment
        ids = unit.unit_id, PROGRAM, unit.input_id, unit.fuel_limit
        self._unpaid = NativeResult(*ids, Status.OK, b"", 0, b"", (), False, Wei(0), 0, folder=unit.folder_id)
        self.owner.canceller = joiner.job.stop_unit
        for position, call in enumerate(calls):
            call.leave = partial(self._leave, position)

    def _is_whole(self) -> bool:
        """Return whether an order of the unit would run no call that has returned, or was given up."""
        return len(self._calls) == self._count and not self._is_announced

    def _begin(self) -> bool:
        with self._joiner.lock:
            self._joiner.note_progress()
            # A finaliser may cancel a call during the loop.
            calls = list(self._calls.values())
            return self._is_whole() and all(call.future.begin() for call in calls) and self.owner.begin()

    def _leave(self, position: int) -> None:
        """Give up a cancelled or stopped call. The others may have run, so only the last ends the unit."""
        self._calls.pop(position, None)
        if not self._calls:
            self.owner.stop()

    def _take(self, positions: range) -> dict[int, JoinedCall]:
        """Remove calls that get their outcome now. Nothing can stop them any more."""
        taken = self._pop(positions)
        for call in taken.values():
            self._joiner.forget(call)
        return taken

    def _hand_on(self, positions: range, *, is_single: bool) -> None:
        """Send calls that have not begun elsewhere, and give the unit's place to the waiting ones."""
        self._joiner.order_again(list(self._pop(positions).values()), is_single=is_single)
        self._joiner.end(self._kind, self._unpaid.unit_id)

    def _pop(self, positions: range) -> dict[int, JoinedCall]:
        found = {at: call for at in positions if (call := self._calls.pop(at, None))}
        for call in found.values():
            call.leave = None
        return found

    def hear(self, earlier: list[EarlierOutcome]) -> None:
        """From any thread, take the first line of a unit that still runs."""
        # At once, because the miner may be lost while a callback holds up the thread for results.
        self._is_announced = True
        self._joiner.job.deliver(partial(self._announce, earlier))

    def stop_joining(self) -> None:
        """Learn that a miner sends no live logs, without which a long call holds up its neighbours."""
        self._joiner.is_on = False

    def _announce(self, earlier: list[EarlierOutcome]) -> None:
        last = len(earlier)
        with self._joiner.lock:
            if not self._calls:
                return
            taken = self._take(range(last))
            running = self._calls.get(last)
            # The function may have become long.
            self._hand_on(range(last + 1, self._count), is_single=True)
        if running is None:
            self.owner.stop()
        free = replace(self._unpaid, seconds=time.monotonic() - self._began)
        self._deliver({call: _own_result(free, earlier[at]) for at, call in taken.items()})

    def _receive(self, result: VerifiedResult) -> None:
        assert isinstance(result, NativeResult)
        self.owner.unit = None
        try:
            found = split_earlier(result.log, self._count)
        except MalformedResult as error:
            result.release()
            self._fail(error)
            return
        # Without that line, only the first call is known to have run.
        earlier, log = found or ([], result.log)
        last = len(earlier)
        with self._joiner.lock:
            taken = self._take(range(last + 1))
            self._joiner.note(self._kind, result, last + 1, log, is_cut=last + 1 < self._count)
            self._joiner.is_on &= found is not None
            self._hand_on(range(last + 1, self._count), is_single=False)
        owns = [_own_result(result, outcome) for outcome in earlier]
        owns.append(replace(result, log=without_last_usage(log) if earlier else log))
        weights = [outcome.milliseconds for outcome in earlier]
        weights.append(max(1, result.fuel // self._fuel_per_millisecond - sum(weights)))
        fuels = _shares(result.fuel, [weights[at] for at in taken])
        costs = _shares(result.cost, [weights[at] for at in taken])
        if last not in taken:
            result.release()
        shares = zip(taken, fuels, map(Wei, costs), strict=True)
        self._deliver({taken[at]: replace(owns[at], fuel=fuel, cost=cost) for at, fuel, cost in shares})

    def _deliver(self, results: dict[JoinedCall, NativeResult]) -> None:
        """Complete futures in their order, even if a callback exits."""
        with ExitStack() as stack:
            for call, result in reversed(results.items()):
                # This machine's jail signs nothing.
                if not self._joiner.is_local:
                    call.future.payment = self._payment
                stack.callback(call.unit.on_result, _with_own_id(result, call))

    def _fail(self, error: Exception) -> None:
        self.owner.unit = None
        # These errors concern only some of the calls. The job cancels a unit that it must not order.
        is_shared = not isinstance(error, CancelledError | ChunkUnavailable)
        with self._joiner.lock:
            failed = self._take(range(self._count if is_shared else 0))
            # A unit that has not begun has only lost a cancelled call, so the others may join again.
            turns = (call.future.turn for call in self._calls.values())
            # Only a unit of its own can take a call to the line for a file.
            must_wait = any(turn is not None and turn.is_turned_away for turn in turns)
            self._hand_on(range(self._count), is_single=self.owner.running() or must_wait)
        with ExitStack() as stack:
            for call in reversed(failed.values()):
                stack.callback(call.unit.on_error, error)


class _SharedLog:
    """The `LiveLog` of a shared unit. It takes the first line, and gives the rest to the last call's log."""

    def __init__(self, unit: SharedUnit, logs: Sequence[LiveLog | None]) -> None:
        self.is_printed = logs[0] is not None and logs[0].is_printed
        self._unit = unit
        self._logs = logs
        self._starts: dict[int, bytes] = {}
        """The unfinished first line of each source, by its `id`."""
        self._lasts: dict[int, tuple[LiveLog | None, int]] = {}
        """For each source, the last call's log and the length of the first line."""

    def feed(self, unit: bytes, source: object, offset: int, data: bytes) -> None:
        if id(source) not in self._lasts:
            start = self._starts.get(id(source), b"")
            if offset != len(start) or offset > LOG_BYTES_MAX:
                return
            data = self._starts[id(source)] = start + data
            offset = 0
            if not self._read_first_line(source, data):
                return
        log, length = self._lasts[id(source)]
        if log is not None:
            log.feed(unit, source, max(0, offset - length), data[max(0, length - offset) :])

    def _read_first_line(self, source: object, start: bytes) -> bool:
        try:
            found = split_earlier(start, len(self._logs))
        except MalformedResult:
            # The unit's result will show this too.
            return False
        if found is None and LINE_START.startswith(start[: len(LINE_START)]):
            return False
        earlier, rest = found or ([], start)
        del self._starts[id(source)]
        self._lasts[id(source)] = self._logs[len(earlier)], len(start) - len(rest)
        self._unit.hear(earlier)
        return True

    def complete(self, source: object) -> None:
        if log := self._lasts.get(id(source), (None,))[0]:
            log.complete(source)

    def release(self, source: object) -> None:
        self._starts.pop(id(source), None)
        if log := self._lasts.pop(id(source), (None,))[0]:
            log.release(source)

    def explain_delay(self, reason: str) -> None:
        self._unit.stop_joining()
        if log := self._logs[0]:
            log.explain_delay(reason)


def _own_result(whole: NativeResult, outcome: EarlierOutcome) -> NativeResult:
    files = outcome.files()
    return replace(
        whole, status=Status.OK, output=outcome.output, log=outcome.log, files=files, release=lambda: None
    )


def _with_own_id(result: NativeResult, call: JoinedCall) -> NativeResult:
    """Name a result after its call's own unit, if files or a resume folder must tell it from the others."""
    is_named = call.terms.header.is_resumable or (result.files and result.files.folder.entries)
    return replace(result, unit_id=call.unit.unit_id) if is_named else result


def _shares(total: int, weights: Sequence[int]) -> list[int]:
    """Divide a total in proportion. The last share gets what rounding leaves."""
    whole = max(1, sum(weights))
    shares = [total * weight // whole for weight in weights[:-1]]
    return [*shares, total - sum(shares)] if weights else []
