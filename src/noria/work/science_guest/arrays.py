"""NumPy's arrays as plain data."""

from __future__ import annotations

import math
import re
import sys
from functools import lru_cache
from typing import Any, Final

from ..guest.encoder import SCALARS
from ..guest.kinds import UnencodableValue
from .libraries import Form, Makers, expect, library, package_of

DTYPE: Final = re.compile(
    r"\|[biu]1|<[iuf][248]|<c(8|16)|(\|S|<U)[1-9][0-9]{0,7}"
    r"|<[Mm]8(\[([1-9][0-9]{0,8})?([YMWDhms]|[munpfa]s)\])?"
)
"""The element types whose bytes mean the same on every machine."""

POLYNOMIALS: Final = ("Polynomial", "Chebyshev", "Hermite", "HermiteE", "Laguerre", "Legendre")

DIMENSIONS_MAX: Final = 32
ELEMENTS_MAX: Final = (1 << 31) - 1
"""The largest index in the sandbox."""


@lru_cache(maxsize=256)
def dtype_named(name: str) -> Any:
    """Return the element type with an untrusted name."""
    expect(DTYPE.fullmatch(name), "a dtype of numbers, times or text")
    dtype = library("numpy").dtype(name)
    expect(dtype.str == name, "a dtype in its normal form")
    return dtype


def dtype_name(dtype: Any) -> str:
    """Return the name of an element type's little-endian form."""
    name: str = dtype.str.replace(">", "<")
    if not DTYPE.fullmatch(name):
        raise UnencodableValue(f"the dtype {dtype} is not portable", "convert it with astype()")
    return name


def is_plain(dtype: Any) -> bool:
    """Whether the elements are bytes without pointers or padding."""
    return dtype.kind not in "OT" and dtype.names is None


def to_bytes(array: Any) -> tuple[str, bool, bytes]:
    """Return a plain array's element type, whether it is in Fortran order, and its elements."""
    name = dtype_name(array.dtype)
    is_fortran = array.flags.fnc
    # A view of other data may hold truth values above 1.
    normal = array.view("u1") != 0 if name == "|b1" else array.astype(name, copy=False)
    return name, is_fortran, normal.tobytes("F" if is_fortran else "C")


def from_bytes(name: str, is_fortran: bool, shape: Any, data: Any) -> Any:
    """Return an array that is a view of `data`."""
    dtype = dtype_named(name)
    expect(size_of(shape) * dtype.itemsize == len(data), "as many bytes as the shape has")
    flat = library("numpy").frombuffer(data, dtype)
    if dtype.kind == "b":
        expect(is_within(flat.view("u1"), 0, 2), "truth values of 0 or 1")
    elif dtype.kind == "U":
        expect(is_within(flat.view("<u4"), 0, sys.maxunicode + 1), "Unicode characters")
    array = flat.reshape(shape, order="F" if is_fortran else "C")
    expect(array.flags.fnc is is_fortran, "C order where both orders agree")
    return array


def size_of(shape: Any) -> int:
    """Return the number of elements in an untrusted shape."""
    expect(is_shape(shape) and math.prod(filter(None, shape)) <= ELEMENTS_MAX, "a bounded shape")
    return int(math.prod(shape))


def is_shape(shape: Any) -> bool:
    """Whether a value is a short tuple of lengths."""
    return (
        type(shape) is tuple
        and len(shape) <= DIMENSIONS_MAX
        and all(type(length) is int and 0 <= length <= ELEMENTS_MAX for length in shape)
    )


def is_array(value: Any, kinds: str = "biufcMmSUOV", dimensions: int | None = None) -> bool:
    """Whether a value is an array whose elements are of one of these kinds."""
    return (
        type(value) is library("numpy").ndarray
        and value.dtype.kind in kinds
        and dimensions in (None, value.ndim)
    )


def is_within(array: Any, low: int, end: int) -> bool:
    """Whether all integers of an array lie in ``range(low, end)``."""
    return not array.size or (low <= int(array.min()) and int(array.max()) < end)


def holds_scalars(array: Any) -> bool:
    """Whether an object array holds only text, numbers, times and missing values, as labels do."""
    return all(
        package_of(kind) in ("datetime", "decimal", "fractions")
        or issubclass(kind, library("numpy").generic)
        or kind.__name__ in ("NAType", "NaTType", "Timestamp", "Timedelta", "Period", "Interval")
        for kind in set(map(type, array.flat)) - SCALARS
    )


class Objects:
    """An object array inside a table or masked array, where it may hold any value of the codec."""

    def __init__(self, array: Any) -> None:
        self.form: Form = ("objects", array.shape, array.ravel().tolist())


def with_objects(array: Any) -> Any:
    """Return an array as a part of another form."""
    return Objects(array) if array.dtype.kind == "O" else array


def form_of(value: Any) -> Form | None:
    """Return the form of one of NumPy's objects that is not a plain array or scalar."""
    np, kind = library("numpy"), type(value)
    if isinstance(value, np.dtype):
        return "dtype", np.empty(0, value)
    if kind in (np.matrix, np.recarray):
        return kind.__name__, np.asarray(value)
    if isinstance(value, np.void):
        return "row", np.asarray(value)
    if kind is np.ndarray:
        if value.dtype.names:
            return "fields", value.shape, {name: value[name] for name in value.dtype.names}
        if value.dtype.kind == "T" and not hasattr(value.dtype, "na_object"):
            return "strings", value.shape, value.ravel().tolist()
        if value.dtype.kind != "O" or not holds_scalars(value):
            raise UnencodableValue("object arrays cannot be sent", "use a list or a numeric dtype")
        return Objects(value).form
    if kind is np.poly1d:
        return "poly1d", value.coeffs, value.variable
    if kind.__name__ in POLYNOMIALS:
        return "polynomial", kind.__name__, value.symbol, value.coef, value.domain, value.window
    if value is np.ma.masked:
        return ("masked constant",)
    if kind is np.ma.MaskedArray:
        data = with_objects(np.asarray(value.data))
        return "masked", data, np.ma.getmaskarray(value), np.asarray(value.fill_value)
    return None


def _objects(shape: Any, items: Any) -> Any:
    expect(type(items) is list and size_of(shape) == len(items), "as many items as the shape has")
    return library("numpy").fromiter(items, object, len(items)).reshape(shape)


def _strings(shape: Any, items: Any) -> Any:
    array = _objects(shape, items)
    expect(set(map(type, items)) <= {str}, "text")
    return array.astype("T")


def _fields(shape: Any, fields: Any) -> Any:
    size_of(shape)
    expect(type(fields) is dict and set(map(type, fields)) == {str}, "named fields")
    expect(
        all(is_array(field) and field.shape[: len(shape)] == shape for field in fields.values()),
        "fields of one shape",
    )
    sizes = [field.itemsize * math.prod(field.shape[len(shape) :]) for field in fields.values()]
    expect(min(sizes) > 0 and sum(sizes) <= 1 << 26, "fields of a bounded size")
    dtype = [(name, field.dtype, field.shape[len(shape) :]) for name, field in fields.items()]
    array = library("numpy").zeros(shape, dtype)
    for name, field in fields.items():
        array[name] = field
    return array


def _masked(data: Any, mask: Any, fill: Any) -> Any:
    masked = library("numpy.ma")
    expect(is_array(data) and is_array(mask, "bV") and mask.shape == data.shape, "a mask for each element")
    expect(is_array(fill, dimensions=0), "one fill value")
    expect(not data.dtype.names or fill.dtype == data.dtype, "a fill value for each field")
    # The default fill value need not fit the type. An empty array's type must not size an allocation.
    is_default = not data.size or (data.dtype.kind in "iufSUO" and fill.dtype != data.dtype)
    return masked.MaskedArray(data, mask, fill_value=None if is_default else fill)


def _poly1d(coefficients: Any, variable: Any) -> Any:
    expect(is_array(coefficients, "iufc", 1) and type(variable) is str, "coefficients and a variable")
    return library("numpy").poly1d(coefficients, variable=variable)


def _polynomial(name: Any, symbol: Any, *numbers: Any) -> Any:
    expect(type(name) is str and name in POLYNOMIALS and type(symbol) is str, "a basis and a symbol")
    expect(all(is_array(one, "iufc", 1) for one in numbers), "coefficients, a domain and a window")
    return getattr(library("numpy.polynomial"), name)(*numbers, symbol=symbol)


def _checked(array: Any) -> Any:
    expect(is_array(array), "an array")
    return array


MAKERS: Final[Makers] = {
    "dtype": lambda array: _checked(array).dtype,
    "scalar type": lambda array: _checked(array).dtype.type,
    "poly1d": _poly1d,
    "polynomial": _polynomial,
    "matrix": lambda array: _checked(array).view(library("numpy").matrix),
    "recarray": lambda array: _checked(array).view(library("numpy").recarray),
    "row": lambda array: _checked(array)[()],
    "objects": _objects,
    "strings": _strings,
    "fields": _fields,
    "masked": _masked,
    "masked constant": lambda: library("numpy.ma").masked,
}
