"""Translate error numbers between Linux and macOS. Native calls bring this module with them."""

from __future__ import annotations

import errno
from typing import Final

FOREIGN: Final = 1000
"""Added to the number of an error that this system lacks, so that it equals none of its own."""


def error_number(name: str, number: int) -> int:
    """Return this system's number for an error of another."""
    if type(name) is not str or type(number) is not int:
        raise ValueError("the name and number of an error expected")
    # Linux prefers a name that macOS lacks.
    found = vars(errno).get("EDEADLK" if name == "EDEADLOCK" else name)
    return found if type(found) is int else FOREIGN + number
