"""The calls of a command: one for each line of the ``--map`` file, which replaces ``{}``."""

from __future__ import annotations

import hashlib
import io
import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria.batch.inputs.encodings import read_text
from noria.batch.inputs.errors import LINE_BYTES_MAX, InputError
from noria.batch.reporting import QUIET, BatchReporter
from noria.batch.unit_io import STDIO
from noria.jail.protocol.calls import MEMORY_BYTES_MIN, Call, pack_header
from noria.primitives.errors import BadArgument, bad_argument

PLACEHOLDER: Final = "{}"
_PADDING: Final = " \t\n\xa0\ufeff\x1a"
"""Invisible characters at a line's ends. Joined files repeat their byte-order mark, and DOS ends with ^Z."""


@dataclass(frozen=True, slots=True)
class Line:
    """A line of the map, or the only call of a command without a map."""

    number: int = 1
    text: str | None = None
    repeat: int = 0
    """The number of equal lines above it."""

    @property
    def key(self) -> str:
        """Identifies the line in later runs, wherever it then stands in the file."""
        return hashlib.sha256(f"{self.repeat} {self.text or ''}".encode()).hexdigest()[:32]

    def command(self, template: Sequence[str]) -> tuple[str, ...]:
        """Return the program and the arguments of this line."""
        return tuple(word if self.text is None else word.replace(PLACEHOLDER, self.text) for word in template)

    def __str__(self) -> str:
        return "the command" if self.text is None else f"line {self.number} ({self.text[:60]})"


def plan_lines(
    template: Sequence[str], map_file: str | None, encoding: str | None, reporter: BatchReporter = QUIET
) -> list[Line]:
    """Return all calls, or raise `BadArgument` or `InputError` if one of them could not be sent."""
    has_placeholder = any(PLACEHOLDER in word for word in template)
    if not template[0]:
        raise BadArgument("the command is empty: write it after --")
    if map_file is None and has_placeholder:
        reporter.warn("the command gets {} as it stands: add --map FILE if its lines should replace that")
    if map_file is not None and not has_placeholder:
        raise BadArgument(
            "the command has no {}, so every line of --map would run the same: write {} where the line "
            "belongs, and -- before the command"
        )
    lines = [Line()] if map_file is None else _read(map_file, encoding)
    for line in lines:
        with bad_argument(ValueError, prefix=f"{line} cannot be sent: "):
            pack_header(Call(1, MEMORY_BYTES_MIN, 1, bytes(32), line.command(template)))
    return lines


def _read(map_file: str, given_encoding: str | None) -> list[Line]:
    name = "standard input" if map_file == STDIO else map_file
    with sys.stdin.buffer if map_file == STDIO else Path(map_file).open("rb") as file:
        data = file.read(LINE_BYTES_MAX + 1)
    if len(data) > LINE_BYTES_MAX:
        raise InputError(f"{name} is longer than {LINE_BYTES_MAX >> 20} MiB: split it")
    rows = io.StringIO("".join(read_text(io.BytesIO(data), name, given_encoding)), newline=None)
    lines: list[Line] = []
    seen: Counter[str] = Counter()
    for number, row in enumerate(rows, start=1):
        if text := row.strip(_PADDING):
            lines.append(Line(number, text, seen[text]))
            seen[text] += 1
    if not lines:
        raise InputError(f"{name} has no lines: write one for each call")
    return lines
