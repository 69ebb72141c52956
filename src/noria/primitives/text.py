"""Makes another party's words safe for a terminal or a log."""

import json
import re
from collections.abc import Callable
from typing import Final

_SPELLING: Final = re.compile("(?<=[^\0-\x7f])[\u200c-\u200f\U000e0020-\U000e007f]|[\xa0\u202f\u3000]")
"""Wide and unbreakable spaces, and the invisible joiners and marks with which emoji and Persian are spelled.
After an ASCII character, those would only disguise a word."""
_STYLING: Final = re.compile(r"\x1b(?:\[[0-9;:]*[mKA]|\[\?25[hl]|\(B|\]8;[^\x07\x1b\n]*(?:\x07|\x1b\\))")
"""The codes of colours and links, and those with which a progress bar hides the cursor or draws again."""


def printable(text: str) -> str:
    r"""Escape control characters (``\x1b``), except tab and newline, so that text is safe to print."""
    return _replaced(text, lambda c: c if c in "\n\t" else repr(c)[1:-1])


def log_text(text: str) -> str:
    r"""Make a program's output `printable`, without colours, and with only the last state of a progress line.

    >>> log_text("10%\r\x1b[32m100%\x1b[0m\r\ndone")
    '100%\ndone'
    """
    lines = _STYLING.sub("", text).split("\n")
    return "\n".join(printable(line.rstrip("\r").rpartition("\r")[2]) for line in lines)


def mask_unprintable(text: str) -> str:
    """Replace each character that cannot be printed, including line breaks, with a question mark."""
    return _replaced(text, lambda _: "?")


def _replaced(text: str, replace: Callable[[str], str]) -> str:
    if text.isprintable():
        return text
    return "".join(
        c if c.isprintable() or _SPELLING.match(text, at) else replace(c) for at, c in enumerate(text)
    )


def printable_json(text: str) -> str:
    """Return valid JSON with the same value and digits, and only characters that can be printed."""
    return "".join(c if c.isprintable() else " " if c in "\t\r\n" else json.dumps(c)[1:-1] for c in text)


def one_line(text: str) -> str:
    """Collapse a message to one line and replace control characters that could affect the terminal."""
    joined = " ".join(text.split())
    return mask_unprintable(joined)
