"""The names of Python's versions. A native call carries bytecode, so it needs its client's minor version."""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from typing import Final

OWN_VERSION: Final = f"3.{sys.version_info.minor}{'t' if 't' in sys.abiflags else ''}"
SUPPORTED: Final = ("3.11", "3.12", "3.13", "3.14", "3.15")
VERSION: Final = re.compile(r"3\.(1[1-9]|[23][0-9])t?")
"""A ``t`` marks a build with free threading."""
ALL: Final = "all"
INSTALLED: Final = "installed"


def is_request(word: str) -> bool:
    """Return whether a value of ``--native-python`` asks for versions, instead of naming a program."""
    return word in (ALL, INSTALLED) or bool(VERSION.fullmatch(word))


def versions_in(words: Sequence[str]) -> list[str]:
    """Return the versions that the values of ``--native-python`` ask for."""
    return sorted({*filter(VERSION.fullmatch, words), *(SUPPORTED if ALL in words else ())})


def how_to_add(version: str) -> str:
    """Return the advice for a miner that lacks a version."""
    return f"its owner can add `--native --native-python {version}` to `noria network up`, `mine` or `agent`"
