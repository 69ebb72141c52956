"""Put the keys of random streams into the input of a Python unit.

The sandbox derives random bytes from the unit id. Equal calls would share them, and the id also depends on a
call's group and fuel limit, which depend on timing. A call that may draw therefore carries a key, from which
`stream_guest` derives its random numbers. Other calls stay as they are.
"""

from __future__ import annotations

import inspect
from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Final

from noria.functions.capture import archive
from noria.functions.capture.recipes import StepRef, encode_with_refs
from noria.functions.captured import STANDARD, Call
from noria.functions.preludes.bytecode import call_steps, installing, module_steps
from noria.work.carried import stream_guest
from noria.work.guest import container
from noria.work.guest.container import ARGUMENTS_TAG, FUNCTION_TAG, Step
from noria.work.science_guest import layout

HOME: Final = "noria_streams"
SIGNS: Final = (
    *(b"rand", b"secrets", b"uuid", b"tempfile", b"NormalDist", b"email", b"faker"),
    *(b"sample", b"matlib", b"scipy", b"sklearn", b"statsmodels", b"sympy", b"mpmath", b"networkx"),
    *(b"seaborn", b"more_itertools", b"import_module", b"__import__"),
)
"""Code reaches the runtimes' random numbers only through a name that contains one of these words."""


def may_draw(code: bytes) -> bool:
    """Return whether a part of an archive may lead to random numbers. A false alarm only costs some fuel."""
    return any(sign in code for sign in SIGNS)


class KeyWriter:
    """Adds keys to the arguments parts that belong to one function part."""

    def __init__(self, function: bytes) -> None:
        self._first = len(container.parse_part(function, FUNCTION_TAG)[0])

    def call(self, call: Call, keys: Sequence[bytes]) -> Call:
        """Return a call or a group with one key for each of its calls."""
        if call.runtime == STANDARD.runtime:
            (last,) = self._parts(call, call.pieces[-1:], keys)
        else:
            tail = layout._parse_tail(call.pieces[-1][:-4])
            last = layout.pack_tail(tail._replace(calls=self._parts(call, tail.calls, keys)))
        pieces = (*call.pieces[:-1], last)
        archive.check_size(sum(map(len, pieces)))
        return replace(call, pieces=pieces)

    def part(self, arguments: bytes, key: bytes, *, installs: bool = True, as_source: bool = False) -> bytes:
        """Return the arguments part of one call with its key. Only a unit's first call `installs`.

        `as_source` gives the bytes of releases up to 0.5.0, which the ids in their results files cover.
        """
        steps, call = container.parse_part(arguments, ARGUMENTS_TAG, self._first)
        if installs:
            installation = _source_installation if as_source else _installation
            steps += installation(self._first + len(steps))
        return archive.pack_arguments(self._with_call(steps, "begin", key), call)

    def _parts(self, call: Call, parts: Sequence[bytes], keys: Sequence[bytes]) -> tuple[bytes, ...]:
        """Give each later part one key, and the first part all others."""
        count = len(keys) - len(parts) + 1
        first = self.each(parts[0], keys[:count]) if call.has_columns else self.part(parts[0], keys[0])
        later = zip(parts[1:], keys[count:], strict=True)
        return first, *(self.part(part, key, installs=False) for part, key in later)

    def each(self, arguments: bytes, keys: Sequence[bytes]) -> bytes:
        """Replace the first argument of a group's loop by an iterator that begins each call's stream."""
        steps, call = container.parse_part(arguments, ARGUMENTS_TAG, self._first)
        home = self._first + len(steps)
        steps += (*_installation(home), (container.GLOBAL, home, "arguments", call))
        steps = self._with_call(steps, "each", list(keys))
        return archive.pack_arguments(steps, encode_with_refs(StepRef(self._first + len(steps) - 1)))

    def _with_call(self, steps: tuple[Step, ...], name: str, argument: object) -> tuple[Step, ...]:
        return *steps, *call_steps(self._first + len(steps), HOME, name, argument)


@lru_cache(maxsize=16)
def _installation(home: int) -> tuple[Step, ...]:
    """Return the steps that run `stream_guest.install`, the first of which has the number `home`."""
    return module_steps(home, HOME, installing(HOME, "stream_guest"))


@lru_cache(maxsize=16)
def _source_installation(home: int) -> tuple[Step, ...]:
    text = inspect.getsource(stream_guest.install)
    return (
        (container.MODULE, HOME, "<noria>"),
        (container.FUNCTION, home, "install", "install", "install", "<noria streams>", 1, text, (), ()),
        (container.CALL, encode_with_refs((StepRef(home + 1), (), {}))),
    )
