"""Marshal values whose bytes are hashed."""

from __future__ import annotations

import marshal
import os
from types import CodeType
from typing import Any, Final

_SLICE_MARK: Final = os.urandom(16)
"""It is random, so that no constant of a program contains it."""
_MARKED_TUPLE: Final = b"(\x04\0\0\0" + marshal.dumps(_SLICE_MARK, 2)
_SLICE_TAG: Final = b":"


def stable_marshal(value: Any) -> bytes:
    """Return the same bytes for the same value in every process. `marshal.loads` reads them."""
    # Versions after 2 record which objects are shared or interned. That depends on reference counts, and so
    # on whether code was compiled or read from a cache.
    if type(value) is not CodeType or marshal.version < 5:
        return marshal.dumps(value, 2)
    # Since Python 3.14, code has slices among its constants, which version 2 refuses to write. The format of
    # a slice is a tag and three values, so each is written as a marked tuple, whose head becomes that tag.
    return marshal.dumps(_mark_slices(value), 2).replace(_MARKED_TUPLE, _SLICE_TAG)


def _mark_slices(value: Any) -> Any:
    if type(value) is CodeType:
        return value.replace(co_consts=_mark_slices(value.co_consts))
    if type(value) is tuple:
        return tuple(map(_mark_slices, value))
    if type(value) is slice:
        return _SLICE_MARK, value.start, value.stop, value.step
    return value
