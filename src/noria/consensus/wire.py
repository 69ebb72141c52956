"""A strict, schema-driven RLP reader whose memory use is bounded by the size of the message.

`noria.primitives.rlp.decode` builds the whole tree first, so a list of empty lists takes 64 times its encoded
size in memory. With `Reader`, a decoder states the type and maximum length of each field, and only requested
fields are allocated. It accepts exactly the encodings that `noria.primitives.rlp.encode` produces.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, final

from noria.primitives.errors import Error
from noria.primitives.rlp import integer_to_bytes

__all__ = [
    "EncodingTooLong",
    "FieldOutOfRange",
    "FieldTooLong",
    "InvalidMessage",
    "NotCanonical",
    "Reader",
    "TooManyItems",
    "WrongShape",
    "integer_to_bytes",
]

_SHORT: Final = 56
"""RLP encodes lengths from this value on in separate bytes."""


class InvalidMessage(Error, ValueError):
    """The bytes do not encode the expected message. Base class of the errors below."""


class EncodingTooLong(InvalidMessage):
    """The message exceeds the maximum size for its kind."""


class NotCanonical(InvalidMessage):
    """The bytes are not canonical RLP."""


class WrongShape(InvalidMessage):
    """A field is missing, is superfluous, or has the wrong RLP type (list or bytes)."""


class FieldTooLong(InvalidMessage):
    """A field is longer or shorter than allowed."""


class FieldOutOfRange(InvalidMessage):
    """A field's value is outside its allowed range."""


class TooManyItems(InvalidMessage):
    """A list has more items than allowed."""


@final
class Reader:
    """Reads the fields of one RLP list in order.

    Parameters
    ----------
    data
        Untrusted bytes that contain the list.
    what
        Name of the message, for errors.
    start, end
        Offsets of the list's contents in `data`.

    Examples
    --------
    >>> reader = Reader.open(bytes.fromhex("c3820400"), "pair", max_bytes=10)
    >>> reader.integer("first", 64)
    1024
    >>> reader.close()
    >>> Reader.open(bytes.fromhex("c3820400"), "pair", max_bytes=2)
    Traceback (most recent call last):
    noria.consensus.wire.EncodingTooLong: pair: 4 bytes, at most 2 are allowed
    """

    __slots__ = ("_at", "_data", "_end", "what")

    def __init__(self, data: bytes, what: str, start: int, end: int) -> None:
        self._data = data
        self.what = what
        self._at = start
        self._end = end

    @classmethod
    def open(cls, data: bytes, what: str, *, max_bytes: int) -> Reader:
        """Open a message that consists of exactly one list.

        Raises
        ------
        InvalidMessage
            If the message is longer than `max_bytes` or is not a single list.
        """
        if len(data) > max_bytes:
            raise EncodingTooLong(f"{what}: {len(data)} bytes, at most {max_bytes} are allowed")
        outer = cls(data, what, 0, len(data))
        inner = outer.list(what)
        outer.close()
        return inner

    @property
    def at_end(self) -> bool:
        """Whether all fields have been read."""
        return self._at == self._end

    def close(self) -> None:
        """Raise `WrongShape` if unread fields remain."""
        if self._at != self._end:
            raise WrongShape(f"{self.what}: {self._end - self._at} bytes are left after the last field")

    def blob(self, field: str, *, max_bytes: int, min_bytes: int = 0) -> bytes:
        """Read a byte string.

        Raises
        ------
        InvalidMessage
            If the next field is not a byte string of `min_bytes` to `max_bytes` bytes.
        """
        is_list, start, end = self._next(field)
        if is_list:
            raise WrongShape(f"{self.what}: {field} is a list where bytes were expected")
        if not min_bytes <= end - start <= max_bytes:
            allowed = f"{min_bytes}" if min_bytes == max_bytes else f"{min_bytes} to {max_bytes}"
            raise FieldTooLong(f"{self.what}: {field} has {end - start} bytes, {allowed} are allowed")
        return self._data[start:end]

    def fixed(self, field: str, size: int) -> bytes:
        """Read a field of exactly `size` bytes. Raises the same errors as `blob`."""
        return self.blob(field, min_bytes=size, max_bytes=size)

    def integer(self, field: str, bits: int, *, least: int = 0) -> int:
        """Read an integer of at most `bits` bits.

        Raises
        ------
        InvalidMessage
            If the next field is not an integer, has leading zeros, is too wide or is below `least`.
        """
        data = self.blob(field, max_bytes=(bits + 7) // 8)
        if data[:1] == b"\x00":
            raise NotCanonical(f"{self.what}: {field} has leading zeros")
        value = int.from_bytes(data, "big")
        if value >> bits or value < least:
            raise FieldOutOfRange(f"{self.what}: {field} is {value}, not {least} to 2^{bits} - 1")
        return value

    def list(self, field: str) -> Reader:
        """Return a reader for the next field; raise `InvalidMessage` if it is not a list."""
        is_list, start, end = self._next(field)
        if not is_list:
            raise WrongShape(f"{self.what}: {field} is bytes where a list was expected")
        return Reader(self._data, field, start, end)

    def lists(self, field: str, *, max_items: int) -> Iterator[Reader]:
        """Read a list of lists and yield a reader for each inner list.

        Raises
        ------
        InvalidMessage
            If the next field is not a list of lists, or has more than `max_items` items.
        """
        outer = self.list(field)
        count = 0
        while not outer.at_end:
            if count == max_items:
                raise TooManyItems(f"{self.what}: more than {max_items} {field}")
            inner = outer.list(f"{field}[{count}]")
            yield inner
            inner.close()
            count += 1

    def raw(self, field: str, *, max_bytes: int) -> bytes:
        """Return the next field's encoding without checking the contents of a list.

        Raises
        ------
        InvalidMessage
            If it is longer than `max_bytes`.
        """
        begin = self._at
        _, _, end = self._next(field)
        if end - begin > max_bytes:
            raise FieldTooLong(
                f"{self.what}: {field} has {end - begin} bytes, at most {max_bytes} are allowed"
            )
        return self._data[begin:end]

    def _next(self, field: str) -> tuple[bool, int, int]:
        """Advance past the next item; return whether it is a list, and the bounds of its contents."""
        data = self._data
        at = self._at
        limit = self._end
        if at >= limit:
            raise WrongShape(f"{self.what}: {field} is missing")
        first = data[at]
        if first < 0x80:
            self._at = at + 1
            return False, at, at + 1
        is_list = first >= 0xC0
        size = first - (0xC0 if is_list else 0x80)
        start = at + 1
        if size >= _SHORT:
            width = size - _SHORT + 1
            start = at + 1 + width
            digits = data[at + 1 : min(start, limit)]
            size = int.from_bytes(digits, "big")
            if len(digits) < width or digits[0] == 0 or size < _SHORT:
                raise NotCanonical(f"{self.what}: the length of {field} is not canonical RLP")
        end = start + size
        if end > limit:
            raise NotCanonical(f"{self.what}: {field} reaches past the end of its container")
        if not is_list and size == 1 and data[start] < 0x80:
            raise NotCanonical(f"{self.what}: {field} is a byte below 0x80 with a length prefix")
        self._at = end
        return is_list, start, end
