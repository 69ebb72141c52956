"""Replace the source of `extend_guest` in a finished input with its bytecode.

A capture must keep that source, because the keys of random streams and of resume folders cover it. Here two
steps replace two others, so all steps keep their numbers.

The bytecode of `results_guest` is over twice as long as its source, and few calls run it. It replaces the
source only for scripts and for calls with a folder, which are never in groups that must fit a size.
"""

from __future__ import annotations

import pickle
import zlib
from dataclasses import replace
from functools import cache, lru_cache
from typing import Final

from noria.functions.capture import archive
from noria.functions.capture.recipes import StepRef, encode_with_refs
from noria.functions.captured import STANDARD, Call
from noria.functions.preludes.bytecode import executing, packed, pickled, storing, stub
from noria.functions.preludes.results_text import results_text
from noria.work.guest import container
from noria.work.guest.container import FUNCTION_TAG, Step
from noria.work.science_guest import layout

HOME: Final = "noria_calls"
PIECE_BYTES_MAX: Final = 1 << 20
"""Copying a larger piece would take the client about as long as compiling takes the miner."""


def with_compiled_extension(call: Call, *, has_folder: bool = False) -> Call:
    """Return a call or a group with the compiled extension. Only a call with a folder may grow."""
    size = sum(map(len, call.pieces)) + len(packed("results_guest"))
    program = extending(may_grow=has_folder and size <= container.MAX_ARCHIVE_BYTES)
    head, *buffers, last = call.pieces
    if _has_extension(head):
        return replace(call, pieces=(_head(head, program), *buffers, last))
    if not _has_extension(last):
        return call
    if call.runtime == STANDARD.runtime:
        last = _arguments(last, call.code.steps, program)
    else:
        tail = layout._parse_tail(last[:-4])
        parts = tuple(_arguments(part, call.code.steps, program) for part in tail.calls)
        last = layout.pack_tail(tail._replace(calls=parts))
    return replace(call, pieces=(head, *buffers, last))


@cache
def extending(*, may_grow: bool) -> bytes:
    """Return the instructions that call `extend`. With `may_grow`, `results_guest` is compiled too."""
    # Without compression, every version of zlib gives the same bytes.
    source = zlib.compress(stub("results_guest").encode(), 0) if may_grow else results_text()
    calling = executing(HOME, "extend_guest") + b"c%b\nextend\n(%btR" % (HOME.encode(), pickled(source))
    return storing("results_guest") + calling if may_grow else calling


def _has_extension(piece: bytes) -> bool:
    return len(piece) <= PIECE_BYTES_MAX and results_text() in piece


@lru_cache(maxsize=4)
def _head(head: bytes, program: bytes) -> bytes:
    steps, entry = container.parse_part(head[12 : 12 + int.from_bytes(head[8:12])], FUNCTION_TAG)
    function = container.pack_part(FUNCTION_TAG, _compiled(steps, 0, program), entry)
    return layout.pack_head(function) if head.startswith(layout.MAGIC) else container.join(function, b"")


def _arguments(part: bytes, first: int, program: bytes) -> bytes:
    steps, call = archive.parse_arguments(part, first)
    compiled = _compiled(steps, first, program)
    return part if compiled is steps else archive.pack_arguments(compiled, call)


def _compiled(steps: tuple[Step, ...], first: int, program: bytes) -> tuple[Step, ...]:
    for at, step in enumerate(steps[:-1]):
        is_named = step[0] == container.FUNCTION and step[2] == "extend"
        if is_named and steps[at + 1] == _call(first + at, results_text()):
            # Returned pickles name code by its step, so this one must give an object that no result holds.
            loading = (container.IMPORT, "pickle", "loads.__call__"), _call(first + at, program + pickle.STOP)
            return *steps[:at], *loading, *steps[at + 2 :]
    return steps


@lru_cache(maxsize=16)
def _call(callee: int, argument: bytes) -> Step:
    return container.CALL, encode_with_refs((StepRef(callee), (argument,), {}))
