"""Parses and formats amounts such as ``"1.5 NOR"``, ``"20 gwei"`` and ``"7 wei"``.

Amounts are exact integers in wei, never floats. The parser rejects fractions of a wei and does not round.
"""

from __future__ import annotations

import re
from typing import Final, Literal

from noria.primitives.errors import Error
from noria.primitives.types import NOR, UINT256_MAX, Wei

Unit = Literal["wei", "gwei", "NOR"]

DECIMALS: Final[dict[Unit, int]] = {"wei": 0, "gwei": 9, "NOR": 18}
"""Decimal places of each unit."""

MAX_TEXT_CHARACTERS: Final = 120
"""Maximum input length. It covers the 78 digits of the largest amount, 18 decimal places and a unit."""

_AMOUNT = re.compile(r"(0|[1-9][0-9]*)(?:\.([0-9]+))? ?([A-Za-z]*)")
_UNITS: Final[dict[str, Unit]] = {unit.lower(): unit for unit in DECIMALS}


class InvalidAmount(Error, ValueError):
    """Base class of the errors for invalid amounts."""


class MalformedAmount(InvalidAmount):
    """The text is not a decimal number followed by a unit."""


class UnknownUnit(InvalidAmount):
    """The unit is missing or is not wei, gwei or NOR."""


class FractionOfWei(InvalidAmount):
    """The amount has more decimal places than its unit allows."""


class AmountOutOfRange(InvalidAmount):
    """The amount is negative or exceeds 2^256 - 1 wei."""


def parse_amount(text: str, *, default_unit: Unit | None = None) -> Wei:
    """Parse an amount and return it in wei.

    Parameters
    ----------
    text
        Digits, optionally a point and more digits, then after at most one space a unit (``wei``, ``gwei`` or
        ``NOR``, case-insensitive). No sign, exponent or grouping.
    default_unit
        Unit of a bare number. If `None`, the text must include a unit.

    Raises
    ------
    InvalidAmount
        If the text is invalid. The subclass gives the reason.

    Examples
    --------
    >>> parse_amount("1.5 NOR")
    1500000000000000000
    >>> parse_amount("1.5 wei")
    Traceback (most recent call last):
    noria.primitives.amounts.FractionOfWei: '1.5 wei' is not a whole number of wei: wei has 0 decimal places
    """
    match = _AMOUNT.fullmatch(text) if len(text) <= MAX_TEXT_CHARACTERS else None
    if match is None:
        shown = ascii(text[:40]) + ("..." if len(text) > 40 else "")
        raise MalformedAmount(f"{shown} is not an amount; write one like '1.5 NOR', '20 gwei' or '7 wei'")
    whole = match[1]
    fraction = match[2] or ""
    name = match[3]
    unit = _UNITS.get(name.lower()) if name else default_unit
    if unit is None:
        raise UnknownUnit(f"{text!r} needs one of the units NOR, gwei or wei")
    decimals = DECIMALS[unit]
    fraction = fraction.rstrip("0")
    if len(fraction) > decimals:
        raise FractionOfWei(f"{text!r} is not a whole number of wei: {unit} has {decimals} decimal places")
    value = int(whole + fraction.ljust(decimals, "0"))
    if value > UINT256_MAX:
        raise AmountOutOfRange(f"{text!r} is more than 2^256 - 1 wei, the largest amount")
    return Wei(value)


def format_amount(value: Wei | int, unit: Unit | None = None) -> str:
    """Format an amount exactly, so that `parse_amount` returns the same value.

    Parameters
    ----------
    value
        A non-negative amount in wei.
    unit
        Output unit. The default is NOR for zero or at least 0.001 NOR, gwei for at least 0.001 gwei, and
        wei otherwise.

    Raises
    ------
    AmountOutOfRange
        If `value` is negative or above 2^256 - 1.

    Examples
    --------
    >>> format_amount(1_500_000_000_000_000_000)
    '1.5 NOR'
    >>> format_amount(1_500_000_000)
    '1.5 gwei'
    """
    if not 0 <= value <= UINT256_MAX:
        raise AmountOutOfRange(f"{value} wei is not between 0 and 2^256 - 1, the largest amount")
    if unit is None:
        unit = "NOR" if value >= 10**15 or value == 0 else "gwei" if value >= 10**6 else "wei"
    decimals = DECIMALS[unit]
    whole, fraction = divmod(value, 10**decimals)
    places = f"{fraction:0{decimals}d}".rstrip("0") if fraction else ""
    return f"{whole}.{places} {unit}" if places else f"{whole} {unit}"


def exact_amount(wei: int) -> str:
    """Format a sum of money in NOR, so that it compares with the others in its sentence or column."""
    return format_amount(wei, "NOR")


def short_amount(wei: int) -> str:
    """Format a sum of money in NOR, rounded to four significant digits, but at most to whole NOR."""
    unit = min(NOR, 10 ** max(0, len(str(wei)) - 4))
    return exact_amount((wei + unit // 2) // unit * unit)
