"""Let a unit run several calls of one function, with their arguments as columns.

A group has the same function part as a single call. Its arguments part holds one column for each parameter,
because the codec packs a column of numbers at once, and a step that makes `group_guest` loop over the rows.

The calls of the plain runtime share the function's data. In the scientific runtime, `rebuild_guest` builds
the function anew unless it is certain that no call has changed it. Scientific arguments that do not
`suit_packing` are encoded call by call, and the loop decodes each call's own copy in its turn.

Scientific arguments with steps, such as a class that the function lacks, cannot join the loop. Steps bind
globals in the function's modules, and a returned pickle names their objects by the position of their part.
Each call of such a group has its own arguments part, for which the runtime builds the function.
"""

from __future__ import annotations

import pickle
import sys
from collections.abc import Sequence
from functools import lru_cache, partial
from itertools import chain
from typing import Any, Final

from noria.functions.capture import archive
from noria.functions.capture.buffers import GROUP_BUFFER_MIN, WRAPPER_VALUES_MAX
from noria.functions.preludes.bytecode import call_steps, packed, pickled
from noria.work import science_forms
from noria.work.guest.container import ARGUMENTS_TAG, Step, parse_part
from noria.work.guest.encoder import SCALARS, encode
from noria.work.science_patches.intent import marks

Calls = Sequence[Sequence[Any]]

VALUES_PER_CALL_MAX: Final = 128
"""This ends the search in arguments that contain themselves."""
DTYPES: Final = ("bool", "uint8", "int64", "float32", "float64", "complex128")
"""The usual types of NumPy's numbers, none of which affects how a call treats 32-bit integers."""


def loop_arguments(calls: Calls, fuel: int | None = None, *, is_shared: bool = False) -> tuple[object, ...]:
    """Return the arguments of the loop. Calls of different lengths are *ragged*, and form one column."""
    is_ragged = len(set(map(len, calls))) > 1 or not calls[0]
    columns = [tuple(calls)] if is_ragged else list(map(_column, zip(*calls, strict=True)))
    return range(len(calls)), is_ragged, columns, fuel, is_shared


def column_of_parts(parts: Sequence[bytes]) -> bytes:
    """Join arguments parts without steps into one for the loop, whose only column holds encoded calls."""
    column = [parse_part(part, ARGUMENTS_TAG)[1] for part in parts]
    arguments = range(len(column)), True, [column], None, False
    return archive.pack_arguments((), encode((arguments, {}), limit=sys.maxsize))


def with_loop(arguments: bytes, first: int, *, is_science: bool) -> bytes:
    """Add the loop to an arguments part whose steps are numbered from `first`."""
    guests = ("rebuild_guest", "group_guest") if is_science else ("group_guest",)
    return archive.append_steps(arguments, first, partial(_loop_steps, guests))


def suit_packing(calls: Calls) -> bool:
    """Return whether scientific calls lose nothing if their arguments are encoded together.

    Code must be built for each call, and a large value needs a buffer that units can share. An argument
    that names a type of integers decides how its own call overflows, and must not affect the others.
    """
    level = list(chain.from_iterable(calls))
    room = VALUES_PER_CALL_MAX * len(calls)
    while level and (room := room - len(level)) >= 0:
        inner: list[Any] = []
        for kind in set(map(type, level)) - (SCALARS - {str, bytes}) - _numpy_scalars():
            values: list[Any] = [value for value in level if type(value) is kind]
            if kind in (tuple, list, dict) and max(map(len, values)) <= WRAPPER_VALUES_MAX:
                inner += chain(*values, *(map(dict.values, values) if kind is dict else ()))
            elif kind in (str, bytes) and max(map(len, values)) < GROUP_BUFFER_MIN:
                if any(marks(b"\n".join(map(encode, dict.fromkeys(values))), ())):
                    return False
            elif not all(map(_is_small_array, values)):
                return False
        level = inner
    return not level


def _column(values: tuple[Any, ...]) -> object:
    """Pack NumPy's numbers of one type as an array, whose items have that type again."""
    if type(values[0]) in _numpy_scalars() and len(set(map(type, values))) == 1:
        return sys.modules["numpy"].array(values)
    return values


def _numpy_scalars() -> set[type]:
    # Another thread may be importing NumPy.
    dtype = getattr(sys.modules.get("numpy"), "dtype", None)
    return {dtype(name).type for name in DTYPES} if dtype else set()


def _is_small_array(value: Any) -> bool:
    if not science_forms.is_plain_array(value) or science_forms.shared_form(value):
        return False
    return value.nbytes < GROUP_BUFFER_MIN and value.dtype in DTYPES


@lru_cache(maxsize=16)
def _loop_steps(guests: tuple[str, ...], first: int) -> tuple[Step, ...]:
    # This pickle runs `exec(marshal.loads(zlib.decompress(code)), names)` for each guest. The names belong to
    # no module of the steps, whose code the observers would take for the user's.
    names = b"}p0\nV__name__\nVnoria_groups\ns"
    template = b"cbuiltins\nexec\n(cmarshal\nloads\n(czlib\ndecompress\n(%btRtRg0\ntR"
    program = b"".join([names, *(template % pickled(packed(guest)) for guest in guests), pickle.STOP])
    return call_steps(first, "pickle", "loads", program)
