"""What the views from ``options()`` need beside their executor's job: a shutdown of their own."""

from __future__ import annotations

import threading
import weakref
from collections.abc import Mapping
from concurrent.futures import Future
from typing import Any

from noria.client.dispatch.options import (
    ExecutorKind,
    refuse_in_view,
)
from noria.client.dispatch.submissions import Submissions
from noria.client.maps.mapping import MapRun
from noria.primitives.errors import InvalidOption
from noria.primitives.types import FUEL_MAX


def check_sandbox_options(kind: ExecutorKind, fuel_limit: int | None, refused: Mapping[str, object]) -> None:
    """Raise `InvalidOption` unless a view of a sandbox's executor can have these options."""
    refuse_in_view(kind, refused, ["fuel_limit"])
    if fuel_limit is not None and (type(fuel_limit) is not int or not 0 < fuel_limit <= FUEL_MAX):
        raise InvalidOption("fuel_limit", f"must be an integer from 1 to {FUEL_MAX}, not {fuel_limit!r:.40}")


class ViewCalls:
    """The unfinished calls and maps of one view, among the `calls` of its executor."""

    def __init__(self, calls: Submissions) -> None:
        self._calls = calls
        self._changed = threading.Condition(threading.RLock())
        self._futures: dict[Any, None] = {}
        self._runs: weakref.WeakSet[MapRun[Any, Any]] = weakref.WeakSet()
        self._is_shut = False

    def check_open(self) -> None:
        """Raise `RuntimeError` after `shutdown`."""
        if self._is_shut:
            raise RuntimeError("cannot schedule new futures after shutdown")

    def add(self, future: Future[Any]) -> None:
        """Follow a call until it ends."""
        with self._changed:
            self._futures[future] = None
        # A future keeps its callbacks, and must not keep the job.
        remove = weakref.WeakMethod(self._remove)
        future.add_done_callback(lambda done: (method := remove()) and method(done))

    def add_map(self, run: MapRun[Any, Any]) -> None:
        """Follow a map."""
        with self._changed:
            self._runs.add(run)

    def shutdown(self, *, wait: bool, cancel_futures: bool, stop_running: bool) -> None:
        """Refuse new calls, and cancel or await the view's own. The job stays open."""
        with self._changed:
            self._is_shut = True
            runs = list(self._runs)
        if cancel_futures or stop_running:
            self._cancel(runs, stop_running=stop_running)
        if not (wait and self._calls.may_wait):
            return
        try:
            for run in runs:
                run.wait()
            with self._changed:
                self._changed.wait_for(lambda: not self._futures)
        except BaseException:
            self._cancel(runs, stop_running=True)
            raise

    def _cancel(self, runs: list[MapRun[Any, Any]], *, stop_running: bool) -> None:
        for run in runs:
            run.cancel(stop_running=stop_running)
        with self._changed:
            futures = list(self._futures)
        for future in reversed(futures):
            (future.stop if stop_running else future.cancel)()

    def _remove(self, future: Future[Any]) -> None:
        with self._changed:
            del self._futures[future]
            self._changed.notify_all()
