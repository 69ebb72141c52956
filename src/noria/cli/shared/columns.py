"""Keep text within 80 columns, whatever the length and the script of the names in it."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable, Iterator
from typing import Final

from noria.primitives.text import one_line

WIDTH: Final = 80


def columns_of(text: str) -> int:
    """Return the most columns that a text takes in a terminal. East Asian letters and emoji take two."""
    return sum(2 if unicodedata.east_asian_width(character) in ("W", "F") else 1 for character in text)


def cut(text: str, room: int) -> str:
    """Return the longest start of a text that takes at most `room` columns."""
    for index, character in enumerate(text):
        room -= columns_of(character)
        if room < 0:
            return text[:index]
    return text


def fitted(text: str, first: str = "", rest: str = "  ") -> list[str]:
    """Return a text as lines of at most `WIDTH` columns that are safe for a terminal.

    The first line begins with `first`, and the others with `rest`. A word or a command in backticks stays
    whole, so that it can be copied, unless it is longer than a line.
    """
    room = WIDTH - max(columns_of(first), columns_of(rest))
    lines = [first]
    gap = ""
    for word in _words(one_line(text), room):
        if columns_of(lines[-1] + gap + word) > WIDTH:
            lines.append(rest + word)
        else:
            lines[-1] += gap + word
        gap = " "
    return [line.rstrip() for line in lines]


def fitted_text(*sentences: str) -> str:
    """Return sentences that each begin a line, and continue on indented ones."""
    return "\n".join(line for sentence in sentences for line in fitted(sentence))


def fitted_fields(rows: Iterable[tuple[str, str]]) -> str:
    """Return labels and their values, which continue in their own column and keep their indentation."""
    pairs = list(rows)
    width = max(len(label) for label, _ in pairs) + 2
    lines = []
    for label, value in pairs:
        indent = width + len(value) - len(value.lstrip(" "))
        lines += fitted(value, label.ljust(indent), " " * indent)
    return "\n".join(lines)


def _words(text: str, room: int) -> Iterator[str]:
    for phrase in re.findall(r"(?:`[^`]*`|\S)+", text):
        for word in [phrase] if columns_of(phrase) <= room else phrase.split():
            while word:
                piece = cut(word, room)
                yield piece
                word = word[len(piece) :]
