"""Return what the calls of a unit write to standard output, as a part of the unit's output.

The *prints* follow the output's header, so that the header still shows whether the unit has raised. Their
numbers are big-endian::

    header ‖ MARK ‖ number of calls u32 ‖ each call's length u32 ‖ the calls' bytes ‖ the rest of the output

The number is 0 if the prints exceed a limit. A jail uses only `with_prints`, and the sandbox gets this module
in compiled form. After a change, run ``python -m noria.work.preludes.patch_code``.
"""

import io
import sys
from contextlib import suppress
from typing import Any

MARK = b"\0noria/prints/1"
"""No encoded value or exception begins with these bytes."""
HEADER_BYTES = 9
BYTES_MAX = 33_554_432
"""Half of the 64 MiB that a unit's output may have."""
CALLS_MAX = 1_048_576
"""Bounds the memory that a forged list takes in the client, which divides a longer chunk."""


def with_prints(output: bytes, prints: list[bytes]) -> bytes:
    """Add the bytes of each call that has begun to a unit's output."""
    if sum(map(len, prints)) > BYTES_MAX or len(prints) > CALLS_MAX:
        prints = []
    numbers = [number.to_bytes(4) for number in (len(prints), *map(len, prints))]
    return b"".join([output[:HEADER_BYTES], MARK, *numbers, *prints, output[HEADER_BYTES:]])


class _Collector(io.BytesIO):
    """The buffer of ``sys.stdout``, which holds the bytes of the running call."""

    name = "<stdout>"
    is_in_loop = False

    def __init__(self) -> None:
        self.prints: list[bytes] = []

    def close(self) -> None:
        """Stay open, because a call's own wrapper closes its buffer when it is freed."""

    def end_call(self) -> None:
        for stream in sys.stdout, sys.__stdout__:
            with suppress(Exception):
                stream.flush()  # type: ignore[union-attr]
        self.prints.append(self.getvalue())
        self.seek(0)
        self.truncate()

    def in_turns(self, calls: Any) -> Any:
        """Yield the items of a loop over calls. Taking an item ends the call before it."""
        self.is_in_loop = True
        for number, call in enumerate(calls):
            if number:
                self.end_call()
            yield call


_collector = _Collector()


def install(loop: int | None) -> None:
    """Collect a unit's prints in the sandbox. The argument at position `loop` has an item for each call."""
    harness: Any = sys.modules["noria_guest.harness"]
    write = harness.write_all

    def write_all(descriptor: int, output: bytes) -> None:
        # `lookup_guest` writes its report separately.
        if output.startswith(harness.container.OUTPUT_MAGIC):
            _collector.end_call()
            output = with_prints(output, _collector.prints)
        write(descriptor, output)

    harness.write_all = write_all
    # The object must stay the same, because earlier steps may have put it into variables.
    stream: Any = sys.__stdout__
    stream.__init__(_collector, "utf-8", "surrogateescape", write_through=True)
    sys.stdout = stream
    if loop is not None:
        _watch_loop(loop)
    # Tracebacks omit the frames of the harness's package.
    globals()["__package__"] = "noria_guest"


def _watch_loop(loop: int) -> None:
    # The harnesses are pinned and have no hook for this, so their local variable is replaced.
    frame: Any = sys._getframe()
    while "callee" not in frame.f_locals:
        frame = frame.f_back
    callee = frame.f_locals["callee"]

    def run(*arguments: Any) -> Any:
        try:
            return callee(*arguments[:loop], _collector.in_turns(arguments[loop]), *arguments[loop + 1 :])
        finally:
            _collector.is_in_loop = False

    frame.f_locals["callee"] = run


def next_part() -> None:
    """Begin a later part of a scientific group. Its loop repeats this step when it rebuilds the function."""
    if not _collector.is_in_loop:
        _collector.end_call()
