"""Let the waiting ``apply_async`` calls of one function share verified units.

They become the items of a streamed map (`feeding.py`). Native calls join instead (`noria.native.joining`).
"""

from __future__ import annotations

import itertools
import threading
import weakref
from collections.abc import Callable, Hashable, Iterator
from concurrent.futures import Future
from queue import SimpleQueue
from typing import Any

from noria.client.dispatch.sandbox import SandboxCalls
from noria.client.maps.call_kinds import kind_of
from noria.client.maps.chunks import Arguments, Chunk
from noria.client.maps.item_copies import small_copy
from noria.functions.preludes.groups import suit_packing
from noria.pool.results import PoolResult


class FunctionQueue:
    """The `items` of a map, and the receiver of its outcomes. It is `closed` after its last call's end."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._queue: SimpleQueue[Arguments | None] = SimpleQueue()
        self._positions = itertools.count()
        self._results: dict[int, PoolResult[Any]] = {}
        self._unfinished = 0
        self.closed: Future[None] = Future()
        self.items: Iterator[Any] = iter(self._queue.get, None)

    def add(self, arguments: Arguments, result: PoolResult[Any]) -> bool:
        """Append a call, or return False if the line has closed."""
        with self._lock:
            if self.closed.done():
                return False
            self._results[next(self._positions)] = result
            self._unfinished += 1
            self._queue.put(arguments)
            return True

    def count_ended(self, calls: int) -> None:
        """Count calls before `receive` gets them, because a callback may shut down and await `closed`."""
        with self._lock:
            self._unfinished -= calls
            if self._unfinished <= 0:
                self._close()

    def receive(self, positions: range, outcome: Chunk) -> None:
        """Complete the results of some calls. A callback may abandon the line meanwhile."""
        values, error = outcome
        for offset, position in enumerate(positions):
            if result := self._results.pop(position, None):
                result.receive(range(1), ([values[offset]], None) if offset < len(values) else ([], error))
                result.complete()

    def abandon(self) -> None:
        """Close the line, and end the results that have not arrived."""
        with self._lock:
            self._close()
        while self._results:
            self._results.popitem()[1].abandon()

    complete = abandon

    def _close(self) -> None:
        if not self.closed.done():
            self._queue.put(None)
            self.closed.set_result(None)


class WaitingCalls:
    """Finds the calls that repeat an unfinished one with an equal copy of its function."""

    def __init__(self, sandbox: SandboxCalls) -> None:
        self._sandbox = sandbox
        self._kind: Hashable = None
        self._latest: Callable[[], PoolResult[Any] | None] = lambda: None
        self._line: tuple[bytes, FunctionQueue | None] = b"", None

    def add(
        self,
        function: Callable[..., Any],
        arguments: Arguments,
        result: PoolResult[Any],
        start_map: Callable[[FunctionQueue], None],
    ) -> bool:
        """Put a call in a line, or return False if it needs a unit of its own."""
        earlier, self._latest = self._latest(), weakref.ref(result)
        earlier_kind, self._kind = self._kind, (kind := kind_of(function))
        if earlier is None or earlier.ready() or kind != earlier_kind:
            return False
        # Files, and the code among the arguments, must be sent as they are now.
        if self._sandbox.files.has_folder(kind) or not suit_packing([arguments]):
            return False
        prepared = self._sandbox.prepare(function)
        copied = small_copy(arguments, set(map(id, prepared.objects)))
        if copied is None or not prepared.line_digest:
            return False
        digest, line = self._line
        if digest != prepared.line_digest:
            self._line = prepared.line_digest, None
            return False
        if line is None or not line.add(copied, result):
            line = FunctionQueue()
            line.add(copied, result)
            start_map(line)
            self._line = digest, line
        return True
