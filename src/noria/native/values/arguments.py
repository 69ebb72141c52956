"""Pickle a function or its arguments so that a long list, table or model has the same bytes in every call.

A pickler cuts its frames and numbers its objects from the start, so a value's bytes depend on all that comes
before it. Long values therefore go first, each in a pickle of its own. All pickles share one memo, through
which the last one, with the whole arguments, refers to them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pickle import PickleBuffer
from typing import Any, Final

from noria.functions.capture.buffers import WRAPPER_VALUES_MAX
from noria.functions.capture.origins import CannotTravel
from noria.native.bootstrap.references import VALUE_BYTES_MAX
from noria.native.image.origins import ModuleTransferPolicy
from noria.native.image.sink import PickleInterrupted, PickleSink
from noria.native.pickling import Parcel
from noria.native.values.packing import FILES_MAX, PIECE_BYTES, is_framed
from noria.native.values.plain import CONTAINERS, long_plain_values
from noria.work.guest.encoder import SCALARS

VISITS_MAX: Final = 64
"""Each visit may pickle one frame. The first call of a chunk has all that calls share, and needs fewer."""


def pickle_long_first(value: object, what: str, origins: ModuleTransferPolicy) -> Parcel:
    """Act like `Parcel`, and put the long values first."""
    try:
        return Parcel(value, what, origins, sink=_ShortSink(keeps=True))
    except PickleInterrupted:
        # Out of its order, the end of a long chain may be nested too deeply.
        with suppress(CannotTravel):
            return Parcel(value, what, origins, first=_LongValueSearch(what, origins).within(value))
    return Parcel(value, what, origins)


class _ShortSink(PickleSink):
    """Interrupts a pickler once it has written much that `PicklePacker` cannot send on its own."""

    def __init__(self, *, keeps: bool) -> None:
        super().__init__(VALUE_BYTES_MAX, Counter())
        self._keeps = keeps
        self._framed_bytes = 0
        self._values = 0

    def write(self, data: bytes | bytearray | PickleBuffer) -> None:
        if isinstance(data, bytes) and is_framed(data):
            self._framed_bytes += len(data)
        else:
            self._values += 1
        if self._framed_bytes >= PIECE_BYTES or self._values > FILES_MAX:
            raise PickleInterrupted
        if self._keeps:
            super().write(data)


class _LongValueSearch:
    """Searches built-in containers and partial functions. Of other objects, only plain data goes first."""

    def __init__(self, what: str, origins: ModuleTransferPolicy) -> None:
        self._what = what
        self._origins = origins
        self._visited: dict[int, object] = {}

    def within(self, value: Any) -> list[object]:
        """Return the long values in the order in which a plain pickle would finish them."""
        if type(value) in SCALARS or id(value) in self._visited or len(self._visited) >= VISITS_MAX:
            return []
        self._visited[id(value)] = value
        found = [one for item in _searched_items(value) for one in self.within(item)]
        if found:
            is_short = type(value) is partial or len(value) <= WRAPPER_VALUES_MAX
            return found if is_short else [*found, value]
        try:
            Parcel(value, self._what, self._origins, sink=_ShortSink(keeps=False))
        except PickleInterrupted:
            inner = [] if type(value) in CONTAINERS else long_plain_values([value], self._origins, set())
            return [*inner, value]
        return []


def _searched_items(value: Any) -> Sequence[object]:
    if type(value) in (list, tuple):
        # A long one may hold the calls of a chunk.
        return list(value if len(value) <= WRAPPER_VALUES_MAX else value[:1])
    if type(value) is dict and len(value) <= WRAPPER_VALUES_MAX:
        return list(value.values())
    if type(value) is partial:
        return value.func, value.args, value.keywords
    return ()
