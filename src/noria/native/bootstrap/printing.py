"""Return the standard output of a unit's calls with their result, or only report that they have used it.

What imports and the initializer write stays in the log. Only a new process runs them, so replicas would
disagree about it.
"""

from __future__ import annotations

import ctypes
import os
import posix
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from typing import Any, Final

from noria.native.bootstrap import misses
from noria.native.bootstrap.references import FOLDER
from noria.work.carried.print_guest import BYTES_MAX, with_prints

FILE: Final = f"{FOLDER}/stdout"
START: Final = b"\0noria\0"
"""The file begins with these bytes, unless a call has emptied it by opening ``/dev/stdout``."""
ERASED: Final = (
    b"noria: opening /dev/stdout for writing has erased what this call wrote to standard output before: "
    b'open it with the mode "a", or with >> in a shell\n'
)


class _StdoutFile:
    """Leads descriptor 1 to a file, which also gets the output of compiled code and of child processes.

    A pipe would need a thread to read it, and code that holds the interpreter's lock would wait for ever.
    """

    def __init__(self) -> None:
        self.prints: list[bytes] = []
        self.is_active = False
        self._size = 0
        self._process = 0

    @contextmanager
    def collecting(self) -> Iterator[None]:
        self.prints = []
        self._size = 0
        self._process = posix.getpid()
        _flush_all()
        log = os.dup(1)
        os.dup2(_file(), 1)
        self.is_active = True
        try:
            yield
        finally:
            self.end_call()
            self.is_active = False
            if posix.getpid() == self._process:
                os.dup2(log, 1)
                os.close(log)

    def end_call(self) -> None:
        _flush_all()
        # A fork that has returned from the function too must leave the file to its parent.
        if posix.getpid() != self._process:
            return
        start = len(START) if os.pread(_file(), len(START), 0) == START else 0
        # One byte beyond the limit suffices to show that it is exceeded.
        wanted = min(posix.fstat(_file()).st_size - start, BYTES_MAX + 1 - self._size)
        self.prints.append(os.pread(_file(), wanted, start))
        self._size += len(self.prints[-1])
        os.ftruncate(_file(), start)
        if not start:
            os.write(_file(), START)
            with suppress(OSError):
                os.write(2, ERASED)


_collector: Final = _StdoutFile()


class _Turns(list[Any]):
    """The calls of a unit. Taking one in a loop ends the standard output of the one before it."""

    def __iter__(self) -> Iterator[Any]:
        for number, call in enumerate(super().__iter__()):
            if number:
                _collector.end_call()
            yield call


collecting: Final = _collector.collecting


def in_turns(calls: list[Any]) -> list[Any]:
    """Return a copy of a unit's calls, in whose loop each gets its own standard output."""
    return _Turns(calls) if _collector.is_active else list(calls)


def added_to(output: bytes) -> bytes:
    """Return a unit's output with what was collected, if anything was."""
    prints = _collector.prints
    _collector.prints = []
    return with_prints(output, prints) if prints else output


@contextmanager
def reporting() -> Iterator[None]:
    """Note whether Python code writes to standard output. The log joins that with standard error."""
    buffer: Any = getattr(sys.__stdout__, "buffer", None)
    # An earlier call may have detached the buffer.
    overrides = getattr(buffer, "__dict__", {})

    def write(data: Any) -> Any:
        if count := type(buffer).write(buffer, data):
            # Later writes run at full speed.
            overrides.pop("write", None)
            with suppress(OSError):
                misses.note(misses.PRINTED, "")
        return count

    overrides["write"] = write
    try:
        yield
    finally:
        with suppress(Exception):
            _flush_streams()
        overrides.pop("write", None)


@cache
def _file() -> int:
    """Open the one file of this process, because a call may keep a copy of the descriptor for later ones."""
    descriptor = posix.open(FILE, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
    posix.unlink(FILE)
    os.write(descriptor, START)
    # Fortran's library would otherwise buffer its lines for a file until the process ends.
    os.putenv("GFORTRAN_UNBUFFERED_PRECONNECTED", "y")
    return descriptor


def _flush_streams() -> None:
    for stream in sys.stdout, sys.__stdout__:
        with suppress(AttributeError, ValueError):
            stream.flush()  # type: ignore[union-attr]


def _flush_all() -> None:
    _flush_streams()
    _c_library().fflush(None)


@cache
def _c_library() -> ctypes.CDLL:
    return ctypes.CDLL(None)
