"""What differs between Linux and macOS. Portable code names no Linux-only call or path, but asks here.

Each function reads ``sys.platform`` when it is called. Workers import this package, so keep imports few.
"""

from __future__ import annotations

import sys

from noria.primitives.errors import OperationError


class NeedsLinux(OperationError):
    """A feature exists only on Linux. The argument names the feature."""

    def __str__(self) -> str:
        here = "macOS" if is_macos() else sys.platform
        return f"{self.args[0]} needs Linux, but this machine runs {here}: use a Linux machine or a Linux VM"


def is_linux() -> bool:
    """Return whether this is Linux, which includes WSL 2."""
    return sys.platform == "linux"


def is_macos() -> bool:
    """Return whether this is macOS."""
    return sys.platform == "darwin"


def require_linux(feature: str) -> None:
    """Raise `NeedsLinux` on any other system. `feature` begins the sentence, such as ``--native``."""
    if not is_linux():
        raise NeedsLinux(feature)
