"""The hexadecimal encoding of Ethereum's JSON-RPC, parsed as strictly as geth parses it.

A *quantity* is an integer without leading zeros (``"0x0"``, ``"0x41"``). *Data* has two digits per byte
(``"0x"``, ``"0x0041"``). Error messages begin with geth's wording, because clients match on it.
"""

from __future__ import annotations

import binascii
import re
from typing import Final

from noria.primitives.errors import Error

MAX_DATA_BYTES: Final = 16 << 20
"""Default size limit of `parse_data`."""

_DIGITS = re.compile(r"[0-9a-fA-F]+")
_SHOWN_CHARACTERS = 40


class InvalidHex(Error, ValueError):
    """Base class of the errors for invalid hexadecimal text."""


class NotText(InvalidHex):
    """The value is not a string."""


class EmptyText(InvalidHex):
    """The string is empty."""


class MissingPrefix(InvalidHex):
    """The text does not begin with ``0x``."""


class NotHexDigits(InvalidHex):
    """The text has a character other than 0-9, a-f and A-F after the prefix."""


class OddLength(InvalidHex):
    """The data has an odd number of digits."""


class WrongLength(InvalidHex):
    """The data has the wrong size or exceeds the limit."""


class EmptyQuantity(InvalidHex):
    """The quantity has no digits. Zero is ``"0x0"``."""


class LeadingZeros(InvalidHex):
    """The quantity has leading zeros."""


class OutOfRange(InvalidHex):
    """The quantity does not fit its field."""


def parse_quantity(text: object, *, bits: int = 256) -> int:
    """Parse a quantity.

    Parameters
    ----------
    text
        Untrusted input, which must be a string.
    bits
        Width of the field in bits.

    Returns
    -------
    int
        From 0 to ``2**bits - 1``.

    Raises
    ------
    InvalidHex
        If the text is invalid. The subclass gives the reason.

    Examples
    --------
    >>> parse_quantity("0x400")
    1024
    >>> parse_quantity("0x0400")
    Traceback (most recent call last):
    noria.primitives.hexes.LeadingZeros: hex number with leading zero digits: '0x0400'
    """
    digits = _after_prefix(text)
    if not digits:
        raise EmptyQuantity('hex string "0x" has no digit; zero is "0x0"')
    if digits[0] == "0" and len(digits) > 1:
        raise LeadingZeros(f"hex number with leading zero digits: {_shown(text)}")
    # Check the length first, because parsing a long number costs time and memory.
    if len(digits) > (bits + 3) // 4:
        raise OutOfRange(f"hex number > {bits} bits: {_shown(text)}")
    if not _DIGITS.fullmatch(digits):
        raise NotHexDigits(f"invalid hex string: {_shown(text)}")
    value = int(digits, 16)
    if value >> bits:
        raise OutOfRange(f"hex number > {bits} bits: {_shown(text)}")
    return value


def read_quantity(value: object, what: str) -> int:
    """Parse a quantity in a node's answer, allowing leading zeros; raise `ValueError` if it is malformed."""
    try:
        if not isinstance(value, str) or not value.startswith("0x") or len(value) > 66:
            raise ValueError
        return int(value, 16)
    except ValueError:
        raise ValueError(f"the node's answer to {what} is not a quantity: {value!r:.80}") from None


def format_quantity(value: int) -> str:
    """Format a quantity.

    Raises
    ------
    ValueError
        For a negative integer.

    Examples
    --------
    >>> format_quantity(1024), format_quantity(0)
    ('0x400', '0x0')
    """
    if value < 0:
        raise ValueError(f"{value} is negative and has no hexadecimal quantity")
    return f"{value:#x}"


def parse_data(text: object, *, size: int | None = None, max_bytes: int = MAX_DATA_BYTES) -> bytes:
    r"""Parse data.

    Parameters
    ----------
    text
        Untrusted input, which must be a string.
    size
        Required size in bytes, such as 32 for a hash, or `None` for any size.
    max_bytes
        Maximum size in bytes if `size` is `None`.

    Raises
    ------
    InvalidHex
        If the text is invalid. The subclass gives the reason.

    Examples
    --------
    >>> parse_data("0x0041")
    b'\x00A'
    >>> parse_data("0x0041", size=32)
    Traceback (most recent call last):
    noria.primitives.hexes.WrongLength: hex string has length 4, want 64: '0x0041'
    """
    digits = _after_prefix(text)
    if size is not None and len(digits) != 2 * size:
        raise WrongLength(f"hex string has length {len(digits)}, want {2 * size}: {_shown(text)}")
    if len(digits) % 2:
        raise OddLength(f"hex string of odd length: {_shown(text)}")
    if size is None and len(digits) > 2 * max_bytes:
        raise WrongLength(
            f"hex string has length {len(digits)}, at most {2 * max_bytes} is allowed: {_shown(text)}"
        )
    try:
        # Unlike `bytes.fromhex` this refuses white space between the digits.
        return binascii.unhexlify(digits)
    except ValueError:
        raise NotHexDigits(f"invalid hex string: {_shown(text)}") from None


def format_data(data: bytes) -> str:
    r"""Format data with lower-case digits.

    Examples
    --------
    >>> format_data(b"\x00A"), format_data(b"")
    ('0x0041', '0x')
    """
    return "0x" + data.hex()


def _after_prefix(text: object) -> str:
    if not isinstance(text, str):
        raise NotText(f"expected a hex string, got {type(text).__name__}")
    if not text:
        raise EmptyText("empty hex string")
    if text[:2] not in ("0x", "0X"):
        raise MissingPrefix(f"hex string without 0x prefix: {_shown(text)}")
    return text[2:]


def _shown(text: object) -> str:
    """Quote the start of the text and escape all but printable ASCII, for safe use in logs and terminals."""
    quoted = ascii(str(text)[:_SHOWN_CHARACTERS])
    return quoted if len(str(text)) <= _SHOWN_CHARACTERS else f"{quoted}..."
