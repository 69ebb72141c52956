"""Warnings for the owner. A request remembers nothing, so whoever keeps the log drops the repetitions."""

import sys
from typing import Final

ONCE: Final = " (logged once)"


def advise(text: str) -> None:
    """Log a warning of one line."""
    print(f"noria: {text}{ONCE}", file=sys.stderr, flush=True)
