"""Tells whether this machine has a working jail."""

import os
import tempfile
from functools import cache
from pathlib import Path

import pytest

from noria.native.machine import JailUnavailable, Machine, MachineSettings


@cache
def _problem() -> str:
    with tempfile.TemporaryDirectory() as folder:
        try:
            Machine(MachineSettings(Path(folder), 1, 1 << 30, 1 << 30), None).close()
        except JailUnavailable as error:
            return str(error)
    return ""


def require_jail() -> None:
    """Skip the test if no jail starts. Only CI insists on one."""
    if problem := _problem():
        (pytest.fail if os.environ.get("CI") else pytest.skip)(problem)
