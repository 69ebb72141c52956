"""Runs in a jail: builds the copy of some shared memory, and notes a miss if a call changes it.

Only the calls that have such memory carry this source.
"""

import _thread
import importlib
import mmap
import weakref
from collections.abc import Callable
from typing import Any

WRITE = "write"
"""The kind of the miss."""


def copy_of(label: str, data: bytes, builder: str, *layout: Any) -> Any:
    """Return the object that the function named `builder` makes around a watched copy of `data`."""
    # A map cannot be empty.
    memory = mmap.mmap(-1, len(data) or 1)
    memory.write(data)
    _watch(memory, label)
    return globals()[builder](memory, *layout)


def as_array(memory: mmap.mmap, kind: Any, shape: Any, dtype: Any, order: str, is_writable: bool) -> Any:
    """Return a NumPy array or a `memmap`."""
    array = importlib.import_module("numpy").ndarray.__new__(kind, shape, dtype, memory, order=order)
    array.flags.writeable = is_writable
    return array


def as_ctype(memory: mmap.mmap, kind: Any, lengths: list[int], has_lock: bool) -> Any:
    """Return what ``RawValue`` or ``RawArray`` returns, or with a lock what ``Value`` or ``Array`` does."""
    for length in reversed(lengths):
        kind *= length
    raw = kind.from_buffer(memory)
    # Like the original, it must have no pickle, or the calls of a chunk would get copies that nobody watches.
    raw._wrapper = memory
    if not has_lock:
        return raw
    return importlib.import_module("multiprocessing.sharedctypes").synchronized(raw, _thread.RLock())


def as_block(memory: mmap.mmap, name: str) -> Any:
    """Return a ``SharedMemory``. Closing it leaves the map open, so that a write before that still shows."""
    block = object.__new__(importlib.import_module("multiprocessing.shared_memory").SharedMemory)
    vars(block).update(_name=f"/{name}", _size=len(memory), _buf=memoryview(memory))
    return block


def _watch(memory: mmap.mmap, label: str) -> None:
    """Compare the memory with its present content whenever a unit ends, for as long as something uses it."""
    results: Any = importlib.import_module("noria.native.bootstrap.results")
    if not hasattr(results, "watched"):
        results.watched = weakref.WeakKeyDictionary()
        # An initializer may write to its arguments and drop them before the first check.
        results.unchecked = []
        results.returned = _checking(results, results.returned)
        results.raised = _checking(results, results.raised)
    results.watched[memory] = label, memory[:]
    results.unchecked.append(memory)


def _checking(results: Any, encode: Callable[..., bytes]) -> Callable[..., bytes]:
    misses: Any = importlib.import_module("noria.native.bootstrap.misses")
    misses.KINDS = (*misses.KINDS, WRITE)

    def check_and_encode(*outcome: Any) -> bytes:
        for memory, (label, before) in list(results.watched.items()):
            # The lengths are equal, and this comparison needs no copy.
            if not before.startswith(memory):
                misses.note(WRITE, label)
        results.unchecked.clear()
        return encode(*outcome)

    return check_and_encode
