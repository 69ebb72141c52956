"""Formatting of amounts, prices and counts for people."""

from __future__ import annotations

from typing import Final

from noria.primitives.amounts import short_amount as short_amount

FUEL_PER_CORE_SECOND: Final = 10**10
"""Approximate speed of a modern core, used to express prices per core-hour."""


def per_core_hour(wei_per_fuel: int) -> str:
    """Format a price per fuel as a price per core-hour."""
    return f"{short_amount(wei_per_fuel * FUEL_PER_CORE_SECOND * 3600)} per core-hour"


def hours_text(hours: float) -> str:
    """Format a number of core hours, with at least two digits unless it is below a third of a second."""
    return f"{hours:,.1f}" if hours >= 1 else f"{hours:.2g}" if hours >= 1e-4 or not hours else "<0.0001"


def count_of(number: int, thing: str) -> str:
    """Format a count with its noun, such as "1 unit" or "2 units"."""
    return f"{number:,} {thing}" + ("" if number == 1 else "s")


def memory_size(size_bytes: int) -> str:
    """Format an amount of memory in MiB. It is rounded up, so that it never looks equal to a lower limit."""
    return f"{-(-size_bytes >> 20):,} MiB"
