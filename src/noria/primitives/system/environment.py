"""The environment with which this process began, and the limits on the variables that a call may bring."""

from __future__ import annotations

import os
from functools import cache
from pathlib import Path
from typing import Final

from noria.primitives.system import is_macos

ENV_BYTES_MAX: Final = 32 << 10
ENV_COUNT_MAX: Final = 256


@cache
def inherited_environment() -> dict[str, str]:
    """Return the variables that this process got from its parent; none if the system does not tell."""
    if is_macos():
        return {}
    try:
        entries = os.fsdecode(Path("/proc/self/environ").read_bytes()).split("\0")
    except OSError:
        return {}
    return {name: value for name, _, value in (entry.partition("=") for entry in entries)}
