"""Refuses a rule that depends on a variable of this process, which its job would not get."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable
from typing import Final

from noria.workflows.errors import RuleRefused

MACHINES_VARIABLES: Final = re.compile(
    r"HOME|USER|LOGNAME|HOSTNAME|SHELL|TERM|TZ|(OLD)?PWD|SHLVL|_|\w*PATH|CONDA_\w+|CUDA_\w+|NORIA_\w+"
)
"""These describe a machine, so each has its own."""
READ: Final = re.compile(
    r"""(?:\$(?!ENV\{)\{?|printenv +|(?:environ(?:\.get)?|getenv|ENV|ENVIRON)[\[({]\s*["']?)([A-Za-z_]\w*)"""
)
SET: Final = re.compile(
    r"""^[^#\n]*(?:environ\[|environ\.setdefault\()["'](\w+)["'](?:\]\s*\+?=[^=]|,)""", re.MULTILINE
)
NOT_SENT: Final = "which jobs do not get: pass --envvars {name}, or unset it"


def refuse_read(codes: Iterable[str], known: Collection[str]) -> None:
    """Raise `RuleRefused` if a rule's code reads a variable that is not `known` to its job."""
    if name := _first_unsent(READ, codes, known):
        raise RuleRefused(f"it reads the variable {name}, {NOT_SENT.format(name=name)}")


def refuse_set(snakefiles: Iterable[str], known: Collection[str]) -> None:
    """Raise `RuleRefused` if the workflow sets such a variable. Any of its programs may read that."""
    if name := _first_unsent(SET, snakefiles, known):
        raise RuleRefused(f"the Snakefile sets the variable {name}, {NOT_SENT.format(name=name)}")


def _first_unsent(pattern: re.Pattern[str], codes: Iterable[str], known: Collection[str]) -> str:
    names = {name for code in codes for name in pattern.findall(code)} & os.environ.keys()
    return min((name for name in names - {*known} if not MACHINES_VARIABLES.fullmatch(name)), default="")
