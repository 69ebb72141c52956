"""Read a map's items: all at once, or in a thread while their iterator may block."""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from queue import Empty, SimpleQueue
from typing import Any, Final, TypeAlias

from noria.client.maps.contents import digest_of_data
from noria.client.survey import survey
from noria.functions.capture.state.callers import in_this_context
from noria.functions.results.notices import SandboxWarning
from noria.primitives.voice import warn

PLAIN_ITERABLES: Final = (list, tuple, range, dict, set, str, bytes)
"""Iterating over these, or over a plain NumPy array, runs no code of the user."""
SCALARS: Final = (int, float, str, bytes)
GATHER_SECONDS: Final = 0.005
"""How long an item waits for further ones: about the cost of a unit of its own."""

CopyItem: TypeAlias = Callable[[tuple[Any, ...]], tuple[Any, ...] | None]


def read_ahead(
    copy: CopyItem, items: Iterator[tuple[Any, ...]], size: Callable[[], int]
) -> Iterator[list[tuple[Any, ...]]]:
    """Yield the items in lists of up to `size`, but without waiting for an iterator that blocks.

    The iterator may wait for the results of its earlier items, so a thread reads it. It may also change these
    items, so each is copied. One without a `copy` has a list of its own, and the thread then pauses until the
    caller returns for more.
    """
    wanted: SimpleQueue[int] = SimpleQueue()
    # A list ends at False, and at True, after which the thread pauses.
    arrived: SimpleQueue[tuple[Any, ...] | BaseException | bool] = SimpleQueue()

    def read() -> None:
        try:
            while count := wanted.get():
                for _ in range(count):
                    item = next(items)
                    if count == 1 or (copied := copy(item)) is None:
                        arrived.put(False)
                        arrived.put(item)
                        break
                    arrived.put(copied)
                arrived.put(True)
        except BaseException as error:
            arrived.put(error)

    threading.Thread(target=in_this_context(read), name="noria-pool-items", daemon=True).start()
    news: tuple[Any, ...] | BaseException | bool = True
    try:
        while not isinstance(news, BaseException):
            if news is True:
                wanted.put(size())
            chunk = []
            news = arrived.get()
            end = time.monotonic() + GATHER_SECONDS
            while isinstance(news, tuple):
                chunk.append(news)
                try:
                    news = arrived.get(timeout=max(0.0, end - time.monotonic()))
                except Empty:
                    news = False
            if chunk:
                yield chunk
        if not isinstance(news, StopIteration):
            raise news
    finally:
        wanted.put(0)


def read_all(function: Callable[..., Any], iterables: Sequence[Iterable[Any]]) -> list[tuple[Any, ...]]:
    """Return the arguments of each call, and warn if producing them changes the state of the function.

    All calls share one copy of the function's state, so none can see it as it was for its own item. The check
    covers the identity of the values that `survey` reaches, and the contents of the function's data. It reads
    them only before the first item and after the last, so its cost does not grow with the number of items.
    It cannot ask a sender for the code, because that copies the function only after the last item.
    """
    items = zip(*iterables, strict=False)
    array = getattr(sys.modules.get("numpy"), "ndarray", None)
    if all(type(each) in (*PLAIN_ITERABLES, array) for each in iterables):
        return list(items)
    # These references keep the ids from being reused.
    found = survey(function, ())
    before = _marks(found.values), digest_of_data(function, found.functions)
    arguments = list(items)
    if (_marks(survey(function, ()).values), digest_of_data(function, found.functions)) != before:
        name = getattr(function, "__qualname__", type(function).__name__)
        warn(
            f"producing the items of a map of {name} has changed a variable that it can read, but all "
            "calls see one value: pass that value as an argument, or build a list of the items first",
            SandboxWarning,
        )
    return arguments


def _marks(values: Iterable[Any]) -> list[object]:
    return [value if type(value) in SCALARS else (id(value), _length(value)) for value in values]


def _length(value: Any) -> int:
    for kind in dict, list, set:
        if issubclass(type(value), kind):
            return kind.__len__(value)
    return 0
