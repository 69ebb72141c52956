"""Start the calls of a pool's map, and report their outcomes as they arrive."""

from __future__ import annotations

import threading
from collections.abc import Callable
from functools import partial
from typing import Any, TypeAlias

from noria.client.dispatch.dispatcher import PreparedMap
from noria.client.dispatch.submissions import Submissions
from noria.client.maps.chunks import Chunk, Stretches
from noria.client.maps.mapping import MapFuture
from noria.client.maps.partial_results import arrived

OnOutcome: TypeAlias = Callable[[int, Chunk], None]
"""Gets a group's number, counted from 0 in the order of the items, and its values and error."""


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
        self._running: dict[int, MapFuture[Any]] = {}
        self._is_stopped = False
        calls.add_feeder(self)

    def feed(self, on_outcome: OnOutcome) -> int:
        """Start all groups, waiting whenever the window is full, and return their number.

        The outcomes arrive in any order and thread. An error of the items' iterator is that of a last group.
        """
        ready = self._ready
        # The groups hold all items, which must not live as long as the task.
        del self._ready
        count = 0
        try:
            while self._wait_for_room(ready) and (group := next(ready.groups, None)):
                self._start(partial(ready.start, group), count, group[0], on_outcome)
                count += 1
        except Exception as error:
            on_outcome(count, ([], error))
            count += 1
        finally:
            # The executor counts all calls of a list in advance, and must stop expecting those that never
            # start. A lazy map's calls are counted only as they start, and its iterator may be endless.
            if not ready.is_lazy:
                self._calls.drop(ready.groups)
        return count

    def refill(self) -> None:
        """Wake `feed`. The executor calls this when the window has grown, as after it has hired a miner."""
        with self._changed:
            self._changed.notify_all()

    def stop(self) -> None:
        """Start no further group, and stop the running ones."""
        with self._changed:
            self._is_stopped = True
            running = list(self._running.values())
            self._changed.notify_all()
        for future in reversed(running):
            future.stop()

    def _wait_for_room(self, ready: PreparedMap) -> bool:
        """Return whether to start another group."""
        with self._changed:
            while not self._is_stopped and len(self._running) >= self._calls.window(ready.window):
                self._changed.wait()
            return not self._is_stopped

    def _start(
        self, start: Callable[[], MapFuture[Any]], number: int, first: int, on_outcome: OnOutcome
    ) -> None:
        try:
            future = start()
        except Exception as error:
            on_outcome(number, ([], error.with_traceback(None)))
            return
        with self._changed:
            self._running[number] = future
            is_stopped = self._is_stopped
        future.add_done_callback(partial(self._ended, number, first, on_outcome))
        # `stop` may have run before this future was listed, and then has missed it.
        if is_stopped:
            future.stop()

    def _ended(self, number: int, first: int, on_outcome: OnOutcome, future: MapFuture[Any]) -> None:
        if self._stretches is not None:
            self._stretches.extend(arrived(future, first, is_chunked=self._is_chunked))
        on_outcome(number, outcome_of(future, is_chunked=self._is_chunked))
        with self._changed:
            del self._running[number]
            self._changed.notify_all()


def outcome_of(future: MapFuture[Any], *, is_chunked: bool = False) -> Chunk:
    """Return the values and the error of a finished future."""
    try:
        value = future.result()
    except Exception as error:
        return [], error.with_traceback(None)
    return value if is_chunked else ([value], None)
