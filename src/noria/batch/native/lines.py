"""The calls of a command: one for each line of ``--map``, or for each combination of several lists."""

from __future__ import annotations

import hashlib
import io
import itertools
import math
import re
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from noria.batch.inputs.encodings import read_text
from noria.batch.inputs.errors import LINE_BYTES_MAX, InputError
from noria.batch.native.placeholders import CommandTemplate
from noria.batch.reporting import QUIET, BatchReporter
from noria.batch.unit_io import STDIO
from noria.native.commands.checks import CommandCheck, check_words
from noria.native.commands.shell_scripts import SHELL_SUFFIXES
from noria.primitives.errors import BadArgument

PLACEHOLDER: Final = "{}"
_PADDING: Final = " \t\n\xa0\ufeff\x1a"
"""Invisible characters at a line's ends. Joined files repeat their byte-order mark, and DOS ends with ^Z."""
_NULL_SEPARATED: Final = re.compile(r"(?!(?s:.*)\n\0)[^\0\ufffd]+\0[^\ufffd]*")
"""UTF-8 with null characters. In UTF-16, one would follow each line's end."""
COMBINATIONS_MAX: Final = 1_000_000
"""All lines are planned in memory, and a few short lists can give billions."""


@dataclass(frozen=True, slots=True)
class Line:
    """A line of the map, or the only call of a command without a map."""

    number: int = 1
    text: str | None = None
    repeat: int = 0
    """The number of equal lines above it."""
    variant: str = ""
    """The values of the placeholders, unless the line `is_plain`. ``{#}`` changes if the line moves."""
    words: tuple[str, ...] = field(default=(), compare=False)
    """The command; empty in the stored lines of releases up to 0.8.0, which only replaced ``{}``."""

    @property
    def key(self) -> str:
        """Identifies the line in later runs, wherever it then stands in the file."""
        return hashlib.sha256(f"{self.repeat} {self.text or ''}{self.variant}".encode()).hexdigest()[:32]

    def command(self, template: Sequence[str]) -> tuple[str, ...]:
        """Return the program and the arguments of this line."""
        return self.words or tuple(word.replace(PLACEHOLDER, self.text or PLACEHOLDER) for word in template)

    def __str__(self) -> str:
        return "the command" if self.text is None else f"line {self.number} ({self.text[:60]})"


def plan_lines(
    template: Sequence[str],
    map_files: Sequence[str],
    encoding: str | None = None,
    reporter: BatchReporter = QUIET,
    *,
    is_null_separated: bool = False,
    check: CommandCheck | None = None,
) -> list[Line]:
    """Return all calls, once they have passed the `check`. The last list varies fastest.

    Raise `BadArgument` or `InputError` if a call could not be sent, or would not do what its user means.
    """
    check = check or CommandCheck()
    check_words(template, check.base)
    if map_files.count(STDIO) > 1:
        raise BadArgument("only one --map can read standard input: save the other list in a file")
    lines, code = [Line()], []
    if map_files:
        filler = CommandTemplate(template, len(map_files))
        lines = list(_combine(filler, [_read(name, encoding, is_null_separated) for name in map_files]))
        # A line that is only text names no variable, but it may name a script.
        named = (line for line in lines if filler.runs_lines or str(line.text).endswith(SHELL_SUFFIXES))
        code = [" ".join(line.words) for line in named]
    elif any(PLACEHOLDER in word for word in template):
        reporter.warn("the command gets {} as it stands: add --map FILE if its lines should replace that")
    for line in lines:
        check_words(line.command(template), check.base, str(line))
    check.run(template, code, is_own_python=not check.has_conda)
    return lines


def _combine(template: CommandTemplate, lists: Sequence[Mapping[int, str]]) -> Iterator[Line]:
    if len(lists) > 1 and (count := math.prod(map(len, lists))) > COMBINATIONS_MAX:
        raise InputError(f"the lists give {count:,} calls, but at most {COMBINATIONS_MAX:,} fit: split one")
    numbers = lists[0] if len(lists) == 1 else itertools.count(1)
    seen: Counter[str] = Counter()
    for number, values in zip(numbers, itertools.product(*(each.values() for each in lists)), strict=False):
        words, used = template.fill(values, number)
        text = " ".join(values)
        variant = "" if template.is_plain(values) else "\0".join(["", *used])
        yield Line(number, text, seen[text], variant, words)
        seen[text] += 1


def _read(map_file: str, encoding: str | None, is_null_separated: bool) -> dict[int, str]:
    """Return the items of a list that are not empty, by their numbers."""
    name = "standard input" if map_file == STDIO else map_file
    with sys.stdin.buffer if map_file == STDIO else Path(map_file).open("rb") as file:
        data = file.read(LINE_BYTES_MAX + 1)
    if len(data) > LINE_BYTES_MAX:
        raise InputError(f"{name} is longer than {LINE_BYTES_MAX >> 20} MiB: split it")
    if is_null_separated:
        try:
            rows: Iterable[str] = data.decode(encoding or "utf-8").split("\0")
        except (UnicodeError, LookupError) as error:
            raise InputError(f"{name} cannot be read ({error}): correct it, or set --encoding") from None
    elif encoding is None and _NULL_SEPARATED.fullmatch(data.decode(errors="replace")):
        raise InputError(f"{name} has null characters between its items, as from find -print0: add --null")
    else:
        text = "".join(read_text(io.BytesIO(data), name, encoding))
        rows = (row.strip(_PADDING) for row in io.StringIO(text, newline=None))
    if not (items := {number: row for number, row in enumerate(rows, start=1) if row}):
        raise InputError(f"{name} has no lines: write one for each call")
    return items
