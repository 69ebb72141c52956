"""The contract ABI's encoding of integers, booleans, addresses, bytes, arrays and structs.

It agrees with ``eth_abi``, whose import would delay every script and command by a quarter of a second, but
takes addresses only as bytes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from noria.primitives.errors import Error

WORD: Final = 32
Field = Mapping[str, Any]
"""A parameter in an ABI: its ``name``, its ``type``, and the ``components`` of a struct."""


class AbiError(Error, ValueError):
    """A value does not fit its type, or encoded data is malformed."""


@dataclass(frozen=True, slots=True)
class Codec:
    """Converts the values of one type.

    Attributes
    ----------
    encode, decode
        Both raise `AbiError`. `decode` takes the data and the value's position in it.
    size
        Bytes of a value; None if the size varies, so that the enclosing value holds an offset.
    length
        The number of items of an array with a fixed size in bytes; otherwise 1.
    """

    encode: Callable[[Any], bytes]
    decode: Callable[[bytes, int], Any]
    size: int | None = WORD
    length: int = 1


def tuple_codec(fields: Sequence[Field], bits: Mapping[str, int]) -> Codec:
    """Return the codec of a list with a value for each field. `bits` narrows ``uint256`` fields by name."""
    parts = [_codec(field["type"], field, bits) for field in fields]
    sizes = [part.size for part in parts if part.size is not None]
    words = sum(part.length for part in parts)
    return Codec(
        lambda values: _join(parts, values),
        lambda data, start: _split(parts, words, data, start),
        sum(sizes) if len(sizes) == len(parts) else None,
    )


def _codec(type_: str, field: Field, bits: Mapping[str, int]) -> Codec:
    if type_.endswith("]"):
        item, _, count = type_[:-1].rpartition("[")
        return _array(_codec(item, field, bits), int(count) if count else None)
    if type_ == "tuple":
        inner = tuple_codec(field["components"], bits)
        names = [each["name"] for each in field["components"]]
        return Codec(
            inner.encode, lambda data, at: dict(zip(names, inner.decode(data, at), strict=True)), inner.size
        )
    if type_ in ("bytes", "string"):
        return Codec(_encode_bytes, lambda data, at: _padded(data, at + WORD, _number(data, at)), None)
    if type_ == "address":
        return Codec(_encode_address, lambda data, at: _within(_number(data, at), 0, 1 << 160).to_bytes(20))
    if type_ == "bool":
        return Codec(
            lambda value: _typed(value, bool).to_bytes(WORD),
            lambda data, at: bool(_within(_number(data, at), 0, 2)),
        )
    if type_.startswith("bytes"):
        size = int(type_.removeprefix("bytes"))
        return Codec(lambda value: _encode_word(value, size), lambda data, at: _padded(data, at, size))
    width = int(type_.removeprefix("u").removeprefix("int"))
    if field["type"] == "uint256":
        width = bits.get(field["name"], width)
    signed = type_.startswith("int")
    low, end = (-(1 << width - 1), 1 << width - 1) if signed else (0, 1 << width)
    return Codec(
        lambda value: _within(value, low, end).to_bytes(WORD, signed=signed),
        lambda data, at: _within(_number(data, at, signed), low, end),
    )


def _array(item: Codec, count: int | None) -> Codec:
    def encode(values: Any) -> bytes:
        if count is not None:
            return _join([item] * count, values)
        return len(_typed(values, Sequence)).to_bytes(WORD) + _join([item] * len(values), values)

    def decode(data: bytes, at: int) -> list[Any]:
        if count is not None:
            return _split([item] * count, count, data, at)
        stated = _within(_number(data, at), 0, len(data) // WORD)
        return _split([item] * stated, stated, data, at + WORD)

    if count is None or item.size is None:
        return Codec(encode, decode, None)
    return Codec(encode, decode, count * item.size, count)


def _join(parts: Sequence[Codec], values: Any) -> bytes:
    if isinstance(values, str | bytes | bytearray) or len(_typed(values, Sequence)) != len(parts):
        raise AbiError(f"expected a list of {len(parts)} values, not {values!r:.80}")
    heads = []
    tails = []
    offset = sum(part.size or WORD for part in parts)
    for part, value in zip(parts, values, strict=True):
        encoded = part.encode(value)
        heads.append(encoded if part.size else offset.to_bytes(WORD))
        if not part.size:
            tails.append(encoded)
            offset += len(encoded)
    return b"".join(heads + tails)


def _split(parts: Sequence[Codec], words: int, data: bytes, start: int) -> list[Any]:
    """Decode consecutive values. No offset may point into the first `words` words."""
    values = []
    at = start
    for part in parts:
        found = at if part.size else start + _within(_number(data, at), words * WORD, len(data) - start)
        values.append(part.decode(data, found))
        at += part.size or WORD
    return values


def _encode_address(value: Any) -> bytes:
    if len(_typed(value, bytes | bytearray)) != 20:
        raise AbiError(f"an address has 20 bytes, not {len(value)}")
    return bytes(12) + bytes(value)


def _encode_word(value: Any, size: int) -> bytes:
    if len(_typed(value, bytes | bytearray)) > size:
        raise AbiError(f"expected at most {size} bytes, not {len(value)}")
    return bytes(value).ljust(WORD, b"\0")


def _encode_bytes(value: Any) -> bytes:
    size = len(_typed(value, bytes | bytearray))
    return b"".join((size.to_bytes(WORD), value, bytes(-size % WORD)))


def _number(data: bytes, at: int, signed: bool = False) -> int:
    if at + WORD > len(data):
        raise AbiError("the data ends early")
    return int.from_bytes(data[at : at + WORD], signed=signed)


def _padded(data: bytes, at: int, size: int) -> bytes:
    end = at + size + -size % WORD
    if end > len(data) or any(data[at + size : end]):
        raise AbiError("the data ends early, or its padding is not zero")
    return data[at : at + size]


def _within(value: Any, low: int, end: int) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or not low <= value < end:
        raise AbiError(f"expected an integer from {low} to {end - 1}, not {value!r:.80}")
    return value


def _typed(value: Any, kind: Any) -> Any:
    if not isinstance(value, kind):
        raise AbiError(f"expected {kind}, not {value!r:.80}")
    return value
