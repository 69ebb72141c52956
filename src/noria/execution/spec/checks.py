"""Parsers and range checks for the values of a chain specification."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TypeVar

import msgspec

from noria.primitives.addresses import parse_address
from noria.primitives.amounts import parse_amount
from noria.primitives.errors import Error
from noria.primitives.hexes import parse_data, parse_quantity
from noria.primitives.types import Address, Wei

_T = TypeVar("_T")


class SpecError(Error):
    """A chain specification is invalid. The one-line message gives the field, the reason and the remedy."""


def quote(text: str) -> str:
    """Escape untrusted text for a message and truncate it to 80 characters."""
    return ascii(text if len(text) <= 80 else text[:77] + "...")


def read_bytes(where: str, text: str, size: int | None = None) -> bytes:
    """Read hexadecimal with ``0x``; raise `SpecError`."""
    with _reading(where):
        return parse_data(text, size=size)


def read_address(where: str, text: str) -> Address:
    """Read an address; raise `SpecError`."""
    with _reading(where):
        return parse_address(text)


def read_nonce(where: str, text: str) -> int:
    """Read a quantity of 64 bits; raise `SpecError`."""
    with _reading(where):
        return parse_quantity(text, bits=64)


def read_amount(where: str, text: str) -> Wei:
    """Read an amount such as ``"1.5 NOR"``, or a quantity of wei; raise `SpecError`."""
    with _reading(where):
        return Wei(parse_quantity(text)) if text.startswith("0x") else parse_amount(text)


def read_document(where: str, value: object, kind: type[_T]) -> _T:
    """Convert parsed JSON to a struct; raise `SpecError`."""
    with _reading(where):
        return msgspec.convert(value, type=kind)


@contextmanager
def _reading(where: str) -> Iterator[None]:
    try:
        yield
    except (ValueError, msgspec.ValidationError) as error:
        raise SpecError(f"{where}: {error}") from error


def check_range(where: str, value: int, least: int, most: int, hint: str = "") -> None:
    """Raise `SpecError` if a number is out of bounds."""
    if not least <= value <= most:
        shown = str(value) if abs(value) < 10**30 else "the number"
        raise SpecError(f"{where}: {shown} is not between {least} and {most}" + (f": {hint}" if hint else ""))


def check_length(where: str, value: bytes, least: int, most: int) -> None:
    """Raise `SpecError` if a byte string is too short or too long."""
    if not least <= len(value) <= most:
        allowed = f"{least}" if least == most else f"{least} to {most}"
        raise SpecError(f"{where}: has {len(value)} bytes, {allowed} are allowed")
