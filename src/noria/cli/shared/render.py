"""Tables and lists of fields as plain text, which `grep` and `awk` can read."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class TextTableColumn:
    """A column of a table. It is as wide as its widest cell, and at least `width`."""

    title: str = ""
    width: int = 0
    right: bool = False

    def pad(self, cell: str, width: int) -> str:
        """Align a cell."""
        return cell.rjust(width) if self.right else cell.ljust(width)


def table(columns: Sequence[TextTableColumn | str], rows: Iterable[Sequence[object]], *, gap: int = 2) -> str:
    """Return aligned rows, below the columns' titles if any has one."""
    layout = [TextTableColumn(each) if isinstance(each, str) else each for each in columns]
    titles = [column.title for column in layout]
    cells = [[str(cell) for cell in row] for row in rows]
    if any(titles):
        cells.insert(0, titles)
    widths = [column.width for column in layout]
    for row in cells:
        widths = [max(width, len(cell)) for width, cell in zip(widths, row, strict=True)]
    separator = " " * gap
    return "\n".join(separator.join(map(TextTableColumn.pad, layout, row, widths)).rstrip() for row in cells)


def fields(rows: Mapping[str, object] | Iterable[tuple[str, object]], *, width: int = 0, gap: int = 2) -> str:
    """Return one line for each label and its value. The labels take at least `width` characters."""
    pairs = rows.items() if isinstance(rows, Mapping) else rows
    return table([TextTableColumn(width=width), TextTableColumn()], pairs, gap=gap)


def prose_fields(rows: Iterable[tuple[str, str]], *, width: int = 0, gap: int = 2) -> str:
    """Return `fields` whose values continue in their own column if the terminal is too narrow.

    A pipe gets whole lines. Addresses and commands in backticks stay whole, so that they can be copied.
    """
    pairs = list(rows)
    width = max([width, *(len(label) for label, _ in pairs)])
    room = _terminal_columns() - width - gap
    cells = []
    for label, value in pairs:
        first, *rest = (part for line in value.split("\n") for part in _wrapped(line, room))
        cells += [(label, first), *(("", part) for part in rest)]
    return fields(cells, width=width, gap=gap)


def _terminal_columns() -> int:
    try:
        return os.get_terminal_size(sys.stdout.fileno()).columns or sys.maxsize
    except (OSError, ValueError):
        return sys.maxsize


def _wrapped(text: str, room: int) -> list[str]:
    lines = [""]
    for word in re.findall(r"\s*(?:`[^`]*`|\S)+", text.rstrip()):
        if lines[-1] and len(lines[-1]) + len(word) > room:
            lines.append(word.lstrip())
        else:
            lines[-1] += word
    return lines
