"""Read the lines that the jail adds to a call's log. A miner can write anything there."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from noria.native.jail.worker import LOST
from noria.native.kit.chunks import LAST
from noria.native.kit.lookups import PATTERNS_MAX, SOUGHT

LOSSES_MAX: Final = 4
_LOSS: Final = re.compile(rf"\n{LOST}(.{{1,300}})(?=\n)".encode())
_SOUGHT: Final = re.compile(rf'\n{SOUGHT}(\[".*"\])\n'.encode())
_LAST: Final = re.compile(rf"\n{LAST}([0-9]{{1,9}}) ([0-9]{{1,9}})\n".encode())
_SHELL_LOOKUP: Final = re.compile(
    r"""(?:>>\s*|(?:test|\[)\s+(?:!\s+)?-[defrs]\s+)["']?([\w./-]+)(?![\w./$-])"""
)
_SHELL_PATTERN: Final = re.compile(r"(?<!\S)(?=[\w./-]*\*)(?=[*./-]*\w)[\w./*-]+(?![^\s;|)])")


def without_reports(log: bytes) -> bytes:
    """Return a log without the lines that are meant only for the client."""
    return _LAST.sub(b"", _SOUGHT.sub(b"", log))


def losses(log: bytes) -> list[str]:
    """Return the reasons why files may be missing."""
    return [one.decode(errors="replace") for one in _LOSS.findall(log)[-LOSSES_MAX:]]


def sought(log: bytes, command: Sequence[str] = ()) -> list[str]:
    """Return the patterns of the files that a call has looked for. Of a shell, only its text is known."""
    patterns: list[str] = []
    if len(command) > 2 and command[0].endswith("sh") and command[1].endswith("c"):
        patterns += _SHELL_LOOKUP.findall(command[2]) + _SHELL_PATTERN.findall(command[2])
    for line in _SOUGHT.findall(log):
        with suppress(ValueError, RecursionError):
            patterns += [one for one in json.loads(line) if type(one) is str and one.isprintable()]
    return patterns[-2 * PATTERNS_MAX :]


def last_call(log: bytes) -> tuple[int, float] | None:
    """Return the position of the long call that has ended a chunk, and the seconds before its start."""
    found = _LAST.findall(log)
    return (int(found[-1][0]), int(found[-1][1]) / 1000) if found else None
