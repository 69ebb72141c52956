"""Start the calls of a pool's map, and report their outcomes as they arrive.

The automatic chunks of ``imap`` are *streamed*: a chunk gets one unit, whose results are passed on at once.
The calls that this unit has not settled start again in smaller chunks, so a failed call ends no other. A unit
returns nothing before its end, so a chunk that is overdue is stopped, and its calls run singly.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import takewhile
from typing import Any, Final, TypeAlias

from noria.client.dispatch.backend import Items
from noria.client.dispatch.dispatcher import PreparedMap
from noria.client.dispatch.submissions import Submissions
from noria.client.maps.chunk_sizes import STREAMED_MAX
from noria.client.maps.chunks import Chunk, Stretches, equal_ranges
from noria.client.maps.mapping import MapFuture
from noria.client.maps.partial_results import arrived
from noria.functions.capture.state.callers import in_this_context
from noria.market.requester.scheduling.lot import SeatLot

OnOutcome: TypeAlias = Callable[[range, Chunk], None]
"""Gets the positions of some calls in their map, and their values and error."""

OVERDUE_SECONDS: Final = 1.5
"""A native chunk begins calls for up to a second, so one that takes this long holds a long call."""
OVERDUE_FACTOR: Final = 3
"""Chunks that have grown for many workers are overdue only after so many times their planned duration."""
WATCH_SECONDS: Final = 0.1
REST_PARTS: Final = 4
"""The chunks for the calls that a unit has left. With so few, a failed call costs only a few units."""


@dataclass(slots=True, eq=False)
class _GroupState:
    """A started group. Only a streamed chunk keeps its `items`.

    Its parts keep its `lot`, so that a miner cannot cause a new draw of miners by a delay.
    """

    positions: range
    on_outcome: OnOutcome
    items: Items = field(default_factory=list)
    lot: SeatLot = field(default_factory=SeatLot)
    running_since: float | None = None
    is_recalled: bool = False


class MapFeeder:
    """Starts the groups of one map, and keeps a limited number of them running: the *window*.

    Unlike an executor's own ``map`` (`noria.client.maps.mapping.MapRun`), it does not wait for a reader of
    the results, a slow group does not hold back later ones, and a failed group does not end the map.

    Parameters
    ----------
    ready, calls
        The map, and the calls of its executor.
    is_chunked
        Whether the futures have a `Chunk`, and not one call's value.
    stretches
        A list that also gets the values, with their positions.
    """

    def __init__(
        self, ready: PreparedMap, calls: Submissions, stretches: Stretches | None, *, is_chunked: bool
    ) -> None:
        self._stretches = stretches
        self._ready = ready
        self._calls = calls
        self._is_chunked = is_chunked
        self._changed = threading.Condition()
        self._running: dict[Any, _GroupState] = {}
        self._is_stopped = self._is_fed = False
        self._count = self._overdue = 0
        self._single_until = 0
        """After a long call, the calls before this position run singly, because more may follow."""
        calls.add_feeder(self)

    def feed(self, on_outcome: OnOutcome) -> int:
        """Start all groups, waiting whenever the window is full, and return the number of their calls.

        The outcomes arrive in any order and thread. An error of the items' iterator is that of a last call.
        """
        ready = self._ready
        # The groups hold all items, which must not live as long as the task.
        del self._ready
        try:
            if ready.streamed is not None:
                self._attempt = in_this_context(partial(ready.streamed.chunk, is_streamed=True))
                watch = partial(self._watch, ready.streamed.plan.seconds)
                threading.Thread(target=watch, name="noria-pool-watch", daemon=True).start()
            while self._wait_for_room(ready) and (group := next(ready.groups, None)):
                first, items = group
                self._count += len(items)
                positions = range(first, self._count)
                if ready.streamed is None:
                    self._start(partial(ready.start, group), _GroupState(positions, on_outcome))
                    continue
                self._calls.counter.expect(len(items) if ready.is_lazy else 0)
                parts = len(items) if first < self._single_until else 1
                self._stream(_GroupState(positions, on_outcome, items), slice(None), parts, is_rest=False)
        except Exception as error:
            on_outcome(range(self._count, self._count + 1), ([], error))
            self._count += 1
        finally:
            self._is_fed = True
            # The executor counts all calls of a list in advance, and must stop expecting those that never
            # start. A lazy map's calls are counted only as they start, and its iterator may be endless.
            if not ready.is_lazy:
                self._calls.drop(ready.groups)
        return self._count

    def refill(self) -> None:
        """Wake `feed`. The executor calls this when the window has grown, as after it has hired a miner."""
        with self._changed:
            self._changed.notify_all()

    def stop(self) -> None:
        """Start no further group, and stop the running ones."""
        with self._changed:
            self._is_stopped = True
            running = list(self._running)
            self._changed.notify_all()
        for future in reversed(running):
            future.stop()

    def _wait_for_room(self, ready: PreparedMap) -> bool:
        """Return whether to start another group."""
        window = self._calls.window
        with self._changed:
            # Long calls widen the window, which is small until a first result has told the time of a call.
            while not self._is_stopped and len(self._running) >= window(
                window(ready.window) + 2 * self._overdue
            ):
                self._changed.wait()
            return not self._is_stopped

    def _stream(self, chunk: _GroupState, part: slice, parts: int, *, is_rest: bool = True) -> None:
        """Start some calls of a chunk as so many streamed chunks."""
        positions = chunk.positions[part]
        items = chunk.items[part]
        if self._is_stopped or not items:
            self._calls.counter.expect(-len(items))
            return
        for start, end in equal_ranges(len(items), min(parts, len(items))):
            state = _GroupState(positions[start:end], chunk.on_outcome, items[start:end], chunk.lot)
            attempt = partial(self._attempt, state.items, positions[start], chunk.lot, is_rest=is_rest)
            self._start(attempt, state)

    def _start(self, start: Callable[[], MapFuture[Any]], state: _GroupState) -> None:
        try:
            future = start()
        except Exception as error:
            state.on_outcome(state.positions, ([], error.with_traceback(None)))
            return
        with self._changed:
            self._running[future] = state
            is_stopped = self._is_stopped
        future.add_done_callback(self._ended)
        # `stop` may have run before this future was listed, and then has missed it.
        if is_stopped:
            future.stop()

    def _ended(self, future: Any) -> None:
        state = self._running[future]
        if self._stretches is not None:
            self._stretches.extend(arrived(future, state.positions.start, is_chunked=self._is_chunked))
        is_recalled = state.is_recalled and future.cancelled()
        values, error = ([], None) if is_recalled else outcome_of(future, is_chunked=self._is_chunked)
        is_whole = not state.items or (future.cancelled() and not is_recalled)
        settled = len(state.positions) if is_whole else len(values) + (error is not None)
        if settled:
            state.on_outcome(state.positions[:settled], (values, error))
        if state.items:
            self._calls.counter.end(settled, is_cancelled=future.cancelled())
            # The next call may have raised, and only a unit of its own returns that error. A unit without
            # any result does not say which call is to blame.
            alone = settled + 1 if settled else len(state.items)
            self._stream(state, slice(settled, alone), alone)
            self._stream(state, slice(alone, None), REST_PARTS)
        with self._changed:
            if state.items and not is_recalled:
                # A later chunk may have waited for this one at its miner. That time must not count.
                for later in takewhile(lambda each: each is not state, reversed(self._running.values())):
                    later.running_since = None
            del self._running[future]
            self._changed.notify_all()

    def _watch(self, planned_seconds: Callable[[], float]) -> None:
        """Recall the streamed chunks that are overdue, and then also those that have not begun."""
        while not self._is_stopped and (self._running or not self._is_fed):
            time.sleep(WATCH_SECONDS)
            now = time.monotonic()
            limit = max(OVERDUE_SECONDS, OVERDUE_FACTOR * planned_seconds())
            with self._changed:
                running = list(self._running.items())
            overdue = 0
            for future, state in running:
                since = state.running_since = (state.running_since or now) if future.is_running else None
                is_wary = state.positions.start < self._single_until
                is_overdue = since is not None and now - since > limit
                overdue += is_overdue
                # A map's first calls are single, and may have waited for the start of a worker.
                if is_overdue and (is_wary or len(state.items) > 1):
                    self._single_until = self._count + STREAMED_MAX
                if len(state.items) > 1 and (is_overdue or (is_wary and since is None)):
                    state.is_recalled = True
                    future.stop()
            self._overdue = overdue
            self.refill()


def outcome_of(future: MapFuture[Any], *, is_chunked: bool = False) -> Chunk:
    """Return the values and the error of a finished future."""
    try:
        value = future.result()
    except Exception as error:
        return [], error.with_traceback(None)
    return value if is_chunked else ([value], None)
