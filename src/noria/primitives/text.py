"""Makes another party's words safe for a terminal or a log."""

import json


def printable(text: str) -> str:
    r"""Escape control characters (``\x1b``), except tab and newline, so that text is safe to print."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() or c in "\n\t" else repr(c)[1:-1] for c in text)


def mask_unprintable(text: str) -> str:
    """Replace each character that cannot be printed, including line breaks, with a question mark."""
    if text.isprintable():
        return text
    return "".join(character if character.isprintable() else "?" for character in text)


def printable_json(text: str) -> str:
    """Return valid JSON with the same value and digits, and only characters that can be printed."""
    return "".join(c if c.isprintable() else " " if c in "\t\r\n" else json.dumps(c)[1:-1] for c in text)


def one_line(text: str) -> str:
    """Collapse a message to one line and replace control characters that could affect the terminal."""
    joined = " ".join(text.split())
    return mask_unprintable(joined)
