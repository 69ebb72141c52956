"""Send memory that a pool's workers would share with the script. A call gets a copy, and reports a write."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial
from typing import Any, Final, NamedTuple

from noria.native.bootstrap.references import VALUE_BYTES_MAX
from noria.native.image import shared_memory_guest
from noria.native.image.origins import namespace
from noria.work.science_forms import shared_form

BUILD: Final = "exec(source, names) or names['copy_of'](*parts)"
"""The expression with which a jail runs `shared_memory_guest`."""
PROXY: Final = (
    "it is a proxy of a multiprocessing manager, which a call cannot reach; pass a plain copy of its "
    "content, and return the changes"
)


class SharedCopy(NamedTuple):
    """A copy of some shared memory as it was when it was pickled. It can tell whether that has changed.

    Attributes
    ----------
    label
        What messages call it.
    read
        Returns its present content.
    layout
        The name of the function in `shared_memory_guest` that builds the object, and its further arguments.
    """

    label: str
    data: bytes
    read: Callable[[], bytes]
    layout: tuple[Any, ...]

    def reduced(self) -> tuple[Any, ...]:
        """Return how a jail builds the object."""
        parts = self.label, self.data, *self.layout
        return eval, (BUILD, {"source": _source(), "names": {}, "parts": parts})

    def has_changed(self) -> bool:
        """Return whether the memory now holds other data. Memory that has been closed counts as unchanged."""
        with suppress(ValueError, TypeError):
            return self.read() != self.data
        return False


def copy_of_array(value: Any) -> SharedCopy | None:
    """Copy a NumPy array whose memory is a writable file's or another process's too; None for any other."""
    form = shared_form(value)
    if form is None or value.nbytes > VALUE_BYTES_MAX or value.dtype.hasobject:
        return None
    _, _, is_memmap, is_writable = form
    if not is_writable:
        return None
    order = "F" if value.flags.f_contiguous and not value.flags.c_contiguous else "C"

    def read() -> bytes:
        # NumPy would crash on closed memory, for which this raises.
        shared_form(value)
        return bytes(value.tobytes(order))

    label = "a memmap" if is_memmap else "an array in shared memory"
    layout = "as_array", type(value), value.shape, value.dtype, order, value.flags.writeable
    return SharedCopy(label, read(), read, layout)


def copy_of_object(value: Any) -> SharedCopy | None:
    """Copy a shared value, array or block of `multiprocessing`; None for any other object.

    Raises
    ------
    TypeError
        If the object is a manager's proxy.
    """
    kind = type(value)
    if issubclass(kind, _class("multiprocessing.managers", "BaseProxy")):
        raise TypeError(PROXY)
    if kind is _class("multiprocessing.shared_memory", "SharedMemory") and value.buf is not None:
        return SharedCopy(
            "a SharedMemory", bytes(value.buf), lambda: bytes(value.buf), ("as_block", value.name)
        )
    has_lock = issubclass(kind, _class("multiprocessing.sharedctypes", "SynchronizedBase"))
    raw = value.get_obj() if has_lock else value
    if not _is_shared_ctype(raw):
        return None
    # `pickle` does not find the class of an array, so the jail makes it from the class of the items.
    lengths = []
    item = type(raw)
    while issubclass(item, sys.modules["ctypes"].Array):
        lengths.append(item._length_)
        item = item._type_
    label = f"a shared {'Array' if lengths else 'Value'} of multiprocessing"
    return SharedCopy(label, bytes(raw), partial(bytes, raw), ("as_ctype", item, lengths, has_lock))


def is_shared_list(value: object) -> bool:
    """Return whether an object is a ``ShareableList``."""
    return type(value) is _class("multiprocessing.shared_memory", "ShareableList")


def _is_shared_ctype(value: Any) -> bool:
    if "multiprocessing.sharedctypes" not in sys.modules:
        return False
    ctypes = sys.modules["ctypes"]
    kinds = ctypes._SimpleCData, ctypes.Array, ctypes.Structure, ctypes.Union
    return issubclass(type(value), kinds) and "_wrapper" in getattr(value, "__dict__", ())


def _class(module: str, name: str) -> Any:
    """Return a class if its module is loaded, and otherwise what no class is a subclass of."""
    return namespace(sys.modules.get(module)).get(name, ())


@cache
def _source() -> str:
    return inspect.getsource(shared_memory_guest)
