"""Let a Python unit report a global that its call has changed, and that the next unit will not have.

The steps follow those of a call's arguments and of its random stream, so they change neither its numbers nor
its identity in a resume folder.
"""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache
from typing import Final

from noria.work.capture import archive
from noria.work.capture.recipes import StepRef, encode_with_refs
from noria.work.functions import STANDARD, Call
from noria.work.guest import container
from noria.work.guest.container import ARGUMENTS_TAG, Step
from noria.work.preludes.patch_code import GLOBALS_GUEST
from noria.work.science_guest import layout

HOME: Final = "noria_globals"


def observing_globals(call: Call) -> Call:
    """Return a call or a group that observes its `changeable` modules, if it has room for the steps."""
    if call.runtime == STANDARD.runtime:
        last = _part(call, call.pieces[-1], installs=True)
    else:
        tail = layout._parse_tail(call.pieces[-1][:-4])
        parts = tuple(_part(call, part, installs=not number) for number, part in enumerate(tail.calls))
        last = layout.pack_tail(tail._replace(calls=parts))
    pieces = (*call.pieces[:-1], last)
    return replace(call, pieces=pieces) if sum(map(len, pieces)) <= container.MAX_ARCHIVE_BYTES else call


def _part(call: Call, arguments: bytes, *, installs: bool) -> bytes:
    first = call.code.steps
    steps, values = container.parse_part(arguments, ARGUMENTS_TAG, first)
    if installs:
        steps += _installation(first + len(steps))
    steps += _watching(first + len(steps), call.changeable, call.setup.initializer is not None)
    return archive.pack_arguments(steps, values)


@lru_cache(maxsize=64)
def _installation(first: int) -> tuple[Step, ...]:
    """Return the steps that load `globals_guest`, numbered from `first`."""
    return (
        (container.MODULE, HOME, "<noria>"),
        (container.IMPORT, HOME, "__dict__"),
        *_call(first + 2, "zlib", "decompress", GLOBALS_GUEST.with_suffix(".z").read_bytes()),
        *_call(first + 4, "marshal", "loads", StepRef(first + 3)),
        *_call(first + 6, "builtins", "exec", StepRef(first + 5), StepRef(first + 1)),
    )


@lru_cache(maxsize=64)
def _watching(first: int, modules: frozenset[str], has_initializer: bool) -> tuple[Step, ...]:
    return _call(first, HOME, "watch", sorted(modules), has_initializer)


def _call(first: int, module: str, name: str, *arguments: object) -> tuple[Step, ...]:
    return (container.IMPORT, module, name), (
        container.CALL,
        encode_with_refs((StepRef(first), arguments, {})),
    )
