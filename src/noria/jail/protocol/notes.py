"""The lines that a miner adds to the log of an attempt, for the client to read."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from typing import Final

from noria.native.bootstrap.misses import MISSED, TEXT_MAX

DROPPED: Final = "dropped"
"""A kind of miss: a failed attempt wrote this file outside its checkpoint."""
REFUSED: Final = "refused"
"""A kind of miss: the relay refused this name. The row's reason is a sentence with the remedy."""
UNDELIVERED: Final = "undelivered"
"""A kind of miss: the relay reset a connection to this destination before the call's bytes had left."""
ZONED: Final = "zoned"
"""The kind of the row which confirms that a command has got the time zone of its hints."""
LARGE_HOME: Final = "large home"
"""The kind of the row which says that the jail has ended, because its home was too large to keep."""
UNPACKAGED: Final = "unpackaged"
"""The kind of the row which says why a command's usual Python lacks its packages.

Its name is the version of Python that has them instead, or empty if none has.
"""
TAIL: Final = "tail"
"""The kind of the rows with the last lines of a failed call's files. Their names are ``NUMBER:PATH``."""
TAIL_FILES: Final = 3
TAIL_LINES: Final = 8
SIGNALLED: Final = "noria: the call got its signal before the time limit"


def miss_line(kind: str, names: Sequence[str]) -> bytes:
    """Return a line of misses. A client skips the kinds that it does not know."""
    return f"\n{MISSED}{json.dumps([[kind, name[:TEXT_MAX], ''] for name in names])}\n".encode()


def connection_lines(kind: str, rows: Iterable[tuple[str, str]]) -> bytes:
    """Return the misses for pairs of a name and a reason. Each has its own line, which is never too long."""
    lines = (json.dumps([[kind, name[:TEXT_MAX], reason[:TEXT_MAX]]]) for name, reason in rows)
    return "".join(f"\n{MISSED}{line}\n" for line in lines).encode()
