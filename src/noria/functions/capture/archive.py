"""The input of a Python unit: a function part, shared by all calls of a map, and one call's arguments.

`noria.work.guest.container` defines the layout, because the runtime reads it too.
"""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from noria.functions.capture.buffers import Buffers
from noria.work.errors import ArchiveTooLarge
from noria.work.guest import container
from noria.work.guest.container import (
    ARGUMENTS_TAG,
    FUNCTION_TAG,
    MAX_ARCHIVE_BYTES,
    MAX_FUNCTION_BYTES,
    MAX_STEPS,
    MalformedArchive,
    Step,
)
from noria.work.guest.encoder import encode
from noria.work.science_guest import layout

__all__ = [
    "MAX_ARCHIVE_BYTES",
    "MAX_FUNCTION_BYTES",
    "MAX_STEPS",
    "Archive",
    "MalformedArchive",
    "append_steps",
    "check_size",
    "join",
    "pack_arguments",
    "pack_function",
    "pack_tail",
    "parse",
    "parse_arguments",
]

CACHED_BYTES_MAX: Final = 64 << 10
"""Each ``submit`` captures its function anew, mostly with equal steps. Large ones would hold much memory."""
CACHED_STEPS_MAX: Final = 64
"""The calls of a map share most steps, such as those of guest code, which several passes pack again."""

_cached_part: Final = lru_cache(maxsize=16)(container.pack_part)
_recent: Final = deque[tuple[bytes, tuple[Step, ...], bytes]](maxlen=4)
"""The latest small arguments parts with their steps and calls. A few threads may encode at once."""
_VERSION: Final = encode(None).removesuffix(b"N")
_BEFORE_COUNT: Final = container.pack_part(ARGUMENTS_TAG, (), b"").removesuffix(b"\0b\0")
"""How each arguments part begins. The number of its steps follows, then the steps, and then the call."""


@dataclass(frozen=True, slots=True)
class Archive:
    """A parsed archive."""

    function: bytes
    """The function part, byte for byte: its hash identifies the function."""
    steps: tuple[Step, ...]
    """The steps that rebuild the function and its dependencies."""
    entry: bytes
    """Encoded reference to the callable."""
    arguments_steps: tuple[Step, ...]
    """The steps that rebuild the functions and classes among the arguments."""
    call: bytes
    """Encoded positional and keyword arguments. For a group, those of its first call."""

    def sources(self) -> dict[str, str]:
        """Return the source code in the archive, keyed by ``file:line``, for inspection."""
        found: dict[str, str] = {}
        for step in self.steps + self.arguments_steps:
            if step[0] in (container.FUNCTION, container.CLASS):
                file, line, text = (step[5], step[6], step[7]) if step[0] == container.FUNCTION else step[3:6]
                found[f"{file}:{line}"] = text
        return found


def pack_function(steps: tuple[Step, ...], entry: bytes) -> bytes:
    """Pack a function part from its steps and `entry`, the encoded reference to the callable.

    Raises
    ------
    ArchiveTooLarge
        If there are more than `MAX_STEPS` steps, or the part exceeds `MAX_FUNCTION_BYTES`.
    """
    return _checked(FUNCTION_TAG, steps, entry, MAX_FUNCTION_BYTES, "pass large data as arguments")


def pack_arguments(steps: tuple[Step, ...], call: bytes) -> bytes:
    """Pack an arguments part from its steps and `call`, the encoded positional and keyword arguments.

    Raises
    ------
    ArchiveTooLarge
        If there are more than `MAX_STEPS` steps, or the part does not fit in an archive.
    """
    part = _checked(ARGUMENTS_TAG, steps, call, MAX_ARCHIVE_BYTES - 12, "split the work into smaller units")
    _remember(part, steps, call)
    return part


def parse_arguments(arguments: bytes, first: int) -> tuple[tuple[Step, ...], bytes]:
    """Act like `container.parse_part`, but do not decode a part that has just been packed.

    Up to six passes read a call with a folder, each from the bytes of the one before.
    """
    for part, steps, call in _recent.copy():
        if part == arguments and not any(map(container.step_problem, steps, itertools.count(first))):
            return steps, call
    return container.parse_part(arguments, ARGUMENTS_TAG, first)


def _remember(part: bytes, steps: tuple[Step, ...], call: bytes) -> None:
    if len(part) < CACHED_BYTES_MAX:
        _recent.append((part, steps, call))


@lru_cache(maxsize=CACHED_STEPS_MAX)
def _cached_step(step: Step) -> bytes:
    return encode(step).removeprefix(_VERSION)


def append_steps(arguments: bytes, first: int, steps_from: Callable[[int], Sequence[Step]]) -> bytes:
    """Add steps to an arguments part whose own are numbered from `first`.

    `steps_from` gets the next number. Encoding the whole part again would double the time of a ``submit``.
    """
    steps: tuple[Step, ...] = ()
    start = end = len(_BEFORE_COUNT) + 1
    if arguments[len(_BEFORE_COUNT)]:
        steps, call = parse_arguments(arguments, first)
        start = len(_BEFORE_COUNT + _varint(len(steps)))
        end = len(arguments) - len(call) - len(b"b" + _varint(len(call)))
    count = len(steps)
    added = steps_from(first + count)
    if count + len(added) > MAX_STEPS:
        raise ArchiveTooLarge(f"{count} functions and classes in the arguments; split the work")
    view = memoryview(arguments)
    packed = map(_cached_step, added)
    part = b"".join((_BEFORE_COUNT, _varint(count + len(added)), view[start:end], *packed, view[end:]))
    if steps:
        _remember(part, (*steps, *added), call)
    return part


def _varint(number: int) -> bytes:
    """Encode a length as the codec does: in base 128, low digits first."""
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)


def _checked(tag: str, steps: tuple[Step, ...], last: bytes, limit: int, remedy: str) -> bytes:
    if len(steps) > MAX_STEPS:
        raise ArchiveTooLarge(
            f"{len(steps)} functions, classes and globals; at most {MAX_STEPS} can be sent; {remedy}"
        )
    size = len(last) + sum(len(field) for step in steps for field in step if type(field) in (str, bytes))
    if size < limit:
        part = _packed(tag, steps, last, size)
        size = len(part)
        if size <= limit:
            return part
    raise ArchiveTooLarge(f"{size} bytes of source and data; at most {limit} can be sent; {remedy}")


def _packed(tag: str, steps: tuple[Step, ...], last: bytes, size: int) -> bytes:
    """Return `container.pack_part`, and reuse what small parts repeat. `size` counts their text and data."""
    if size >= CACHED_BYTES_MAX:
        return container.pack_part(tag, steps, last)
    if tag == FUNCTION_TAG:
        return _cached_part(tag, steps, last)
    if len(steps) > CACHED_STEPS_MAX:
        return container.pack_part(tag, steps, last)
    packed = map(_cached_step, steps)
    return b"".join((_BEFORE_COUNT, _varint(len(steps)), *packed, b"b", _varint(len(last)), last))


def join(function: bytes, arguments: bytes) -> bytes:
    """Join the results of `pack_function` and `pack_arguments` into an archive.

    Raises
    ------
    ArchiveTooLarge
        If the archive exceeds `MAX_ARCHIVE_BYTES`.
    """
    check_size(len(function) + len(arguments) + 12)
    return container.join(function, arguments)


def pack_tail(buffers: Buffers, calls: list[bytes], is_group: bool, fuel: int | None) -> bytes:
    """Pack the end of an archive of version 02 from the calls' arguments parts."""
    check_size(sum(map(len, calls)) + 8 * (len(calls) + len(buffers)) + layout.ALIGNMENT)
    sizes = tuple(buffer.size for buffer in buffers.numbers)
    return layout.pack_tail(layout.Tail(sizes, tuple(calls), is_group, fuel))


def check_size(size: int) -> None:
    """Raise `ArchiveTooLarge` if an archive of `size` bytes exceeds `MAX_ARCHIVE_BYTES`."""
    if size > MAX_ARCHIVE_BYTES:
        raise ArchiveTooLarge(
            f"an archive of {size} bytes; at most {MAX_ARCHIVE_BYTES} can be sent; split the work"
        )


def parse(data: bytes) -> Archive:
    """Parse an untrusted archive without running its code.

    Raises
    ------
    MalformedArchive
        If `data` is invalid. The message names the part and the reason.
    """
    if data.startswith(layout.MAGIC):
        function, _, (_, calls, _, _) = layout.split(memoryview(data))
    else:
        function, arguments = container.split(data)
        calls = (arguments,)
    steps, entry = container.parse_part(function, FUNCTION_TAG)
    parts = [container.parse_part(call, ARGUMENTS_TAG, len(steps)) for call in calls]
    return Archive(function, steps, entry, tuple(step for more, _ in parts for step in more), parts[0][1])
