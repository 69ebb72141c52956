"""Decide which calls wait for each other, and when they leave."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Hashable, Sequence
from concurrent.futures import CancelledError
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec

from noria.client.maps.call_costs import UNITS_REMEMBERED, CallCosts
from noria.functions.results.decode import has_raised
from noria.jail.protocol.joined import SECTION_BYTES_MAX, FurtherCall, is_plain
from noria.market.requester.status import JobView
from noria.market.requester.units import WorkUnit
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.native.grouping import NativeGrouping
from noria.native.joining.members import JoinedCall, JoinTerms, packed_bytes
from noria.native.joining.shared_unit import SharedUnit
from noria.native.local import LocalJob

if TYPE_CHECKING:
    from noria.client.dispatch.submissions import Submissions
    from noria.native.future import NativeFuture
    from noria.native.thread import NativeJobThread

UNITS_PER_CORE: Final = 2
"""One runs, and one waits at the miner, so that no core waits for the client."""
HELD_MAX: Final = 4096
"""Further calls go to the job's queue, which blocks when it is full."""
STALL_SECONDS: Final = 1.0
FIRST_STALL_SECONDS: Final = 5.0
"""If no unit begins or ends for so long, the job gets all calls. The first ones also wait for its opening."""
FIRST_RESULT_SECONDS: Final = 120.0
"""An opening or installation may take so long. After a longer one, single units add little time."""
SHOWN_PER_CORE: Final = 4
"""Until then, a stall gives the job only so many units. Some of them wait, so it hires, and explains why."""


@dataclass(slots=True)
class _FunctionState:
    """What the joiner knows of one function.

    Attributes
    ----------
    units
        The ids of its units that have not ended, apart from the shared ones with a long call.
    patient_until
        The time up to which a stall keeps calls in the line, if the function has no result yet.
    lone_results, has_stalled
        The units without room for two calls since it could last join, and whether its calls have waited in
        vain since then.
    """

    costs: CallCosts
    cores_per_call: int = 1
    units: set[bytes] = field(default_factory=set)
    patient_until: float = field(default_factory=lambda: time.monotonic() + FIRST_RESULT_SECONDS)
    lone_results: int = 0
    has_stalled: bool = False

    def may_hold(self, at_once: int) -> bool:
        # The start of a jail, or one slow call, makes a function look long for a while.
        return self.lone_results < UNITS_PER_CORE * at_once + UNITS_REMEMBERED and not self.has_stalled


class Joiner:
    """Stands between the calls of an executor and its job. Any thread may use it.

    It holds one *line* of like calls, and only while every core has a unit of their function. The end of such
    a unit sends the next, so the job stays open for them. Any other call first sends the whole line, so calls
    reach the job in their order.

    Attributes
    ----------
    is_on
        False once a miner has shown that it runs only one call of a unit, or sends no live logs.
    """

    def __init__(self, job: NativeJobThread | LocalJob, calls: Submissions, grouping: NativeGrouping) -> None:
        self.job = job
        self.is_local = isinstance(job, LocalJob)
        self.is_on = True
        # Reentrant, because a finaliser may cancel a call while its thread holds the lock.
        self.lock = threading.RLock()
        self._calls = calls
        self._grouping = grouping
        self._functions: dict[Hashable, _FunctionState] = {}
        self._line: deque[JoinedCall] = deque()
        self._key: object = None
        self._held: dict[WorkUnit, JoinedCall] = {}
        """The calls that the job does not know: those in the line and in shared units, by their own units."""
        self._progress_at = 0.0
        self._is_watching = False
        job.held = self
        calls.add_feeder(self)

    def added_to(self, view: JobView) -> JobView:
        """Count each call in the line as a waiting unit."""
        # No lock: the copy is atomic, and the caller may hold the job's.
        count = sum(call.unit in self._held for call in self._line.copy())
        return msgspec.structs.replace(view, units=view.units + count, waiting=view.waiting + count)

    def cancel(self, *, stop_running: bool) -> None:
        """Cancel or stop the calls that the job does not know. The latest go first, so that none starts."""
        for call in reversed(self._held.copy().values()):
            if stop_running:
                call.future.stop()
            else:
                call.future.cancel()

    def add(self, unit: WorkUnit, future: NativeFuture[Any], terms: JoinTerms, *, is_bounded: bool) -> None:
        """Queue a call's unit, like `JobThread.add`. One that a miner has from an earlier run stays whole."""
        if terms.header.is_resumable and self.job.keeps(unit, terms.header):
            self.job.add(unit, future, is_bounded=is_bounded)
            return
        call = JoinedCall(unit, future, terms)
        future.canceller = self._stop
        with self.lock:
            if unit.kind not in self._functions:
                self._functions[unit.kind] = _FunctionState(self._calls.costs_of(unit.kind, 1))
            function = self._functions[unit.kind]
            function.cores_per_call = future.priced_cores
            if self._holds(call, function):
                self.job.attach_log(unit, future)
                self._held[unit] = call
                self._line.append(call)
                self.refill()
                self._watch()
                return
            self.flush()
            self._follow(call)
        try:
            self.job.add(unit, future, is_bounded=is_bounded)
        except BaseException:
            self.end(unit.kind, unit.unit_id)
            raise

    def _holds(self, call: JoinedCall, function: _FunctionState) -> bool:
        # A lone call takes the shortest way.
        if not (self.is_on and function.units):
            self._key = None
            return False
        earlier = self._key
        self._key = call.key()
        # After a shutdown, the job decides whether it takes a call.
        is_shut = self._calls.is_shut and not self.job.is_own_thread()
        if self._key is None or self._key != earlier or is_shut or len(self._line) >= HELD_MAX:
            return False
        return function.may_hold(call.terms.at_once())

    def refill(self) -> None:
        """Send what waits to the idle cores at once. A busy one gets a further unit only if that is full."""
        with self.lock:
            while self._line:
                first = self._line[0]
                function = self._functions[first.unit.kind]
                at_once = first.terms.at_once()
                if not (self.is_on and function.may_hold(at_once)):
                    self.flush()
                    return
                idle = at_once - len(function.units)
                if len(function.units) >= UNITS_PER_CORE * at_once:
                    return
                if idle <= 0 and len(self._line) < self._size(function):
                    return
                self._send(self._line, self._size(function, len(self._line), max(1, idle)))()

    def flush(self) -> None:
        """Send the whole line."""
        with self.lock:
            for order in self._divide(self._line):
                order()

    def order_again(self, calls: Sequence[JoinedCall], *, is_single: bool = False) -> None:
        """Send the calls that a shared unit has not begun, ahead of the waiting ones."""
        for call in calls:
            call.unit.is_next = True
            call.future.wait_again()
        orders = self._divide(deque(calls), is_single=is_single)
        # There, the latest of such units goes first.
        for order in reversed(orders) if self.is_local else orders:
            order()

    def _divide(self, line: deque[JoinedCall], *, is_single: bool = False) -> list[Callable[[], None]]:
        if not line:
            return []
        function = self._functions[line[0].unit.kind]
        size = 1 if is_single else self._size(function, len(line), line[0].terms.at_once())
        orders = []
        while line:
            orders.append(self._send(line, size))
        return orders

    def _size(self, function: _FunctionState, count: int = 0, workers: int = 1) -> int:
        return self._grouping.joined(function.costs, count, workers) if self.is_on else 1

    def _send(self, line: deque[JoinedCall], size: int) -> Callable[[], None]:
        """Take the calls for one unit from a line, and return what gives that to the job."""
        calls: list[JoinedCall] = []
        further: list[FurtherCall] = []
        room = SECTION_BYTES_MAX
        while line and len(calls) < size:
            if line[0].unit not in self._held:
                line.popleft()
                continue
            if calls:
                other = line[0].beside(calls[0])
                if other is None or (room := room - packed_bytes(other)) < 0:
                    break
                further.append(other)
            calls.append(line.popleft())
        if len(calls) > 1:
            shared = SharedUnit(self, calls, further)
            assert shared.owner.unit is not None
            self._functions[calls[0].unit.kind].units.add(shared.owner.unit.unit_id)
            return partial(self._order, shared.owner.unit, shared.owner)
        if not calls or self._held.pop(calls[0].unit, None) is None:
            return lambda: None
        self._follow(calls[0])
        return partial(self._order, calls[0].unit, calls[0].future)

    def _order(self, unit: WorkUnit, owner: Any) -> None:
        try:
            self.job.add(unit, owner, is_bounded=True)
        except RuntimeError:
            # Another thread has just closed the job, which takes further units only from its own.
            self.job.deliver(partial(self.job.add, unit, owner, is_bounded=True))

    def _follow(self, call: JoinedCall) -> None:
        """Learn from a call that is a unit of its own."""
        unit = call.unit
        # With the unit itself, the callbacks would form a cycle that keeps its input.
        future = call.future
        kind = unit.kind
        unit_id = unit.unit_id

        def on_start() -> bool:
            self.note_progress()
            return future.begin()

        def on_result(result: VerifiedResult) -> None:
            with self.lock:
                self.note(kind, result, 1, result.log)
                self.end(kind, unit_id)
            future.receive(result)

        def on_error(error: Exception) -> None:
            # The calls in the line may fail likewise, and must not each wait anew for that.
            if not isinstance(error, CancelledError):
                self._functions[kind].patient_until = 0.0
            self.end(kind, unit_id)
            future.on_error(error)

        unit.on_start = on_start
        unit.on_result = on_result
        unit.on_error = on_error
        self._functions[kind].units.add(unit_id)

    def note(
        self, kind: Hashable, result: VerifiedResult, calls: int, log: bytes, *, is_cut: bool = False
    ) -> None:
        """Learn from a unit that has run so many calls, the last of them with this log."""
        function = self._functions[kind]
        is_full = is_cut or not is_plain(result.status, result.output, log) or has_raised(result.output[4:32])
        had_room = self._grouping.note(
            function.costs, calls, result.fuel, function.cores_per_call, len(result.output), is_full=is_full
        )
        if self._size(function) > 1:
            function.lone_results = 0
            function.has_stalled = False
        elif not had_room:
            function.lone_results += 1

    def note_progress(self) -> None:
        """Record that a unit has begun or ended."""
        self._progress_at = time.monotonic()

    def end(self, kind: Hashable, unit_id: bytes) -> None:
        """Give a unit's place to the waiting calls."""
        with self.lock:
            self._functions[kind].units.discard(unit_id)
            self.note_progress()
            self.refill()

    def forget(self, call: JoinedCall) -> None:
        """Record that a call of a shared unit has its outcome."""
        self._held.pop(call.unit, None)

    def _stop(self, unit: WorkUnit) -> None:
        with self.lock:
            call = self._held.pop(unit, None)
            if call is not None and call.leave is not None:
                call.leave()
        if call is None:
            self.job.stop_unit(unit)
        else:
            unit.on_error(CancelledError())

    def _watch(self) -> None:
        if self._line and not self._is_watching:
            self._is_watching = True
            self.note_progress()
            self._later(STALL_SECONDS / 2, self._check_progress)

    def _check_progress(self) -> None:
        with self.lock:
            if self._line:
                function = self._functions[self._line[0].unit.kind]
                limit = STALL_SECONDS if function.costs.calls else FIRST_STALL_SECONDS
                if time.monotonic() > self._progress_at + limit:
                    self._relieve(function)
            self._is_watching = bool(self._line)
            if self._line:
                self._later(STALL_SECONDS / 2, self._check_progress)

    def _relieve(self, function: _FunctionState) -> None:
        """Give the job the calls of a stalled line, or enough of them while a first result may still come."""
        if function.costs.calls or time.monotonic() > function.patient_until:
            function.has_stalled = True
            self.flush()
            return
        wanted = SHOWN_PER_CORE * self._line[0].terms.at_once()
        while self._line and len(function.units) < wanted:
            self._send(self._line, 1)()

    def _later(self, seconds: float, call: Callable[[], None]) -> None:
        """Run something in the job's thread for results, unless the job has ended by then."""
        timer = threading.Timer(seconds, self.job.deliver, [call])
        timer.daemon = True
        # No thread starts while Python exits.
        with suppress(RuntimeError):
            timer.start()
