"""Encode data that exceeds an archive: each large value becomes a file, and a step that reads it."""

from __future__ import annotations

import inspect
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from noria.functions.capture.buffers import BUFFER_MIN, DataTooLarge
from noria.functions.capture.data_writer import NOT_REBUILT, SharingWriter
from noria.functions.capture.large.repeats import STRINGS
from noria.functions.capture.recipes import StepRef, encode_with_refs
from noria.functions.capture.science.writer import ScienceWriter
from noria.work.carried import value_guest
from noria.work.guest import container
from noria.work.guest.encoder import VERSION
from noria.work.science_guest.arrays import dtype_name
from noria.work.science_guest.libraries import library
from noria.work.science_patches.intent import ARRAY, TEXTS

if TYPE_CHECKING:
    from noria.functions.capture.graph import FunctionCapture

VALUES_BYTES_MAX: Final = 768 << 20
"""The large values of one call. The sandbox has 1 GiB, of which the scientific runtime takes a fifth."""


class ValueFileWriter(SharingWriter):
    """A writer that moves the innermost large values to the files of a walk.

    A file refers to no step, so its name, which is a hash, identifies the whole value.
    """

    def __init__(self, graph: FunctionCapture, *options: Any) -> None:
        super().__init__(*options)
        self._graph = graph
        self._references = 0
        self._whole = self.out

    def write(self, value: Any) -> None:
        """Append one value, or a reference to the step that reads it."""
        kind = type(value)
        # The elements of a set have their own output, and come in an order that differs between processes.
        if self.out is not self._whole or id(value) in self.seen.shared:
            super().write(value)
        elif kind in STRINGS and len(value) >= BUFFER_MIN:
            self._check_room(len(value))
            self._move(value.encode("utf-8", "surrogatepass") if kind is str else value, kind.__name__)
        else:
            start = len(self.out)
            references = self._references
            super().write(value)
            if len(self.out) - start >= BUFFER_MIN and self._references == references:
                self._move_encoding(start)

    def refer(self, value: object, refused: tuple[str, str]) -> None:
        """Append a reference to a step."""
        self._references += 1
        super().refer(value, refused)

    def _move_encoding(self, start: int) -> None:
        self.check_size()
        data = bytes((VERSION,)) + self.out[start:]
        del self.out[start:]
        # `results.positions` must still find in the input that the call gets 32-bit integers.
        self._move(data, "encoded", b"<i4" if data.count(ARRAY) > data.count(TEXTS) else b"")

    def _move(self, data: Any, *description: object) -> None:
        graph = self._graph
        self._check_room(len(data))
        name = graph.files.add(memoryview(data))
        call = encode_with_refs((_reader(graph), (f"/{name}", *description), {}))
        self.refer(StepRef(graph.add((container.CALL, call))), NOT_REBUILT)

    def _check_room(self, size: int) -> None:
        total = self._graph.files.size + size
        if total > self._graph.options.values_bytes_max:
            raise DataTooLarge(total, self._graph.options.values_bytes_max)


class ArrayFileWriter(ValueFileWriter, ScienceWriter):
    """A `ValueFileWriter` for the scientific runtime. An array's file has only its elements."""

    def _array(self, array: Any) -> None:
        if array.nbytes < BUFFER_MIN:
            super()._array(array)
            return
        self._check_room(array.nbytes)
        self._track(array)
        name = dtype_name(array.dtype)
        is_fortran = array.flags.fnc
        # Unlike the runtime's `to_bytes`, this copies no contiguous array.
        flat = library("numpy").asarray(array, name).ravel("F" if is_fortran else "C").view("u1")
        # A view of other data may hold truth values above 1.
        data = flat.clip(0, 1) if name == "|b1" else flat
        # As text, the type of a text column's lengths would count as the user's `int32`.
        self._move(data, "ndarray", name.encode(), is_fortran, array.shape)


def _reader(graph: FunctionCapture) -> StepRef:
    """Build the step of `read_value` directly. A walk would report its file access as the user's."""
    source = _source()
    if id(source) not in graph.numbers:
        home = graph.user_module("noria_calls", "")
        name = value_guest.read_value.__name__
        graph.add((container.FUNCTION, home, name, name, name, "<noria values>", 1, source, (), ()), source)
    return StepRef(graph.numbers[id(source)])


@cache
def _source() -> str:
    return inspect.getsource(value_guest.read_value)
