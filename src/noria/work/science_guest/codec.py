"""The codec's tags for scientific data. The host and the runtime share this definition.

::

    A  array    dtype ‖ Fortran order (T or F) ‖ shape ‖ elements, as y or V
    a  scalar   dtype ‖ its bytes
    X  form     n ‖ name and parts
    V  view     number of a buffer that holds an array's elements      (only in archives)
    B  buffer   number of a buffer that holds an encoded value         (only in archives)
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from ..guest import decoder
from ..guest.decoder import Decoder
from ..guest.encoder import MAX_CONTAINERS, Encoder
from ..guest.kinds import UnencodableValue
from . import arrays, columns, images, records, sparse, tables
from .libraries import Form, Makers, library, package_of

FORMS: Final[dict[str, Callable[[Any], Form | None]]] = {
    "numpy": arrays.form_of,
    "pandas": tables.form_of,
    "scipy": sparse.form_of,
    "PIL": images.form_of,
}
MAKERS: Final[Makers] = (
    arrays.MAKERS | columns.MAKERS | tables.MAKERS | sparse.MAKERS | images.MAKERS | records.MAKERS
)
COSTS: Final = dict.fromkeys(tables.MAKERS, tables.cost_of) | {
    "sparse": sparse.cost_of,
    "image": images.cost_of,
}
SCALAR_FORMS: Final = frozenset({"NA", "NaT", "timestamp", "timedelta", "period", "interval", "result tuple"})
FORM_COST: Final = 6
"""The further containers that other forms count as, because libraries take long to build them."""


def is_plain_array(value: Any) -> bool:
    """Whether a value has the tag ``A``."""
    kind = type(value)
    return (
        kind.__name__ in ("ndarray", "memmap")
        and package_of(kind) == "numpy"
        and arrays.is_plain(value.dtype)
    )


def is_scalar(value: Any) -> bool:
    """Whether a value has the tag ``a``."""
    return (
        package_of(type(value)) == "numpy"
        and isinstance(value, library("numpy").generic)
        and arrays.is_plain(value.dtype)
    )


def form_of(value: Any) -> Form | None:
    """Return the form of a value that can be sent in both directions, or None."""
    if type(value) is arrays.Objects:
        return value.form
    if type(value) is records.ResultTuple:
        return records.form_of(value)
    find = FORMS.get(package_of(type(value)))
    return find(value) if find else None


def cost_of(form: Form) -> int:
    """Return how many containers a form counts as, in addition to itself and its parts."""
    if form[0] in SCALAR_FORMS:
        return 0
    return FORM_COST + (COSTS[form[0]](form) if form[0] in COSTS else 0)


def write_array(encoder: Encoder, array: Any, write_elements: Callable[[Any], None]) -> None:
    """Append a plain array."""
    if array.nbytes > encoder.limit:
        raise UnencodableValue(
            f"an array of {array.nbytes} bytes; at most {encoder.limit} are allowed",
            "return slices, or use float32",
        )
    name, is_fortran, data = arrays.to_bytes(array)
    encoder.enter(array, 0)
    encoder.out += b"A"
    encoder.text(name)
    encoder.boolean(is_fortran)
    encoder.sequence(array.shape)
    write_elements(data)
    encoder.active.pop()


def write_scalar(encoder: Encoder, scalar: Any) -> None:
    """Append one of NumPy's scalars."""
    name, _, data = arrays.to_bytes(library("numpy").asarray(scalar))
    encoder.containers += name[1] == "U"
    encoder.out += b"a"
    encoder.text(name)
    encoder.out += data


def write_form(encoder: Encoder, value: object, form: Form) -> None:
    """Append a value in its form."""
    encoder.containers += cost_of(form)
    encoder.enter(value, len(form))
    encoder.out += b"X"
    encoder.varint(len(form))
    try:
        encoder.items(form)
    except UnencodableValue as error:
        # The positions of a form's parts mean nothing to the user, unlike the names of fields.
        del error.steps[-1 if form[0] in records.MAKERS else 0 :]
        raise
    encoder.active.pop()


class ScienceDecoder(Decoder):
    """Reads one untrusted value that may hold scientific data."""

    def read(self) -> Any:
        """Read the value at the current position."""
        position = self.position
        reader = self.readers.get(self.data[position]) if position < len(self.data) else None
        if reader is None:
            self.no_value()
        self.position = position + 1
        return reader(self)

    def items(self, number: int) -> list[Any]:
        """Read the values of a container and close it."""
        values = []
        for _ in range(number):
            values.append(self.read())
        self.depth -= 1
        return values

    def checked(self, what: str, function: Callable[..., Any], *parts: Any) -> Any:
        """Call a function on untrusted parts."""
        try:
            return function(*parts)
        except (MemoryError, ModuleNotFoundError):
            raise
        except Exception as error:
            self.fail(f"an invalid {what}: {str(error)[:200]!r}")

    def array(self) -> Any:
        """Read a plain array."""
        name = self.text()
        self.charge(1)
        is_fortran, shape, data = self.take(1), self.tagged(b"Pt"), self.tagged(b"yV")
        if is_fortran not in (b"T", b"F"):
            self.fail("an array without an order")
        return self.checked("array", arrays.from_bytes, name, is_fortran == b"T", shape, data)

    def tagged(self, tags: bytes) -> Any:
        """Read a part of an array, which has one of these tags."""
        if self.data[self.position : self.position + 1] not in tags:
            self.fail("an array without a shape or elements")
        return self.read()

    def scalar(self) -> Any:
        """Read one of NumPy's scalars."""
        name = self.text()
        dtype = self.checked("scalar", arrays.dtype_named, name)
        data = self.take(dtype.itemsize)
        if dtype.kind == "U":
            self.charge(1)
            return self.checked("scalar", arrays.from_bytes, name, False, (), data)[()]
        if dtype.kind == "b" and data[0] > 1:
            self.fail("a truth value above 1")
        return library("numpy").frombuffer(data, dtype)[0]

    def form(self) -> Any:
        """Read a value in its form."""
        form = tuple(self.items(self.count()))
        if not form or type(form[0]) is not str or form[0] not in MAKERS:
            self.fail("an unknown form")
        self.charge(self.checked(form[0], cost_of, form))
        return self.checked(form[0], MAKERS[form[0]], *form[1:])

    def charge(self, containers: int) -> None:
        """Count work against the limit on containers, before it is done."""
        self.containers += containers
        if self.containers > MAX_CONTAINERS:
            self.fail(f"more than {MAX_CONTAINERS} containers")

    readers: dict[int, Callable[[Any], Any]] = decoder.READERS | {
        ord("A"): array,
        ord("a"): scalar,
        ord("X"): form,
    }
