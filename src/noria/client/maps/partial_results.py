"""Attach the results that a failed map has not delivered to its exception, because they are paid for."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sized
from concurrent.futures import Future
from contextlib import suppress
from itertools import count
from typing import Any, Final, TypeVar

from noria.client.maps.chunks import ChunkFuture, Stretches, each_result
from noria.client.maps.mapping import MapFuture

T = TypeVar("T")
G = TypeVar("G", bound=tuple[int, Sized])

NOTE: Final = "Other calls of the map have returned: `partial_results` of this exception has their values"


def arrived(future: MapFuture[Any], first: int, *, is_chunked: bool) -> Stretches:
    """Return the values that a group of calls has so far. `first` is its position in the map."""
    if isinstance(future, ChunkFuture):
        return future.arrived(first)
    if isinstance(future, Future) and (not future.done() or future.cancelled() or future._exception):
        return []
    return [(first, future.result()[0] if is_chunked else [future.result()])]


def attach(error: Exception, stretches: Stretches, start: int = 0) -> None:
    """Give an exception the attribute ``partial_results``: the values from `start` on, by position."""
    values = (pair for first, stretch in stretches for pair in enumerate(stretch, first))
    results = dict(sorted((pair for pair in values if pair[0] >= start), key=lambda pair: pair[0]))
    # The user's class may be frozen, and so refuse both an assignment and a note.
    vars(error)["partial_results"] = results
    with suppress(AttributeError, TypeError):
        if results and NOTE not in getattr(error, "__notes__", ()):
            error.add_note(NOTE)


class StartedCalls:
    """The groups of an executor's map that have started, until the program has read their results."""

    def __init__(self, *, is_chunked: bool) -> None:
        self._is_chunked = is_chunked
        self._futures: dict[int, MapFuture[Any]] = {}
        self._current = 0
        """The position of the chunk that the program is reading."""

    def add(self, start: Callable[[G], MapFuture[T]], group: G) -> MapFuture[T]:
        """Start a group, and return its future."""
        future = self._futures[group[0]] = start(group)
        return future

    def results(self, groups: Iterator[Any]) -> Iterator[Any]:
        """Yield each call's value from the results of the `groups`, and attach the others to an exception."""
        values: Any = each_result(groups) if self._is_chunked else groups
        position = 0
        try:
            for position in count():
                # No variable keeps the value while the consumer runs.
                yield self._delivered(position, next(values))
        except StopIteration:
            return
        except Exception as error:
            futures = self._futures.copy().items()
            stretches = [arrived(future, first, is_chunked=self._is_chunked) for first, future in futures]
            attach(error, [one for group in stretches for one in group], position)
            del futures
            raise
        finally:
            values.close()
            self._futures.clear()

    def _delivered(self, position: int, value: T) -> T:
        if not self._is_chunked:
            del self._futures[position]
        elif position in self._futures and position != self._current:
            del self._futures[self._current]
            self._current = position
        return value
