"""Decide whether to tell the user that a redirected standard output lacks what the calls print.

A log joins a call's two streams. A native call reports whether it has used standard output. In the sandbox,
that report would change the fuel and the id of every unit, so the call's code must show it.
"""

from __future__ import annotations

import dis
import os
import sys
from collections import Counter
from collections.abc import Iterable
from functools import lru_cache
from types import CodeType, FunctionType
from typing import Final

from noria.client.logs.standard_output import is_notebook
from noria.client.survey import is_own

REDIRECTED: Final = (
    'what calls print goes to standard error: pass logs="stdout" to get their standard output in your '
    "redirected one; logs=True hides this note"
)
WRITERS: Final = ("stdout", "__stdout__", "pprint", "pp")


def is_output_redirected() -> bool:
    """Return whether standard output leads neither to a screen nor to the same place as standard error."""
    # A notebook shows both streams below the cell, whatever their descriptors are.
    if sys.stdout is sys.stderr or is_notebook(sys.stdout):
        return False
    try:
        return not (sys.stdout.isatty() or os.path.sameopenfile(sys.stdout.fileno(), sys.stderr.fileno()))
    except (AttributeError, OSError, ValueError):
        return True


def has_print(sent: Iterable[object]) -> bool:
    """Return whether one of the user's functions among the sent code can write to standard output."""
    return any(type(one) is FunctionType and _has_print(one.__code__) and is_own(one) for one in sent)


@lru_cache(1024)
def _has_print(code: CodeType) -> bool:
    steps = list(dis.get_instructions(code))
    names = Counter(step.argval for step in steps if step.opcode in dis.hasname)
    # The names of a call's keywords are one constant, which older versions of `dis` do not resolve.
    constants = [code.co_consts[step.arg or 0] for step in steps if step.opcode in dis.hasconst]
    elsewhere = sum(type(constant) is tuple and "file" in constant for constant in constants)
    if names["print"] > elsewhere or any(name in names for name in WRITERS):
        return True
    return any(_has_print(constant) for constant in constants if type(constant) is CodeType)
