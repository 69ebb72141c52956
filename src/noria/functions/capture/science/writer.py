"""Encode a function's data for the scientific runtime."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from noria.functions.capture.buffers import BUFFER_MIN, WRAPPER_VALUES_MAX, Buffer, Buffers, DataTooLarge
from noria.functions.capture.data_writer import NOT_REBUILT, Seen, SharingWriter
from noria.functions.capture.origins import GuestModules, is_unnamed_tuple
from noria.work import science_forms
from noria.work.guest.encoder import VERSION, WRITERS, Encoder
from noria.work.science_guest import codec
from noria.work.science_guest.libraries import Form, package_of

IMMUTABLE_FORMS: Final = codec.SCALAR_FORMS | {
    "dtype",
    "column dtype",
    "masked constant",
    "offset",
    "exact dtype",
}


class Contents:
    """A marker around a shared array or table, at the one place where its contents are written.

    Everywhere else, the writer refers to the step that this place creates.
    """

    __slots__ = ("value",)

    def __init__(self, value: object) -> None:
        self.value = value


class ScienceWriter(SharingWriter):
    """A writer that knows arrays and tables, and moves large values to `buffers`."""

    def __init__(
        self,
        class_name: Callable[[type], str],
        reference: Callable[[object], int | None],
        seen: Seen,
        complete: Callable[[type], None],
        guest: GuestModules,
        buffers: Buffers,
    ) -> None:
        super().__init__(class_name, reference, seen, complete)
        self.guest = guest
        self.buffers = buffers
        self.has_times = False
        """Whether the data may lead to results with a named time zone."""
        self._is_in_form = False
        """The parts of a form are copies and stay together, so that a table is one buffer."""
        self._uses_steps = False
        """Whether the current form needs steps, which other calls would lack."""
        self._smallest = buffers.smallest
        """The smallest value that gets a buffer at the current place."""

    def write(self, value: object) -> None:
        """Append one value, or a reference to its step or buffer."""
        if self._is_in_form:
            Encoder.write(self, value)
        elif id(value) in self.seen.shared:
            self.refer(value, NOT_REBUILT)
        else:
            start = len(self.out)
            smallest = self._smallest
            WRITERS.get(type(value), type(self).other)(self, value)
            self._smallest = smallest
            if len(self.out) - start >= smallest and self.active:
                self.varint(self.buffers.add(self._cut(start)))

    def other(self, value: Any) -> None:
        """Append a value whose exact type is not a basic one."""
        if type(value) is Contents:
            value = value.value
        if type(value) is science_forms.Copied:
            value = value.value
        elif (self._is_in_form or id(value) not in self.buffers.written) and (
            shared := science_forms.shared_form(value)
        ):
            self._form(value, shared)
            return
        if not self._is_in_form and id(value) in self.buffers.written:
            self._track(value)
            _, start, buffer = self.buffers.written[id(value)]
            self.out += start
            self.varint(self.buffers.add(buffer))
        elif codec.is_scalar(value):
            codec.write_scalar(self, value)
        elif science_forms.is_plain_array(value):
            self._array(value)
        elif form := science_forms.form_of(value):
            self._form(value, form)
        elif self.guest.defines(type(value)) and not is_unnamed_tuple(type(value)):
            self.refer(value, NOT_REBUILT)
        else:
            super().other(value)

    def _array(self, array: Any) -> None:
        if array.nbytes > self.limit:
            raise DataTooLarge(array.nbytes)
        start = len(self.out)

        def write_view(data: bytes) -> None:
            self.out += b"V"
            self._keep(array, start, Buffer.of(data))

        is_inline = self._is_in_form or array.nbytes < self._smallest
        codec.write_array(self, array, self.byte_array if is_inline else write_view)

    def _form(self, value: object, form: Form) -> None:
        self.seen.packages.add(package_of(type(value)))
        if form[0] in ("zoned", "timestamp") and type(form[2]) is str:
            self.has_times = self._uses_steps = True
        if self._is_in_form:
            codec.write_form(self, value, form)
            return
        if form[0] not in IMMUTABLE_FORMS:
            self._track(value)
        start = len(self.out)
        self._is_in_form = True
        self._uses_steps = False
        try:
            codec.write_form(self, value, form)
        finally:
            self._is_in_form = False
        if len(self.out) - start >= self._smallest and not self._uses_steps:
            self._keep(value, start, self._cut(start))

    def _cut(self, start: int) -> Buffer:
        """Replace the value that begins at `start` with the tag of a buffer."""
        buffer = Buffer.of(bytes((VERSION,)) + self.out[start:])
        self.out[start:] = b"B"
        return buffer

    def _keep(self, value: object, start: int, buffer: Buffer) -> None:
        self.buffers.written[id(value)] = value, bytes(self.out[start:]), buffer
        self.varint(self.buffers.add(buffer))

    def _track(self, value: object) -> None:
        self.enter(value, 0)
        self.active.pop()

    def enter(self, value: object, count: int) -> None:
        """Open a container, and record its identity unless it is part of a form."""
        if count > WRAPPER_VALUES_MAX and not self._is_in_form:
            # A list of rows must have the same buffers in a group as in a single call, or it travels twice.
            self._smallest = max(self._smallest, BUFFER_MIN)
        (Encoder if self._is_in_form else SharingWriter).enter(self, value, count)

    def ordinary(self, value: object) -> None:
        """Append an instance of an ordinary class."""
        (Encoder if self._is_in_form else SharingWriter).ordinary(self, value)

    def refer(self, value: object, refused: tuple[str, str]) -> None:
        """Append a reference to a step."""
        self._uses_steps = True
        super().refer(value, refused)

    def named(self, kind: type) -> None:
        """Append the name of a class."""
        self._uses_steps = True
        super().named(kind)

    def name_of(self, value: object) -> bytes:
        """Return a key that orders the elements of a set."""
        if type(value) is tuple:
            return b"t" + b",".join(map(self.name_of, value))
        if self.guest.defines(type(value)):
            return f"{type(value).__name__} {value!r}".encode()
        return super().name_of(value)

    def check_size(self) -> None:
        """Refuse data that exceeds a limit."""
        if len(self.out) > self.limit:
            raise DataTooLarge(len(self.out))
        super().check_size()
