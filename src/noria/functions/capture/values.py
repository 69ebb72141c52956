"""The host's interface to the codec for arguments, captured data and results.

The codec is in `noria.work.guest`, because the same code runs inside the Python runtime.
"""

from __future__ import annotations

from typing import Any

from noria.primitives.errors import Error
from noria.work.guest.decoder import MalformedValue
from noria.work.guest.decoder import decode as _decode
from noria.work.guest.encoder import MAX_BYTES, MAX_CONTAINERS, MAX_DEPTH, MAX_INTEGER_BYTES, MAX_VALUES
from noria.work.guest.encoder import encode as _encode
from noria.work.guest.kinds import UnencodableValue

__all__ = [
    "MAX_BYTES",
    "MAX_CONTAINERS",
    "MAX_DEPTH",
    "MAX_INTEGER_BYTES",
    "MAX_VALUES",
    "MalformedValue",
    "UnencodableValue",
    "decode",
    "encode",
]

# The class statement is guest code, whose text the runtime's program id covers.
UnencodableValue.__bases__ = (ValueError, Error)


def encode(
    value: object, *, classes: dict[str, type] | None = None, path: str = "value", limit: int = MAX_BYTES
) -> bytes:
    """Encode a value; every value has exactly one encoding.

    Parameters
    ----------
    value
        ``None``, ``bool``, ``int``, ``float`` (every bit kept), ``complex``, ``str``, ``bytes``,
        ``bytearray``, ``list``, ``tuple``, ``dict`` (order and key types kept), ``set``, ``frozenset``,
        ``range``, ``slice``, dates and times, ``Decimal``, ``Fraction``, ``UUID``, ``Counter``,
        ``OrderedDict``, ``defaultdict``, ``deque``; instances of dataclasses and named tuples and members of
        enumerations in `classes`.
    classes
        The permitted classes by ``module:qualname``. The default is none.
    path
        The value's name in error messages.
    limit
        Maximum size of the encoding, in bytes.

    Raises
    ------
    UnencodableValue
        If the value has another type, contains a cycle or exceeds a limit. The message gives the path.

    Examples
    --------
    >>> decode(encode({"a": [1, 2.5], (1, 2): {b"x"}}))
    {'a': [1, 2.5], (1, 2): {b'x'}}
    """
    if not classes:
        return _encode(value, path=path, limit=limit)
    names = {kind: name for name, kind in classes.items()}

    def class_name(kind: type) -> str:
        try:
            return names[kind]
        except KeyError:
            raise UnencodableValue(
                f"the class {kind.__qualname__} is not a permitted class", "add it to `classes`"
            ) from None

    return _encode(value, path=path, class_name=class_name, limit=limit)


def decode(data: bytes, *, classes: dict[str, type] | None = None, limit: int = MAX_BYTES) -> Any:
    """Decode one value.

    Parameters
    ----------
    data
        The untrusted encoded value.
    classes
        The only classes that the decoder instantiates. Their ``__init__`` does not run.
    limit
        Maximum size of `data`, in bytes.

    Raises
    ------
    MalformedValue
        If `data` is not the canonical encoding of a value.
    """
    return _decode(data, class_of=(classes or {}).get, limit=limit)
