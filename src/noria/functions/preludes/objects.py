"""Let a Python unit return objects that the codec cannot encode, as pickles.

The steps that install `object_guest` follow those of a call's arguments. Other calls keep their unit ids and
fuel, and a finished input can get the steps for a second attempt.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache
from typing import Final

from noria.functions.capture import archive
from noria.functions.captured import STANDARD, Call
from noria.functions.preludes.bytecode import call_steps, executing, module_steps, packed
from noria.functions.preludes.patch_code import packed_modules
from noria.functions.preludes.results_text import results_text
from noria.functions.results.decode import has_raised
from noria.work.carried import object_guest
from noria.work.guest import container
from noria.work.guest.container import parse_raised
from noria.work.guest.decoder import MalformedValue
from noria.work.guest.kinds import HINTS
from noria.work.science_guest import layout

HOME: Final = "noria_objects"
SIGNS: Final = (b".fit(", b"s\x03fit", b"return_estimatorT", b"restore_object")
"""Source and encoded data that fit a model or open a returned object."""
HOPELESS: Final = (
    *object_guest.KEPT,
    "longer than",
    *(
        f"values of type {module}{name} "
        for name in HINTS.keys() - {"array", "PosixPath"}
        for module in ("", "_io.", "_thread.", "socket.")
    ),
)
"""The beginnings of the refusals that a pickle would not remove."""


def may_return_objects(call: Call, *, is_wide: bool = False) -> bool:
    """Guess whether a call returns an object that needs a pickle, so that a long call need not run twice.

    With `is_wide`, it suffices that the call has a class of the user's, or a module beyond the plain ones.
    """
    head = call.pieces[0]
    arguments = call.pieces[-1]
    if is_wide:
        has_class = not all(map(object_guest.is_standard, call.classes.values()))
        if has_class or results_text() in head or results_text() in arguments:
            return True
    return _has_signs(head) or any(sign in arguments for sign in SIGNS)


@lru_cache(maxsize=4)
def _has_signs(head: bytes) -> bool:
    own = head.replace(packed_modules(), b"")
    return any(sign in own for sign in (*SIGNS, b"sympy"))


def needs_pickles(output: bytes, classes: Mapping[str, type]) -> bool:
    """Return whether a call without `with_pickles` fails only because its result has no encoding."""
    if not has_raised(output):
        lossy = (name for name, kind in classes.items() if object_guest.is_lossy(kind))
        return any(name.encode(errors="replace") in output for name in lossy)
    try:
        raised = parse_raised(output[9:])
    except MalformedValue:
        return False
    # The place may be relative to an object with slots or a builtin base, so it need not name the result.
    _, is_refusal, reason = raised.message.partition(" cannot be encoded: ")
    return raised.kind == "noria:UnencodableValue" and bool(is_refusal) and not reason.startswith(HOPELESS)


def with_pickles(call: Call, other_bytes: int = 0) -> Call:
    """Return a call or a group that pickles what it cannot encode. Only its last piece changes.

    Raises
    ------
    ArchiveTooLarge
        If there is no room for the steps. `other_bytes` counts the pieces that `call` lacks.
    """
    if call.runtime == STANDARD.runtime:
        last = _part(call, call.pieces[-1], 0)
    else:
        tail = layout._parse_tail(call.pieces[-1][:-4])
        parts = tuple(_part(call, part, position) for position, part in enumerate(tail.calls))
        last = layout.pack_tail(tail._replace(calls=parts))
    pieces = (*call.pieces[:-1], last)
    archive.check_size(other_bytes + sum(map(len, pieces)))
    return replace(call, pieces=pieces, has_pickles=True)


def _part(call: Call, arguments: bytes, position: int) -> bytes:
    """Return the arguments part of one call with the steps. Only a unit's first call installs the code."""
    first = call.code.steps
    steps, values = archive.parse_arguments(arguments, first)
    if position == 0:
        is_strict = any(map(object_guest.is_lossy, call.classes.values()))
        steps += _installation(first + len(steps), tuple(call.code.function), is_strict=is_strict)
    steps += call_steps(first + len(steps), HOME, "begin", position, list(call.code.arguments[position]))
    return archive.pack_arguments(steps, values)


@lru_cache(maxsize=16)
def _installation(first: int, code: tuple[int, ...], *, is_strict: bool) -> tuple[container.Step, ...]:
    """Return the steps that install `object_guest`. `code` numbers the function's functions and classes."""
    steps = module_steps(first, HOME, executing(HOME, "object_hook"))
    given = packed("object_guest"), list(code), is_strict
    return *steps, *call_steps(first + len(steps), HOME, "install", *given)
