"""Reads values, durations, percentages and fuel as people type them. What has two readings is refused."""

from __future__ import annotations

import re
from contextlib import suppress
from decimal import Decimal, InvalidOperation
from fractions import Fraction
from typing import Final

from noria.primitives.errors import BadArgument
from noria.primitives.sizes import BYTE_UNITS, quantity
from noria.primitives.times import duration_seconds
from noria.primitives.types import FUEL_MAX

_DECIMAL: Final = r"[0-9]{1,80}(?:\.[0-9]{1,80})?|\.[0-9]{1,80}"
_GROUPED: Final = r"[1-9][0-9]{0,2}(?:(?:,[0-9]{3}){1,26}\.[0-9]{1,80}|(?:,[0-9]{3}){2,26})"


def parse_value(text: str, decimals: int) -> int:
    """Return a value in units of the feed's last decimal, without rounding."""
    from noria.oracle.observation import is_number

    if not re.fullmatch(rf"[+-]?(?:{_DECIMAL}|{_GROUPED})", text.strip()):
        cause = "has a comma, which can mean decimals or thousands" if "," in text else "is not a number"
        raise BadArgument(f"{text[:40]!r} {cause}: write it like 2400 or 2400.5")
    value = Fraction(text.replace(",", "")) * 10**decimals
    if value.denominator != 1:
        raise BadArgument(f"{text} has more than the feed's {decimals} decimals: round it")
    if not is_number(int(value)):
        raise BadArgument(f"{text} with {decimals} decimals does not fit a feed's 192 bits: check the value")
    return int(value)


def parse_seconds(text: str, option: str) -> int:
    """Return a duration such as ``90s`` or ``1.5 h`` in seconds."""
    seconds = duration_seconds(text)
    # A bare number has several readings, and so has 1M.
    has_plain_unit = text.islower()
    if not (has_plain_unit and seconds >= 1 and seconds.is_integer()):
        raise BadArgument(
            f"{option}: {text[:40]!r} is not a duration in whole seconds, like 10s, 5min, 2h or 1d"
        )
    return int(seconds)


def parse_memory(text: str) -> int:
    """Return the value of ``--memory``, such as ``64 GiB``, in bytes."""
    size = quantity(text, BYTE_UNITS)
    if not 256 << 20 <= size <= 2**50:
        raise BadArgument(f"--memory: {text[:40]!r} is not a size of at least 256 MiB, like 64GiB")
    return int(size)


def parse_basis_points(text: str, option: str) -> int:
    """Return a percentage such as ``0.5%`` in hundredths of a per cent."""
    match = re.fullmatch(rf"({_DECIMAL}) ?%|0", text.strip())
    if match is None or (points := Fraction(match[1] or 0) * 100).denominator != 1 or points > 10_000:
        raise BadArgument(
            f"{option}: {text[:40]!r} is not a percentage like 0.5%, in steps of 0.01% up to 100%"
        )
    return int(points)


def parse_audit(text: str) -> float:
    """Read a share such as ``5%`` or ``0.05``, or raise `BadArgument`."""
    number = text.strip()
    with suppress(ValueError):
        share = float(number.removesuffix("%")) / (100 if number.endswith("%") else 1)
        if 0 < share <= 1:
            return share
    raise BadArgument(f"--audit must be above 0% and at most 100%, not {text!r:.40}: write 5% or 0.05")


def parse_fuel(text: str, option: str = "--fuel", maximum: int = FUEL_MAX, minimum: int = 1) -> int:
    """Parse an amount of fuel, such as ``2000000``, ``2_000_000`` or ``2e6``.

    Raises
    ------
    BadArgument
        If the text is not a whole number from `minimum` to `maximum`.
    """
    try:
        number = Decimal(text.strip())
        whole = int(number) if number.is_finite() and number.adjusted() < 30 else -1
    except InvalidOperation:
        number = Decimal(0)
        whole = -1
    if whole != number or not minimum <= whole <= maximum:
        raise BadArgument(
            f"{option} {text} is not a whole number from {minimum} to {maximum}, such as 2000000 or 2e9"
        )
    return whole
