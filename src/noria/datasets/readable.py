"""Show a result to the person who judges it: letters as letters, and nothing invisible or reordering."""

from __future__ import annotations

import json
from typing import Final

from noria.datasets.scripts import HIDING

_INDENTS_MAX: Final = 12
"""Deeper values stay on one line, so that blank space cannot push them out of sight."""


def visible(text: str) -> str:
    """Return one line in which each character that could hide or move others is an escape of JSON."""
    escaped = HIDING.sub(lambda found: json.dumps(found[0])[1:-1], text)
    return "".join(each if each.isprintable() else json.dumps(each)[1:-1] for each in escaped)


def indented(result: bytes) -> list[str]:
    """Return the lines of a result as indented JSON with the same value. A flat list takes one line."""
    return [visible(line) for line in _format(json.loads(result), 0).split("\n")]


def _format(value: object, depth: int) -> str:
    is_nested = isinstance(value, list) and any(isinstance(each, list | dict) for each in value)
    if depth < _INDENTS_MAX and isinstance(value, dict) and value:
        items = [f"{_format(key, depth)}: {_format(each, depth + 1)}" for key, each in value.items()]
        return _block("{", items, "}", depth)
    if depth < _INDENTS_MAX and isinstance(value, list) and is_nested:
        return _block("[", [_format(each, depth + 1) for each in value], "]", depth)
    return json.dumps(value, ensure_ascii=False)


def _block(opening: str, items: list[str], closing: str, depth: int) -> str:
    margin = "\n" + "  " * depth
    return opening + ",".join(f"{margin}  {item}" for item in items) + margin + closing
