"""Makes other people's jobs give way to the machine's user. Each worker imports this, so keep imports few."""

from __future__ import annotations

import os
from typing import Final

from noria.primitives.errors import BadArgument

NICENESS_MAX: Final = 19
VARIABLE: Final = "NORIA_NICENESS"
RETRY_SECONDS: Final = 0.1


def job_niceness() -> int:
    """Return the niceness that miners and agents add for jobs, or raise `BadArgument`."""
    text = os.environ.get(VARIABLE) or str(NICENESS_MAX)
    if text not in map(str, range(NICENESS_MAX + 1)):
        raise BadArgument(f"{VARIABLE} is {text!r:.40}: set a number from 0 to {NICENESS_MAX}")
    return int(text)


def lower_session(autogroup: int, niceness: int) -> bool:
    """Write a niceness to the descriptor of a process's ``autogroup``. Return False to be called again.

    Where Linux shares the processor between sessions, only the session's niceness counts. From ordinary
    users it accepts one change in `RETRY_SECONDS` on the whole machine, and workers start together.
    """
    try:
        os.write(autogroup, b"%d" % niceness)
    except OSError as error:
        return not isinstance(error, BlockingIOError)
    return True
