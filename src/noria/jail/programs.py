"""Make the programs of Python packages run in a jail, which lacks the environment that has installed them."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path
from typing import Final

SCRIPT_BYTES_MAX: Final = 1 << 20
HOW_TO_ADD: Final = (
    "install it, or use --native-path; if a Python package has it, name that in packages= or --packages; "
    "if a conda package has it, use conda= or --conda"
)
"""The remedies for a command that a machine lacks."""
_PYTHON: Final = re.compile(rb"#!(/bin/sh\n'''exec' .*python.*\n' '''|.*/python[\w.]*(?: .*)?)\n")
"""How installers begin a script. They use the shell if the interpreter's path is long or has a space."""


def add_programs(source: Path, target: Path, python: Path) -> None:
    """Put the programs of the folder `source` into `target`, unless it has one of the same name."""
    if not source.is_dir():
        return
    target.mkdir(exist_ok=True)
    target.chmod(0o755)
    for program in source.iterdir():
        new = target / program.name
        if program.is_symlink() or not program.is_file() or not os.access(program, os.X_OK) or new.exists():
            continue
        text = program.read_bytes() if program.stat().st_size <= SCRIPT_BYTES_MAX else b""
        if start := _PYTHON.match(text):
            new.write_bytes(b"#!/usr/bin/env " + os.fsencode(python.name) + b"\n" + text[start.end() :])
            new.chmod(0o755)
            continue
        try:
            os.link(program, new)
        except OSError:
            shutil.copy(program, new)
