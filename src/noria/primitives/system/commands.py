"""Runs the programs with which macOS answers what Linux shows in files."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from typing import Final

ANSWER_SECONDS: Final = 10.0
_FOLDERS: Final = ("/usr/bin", "/bin", "/usr/sbin", "/sbin")
"""Searched after ``PATH``, which lacks the last two under cron and in some editors."""
_KEPT_MAX: Final = 256
_kept: dict[tuple[str, ...], tuple[float, str]] = {}


def output_of(*command: str, keep_seconds: float = 0.0) -> str | None:
    """Return what a program prints in English and UTC, or None if it fails or is missing.

    A successful answer is reused for `keep_seconds`, so that a loop does not start a process in each round.
    """
    asked = time.monotonic()
    if (kept := _kept.get(command)) and asked - kept[0] < keep_seconds:
        return kept[1]
    path = os.pathsep.join([*os.get_exec_path(), *_FOLDERS])
    if (program := shutil.which(command[0], path=path)) is None:
        return None
    try:
        done = subprocess.run(
            [program, *command[1:]],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            # The user's variables, such as COLUMNS, could change the format.
            env={"PATH": path, "LC_ALL": "C", "TZ": "UTC0"},
            timeout=ANSWER_SECONDS,
            check=True,
        )
    except (OSError, subprocess.SubprocessError):
        return None
    text = os.fsdecode(done.stdout)
    if keep_seconds:
        if len(_kept) >= _KEPT_MAX:
            _kept.clear()
        _kept[command] = asked, text
    return text
