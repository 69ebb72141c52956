"""Formatting of amounts, prices and counts in command output."""

from __future__ import annotations

from typing import Final

FUEL_PER_CORE_SECOND: Final = 10**10
"""Approximate speed of a modern core, used to express prices per core-hour."""


def short_amount(wei: int) -> str:
    """Format an amount, rounded to four significant digits."""
    from noria.primitives.amounts import format_amount

    unit = 10 ** max(0, len(str(wei)) - 4)
    return format_amount((wei + unit // 2) // unit * unit)


def per_core_hour(wei_per_fuel: int) -> str:
    """Format a price per fuel as a price per core-hour."""
    return f"{short_amount(wei_per_fuel * FUEL_PER_CORE_SECOND * 3600)} per core-hour"


def count_of(number: int, thing: str) -> str:
    """Format a count with its noun, such as "1 unit" or "2 units"."""
    return f"{number:,} {thing}" + ("" if number == 1 else "s")
