"""Says which releases of Noria may run on the machines that work with this one.

Machines work together if they are at most one release apart. Programs and stored data have no such limit.
"""

from __future__ import annotations

import re
from typing import Final

OLDEST_PEER: Final = "0.7"
"""The release before this one. It has no third number, because 0.7.0 calls itself ``0.7.0.dev0``."""
PEER_TOO_OLD: Final = f"runs a Noria older than {OLDEST_PEER}: update Noria there, and restart it"
"""What to say after the name of a peer that is known to be too old."""

_RELEASE: Final = re.compile(r"(?:(?:anvil-compatible/)?noria/v)?([0-9]{1,4})\.([0-9]{1,4})(?![0-9])")


def release_of(version: str) -> tuple[int, int] | None:
    """Return the first two numbers of a version, or None if the text shows no version of Noria.

    The text is a version, such as ``0.7.0.dev0``, or a node's agent string, such as ``noria/v0.7.0/linux``.
    """
    found = _RELEASE.match(version)
    return (int(found[1]), int(found[2])) if found else None


def is_too_old(version: str) -> bool:
    """Return whether a peer's version is older than `OLDEST_PEER`. An unknown version is not."""
    release, oldest = release_of(version), release_of(OLDEST_PEER)
    return release is not None and oldest is not None and release < oldest
