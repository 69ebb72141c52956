"""Strict parsing of a specification's JSON."""

import json
import re
from collections import Counter
from typing import Any, Final

from noria.execution.spec.checks import SpecError, quote
from noria.primitives.decoding import UndecodableText, decode_text

MAX_SPEC_BYTES: Final = 16 * 1024 * 1024
MAX_DEPTH: Final = 8
"""Maximum nesting of objects and arrays. A specification needs four levels."""
# A string may lack its end. Otherwise the search would begin again at each of its escaped quotes.
_STRING_OR_BRACKET: Final = re.compile(r'"(?:[^"\\]|\\.)*+"?|[\[\]{}]', re.DOTALL)


def parse_json(data: bytes) -> object:
    """Parse bounded JSON without duplicate keys; raise `SpecError`."""
    if len(data) > MAX_SPEC_BYTES:
        raise SpecError(f"larger than {MAX_SPEC_BYTES} bytes")

    # Only the standard library's parser can detect duplicate keys.
    def unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        result = dict(pairs)
        if len(result) != len(pairs):
            twice = next(name for name, count in Counter(name for name, _ in pairs).items() if count > 1)
            raise SpecError(f"{quote(twice)} appears twice in the same object: keep one")
        return result

    def constant(text: str) -> None:
        raise SpecError(f"{text} is not a valid JSON number")

    try:
        text = decode_text(data)
        _check_depth(text)
        return json.loads(text, object_pairs_hook=unique, parse_constant=constant)
    except UndecodableText as error:
        raise SpecError(str(error)) from error
    except ValueError as error:
        raise SpecError(f"not JSON: {error}") from error


def _check_depth(text: str) -> None:
    """Reject deep nesting before parsing, because the parser recurses up to the process's limit."""
    depth = 0
    for match in _STRING_OR_BRACKET.finditer(text):
        token = match[0]
        if token in ("[", "{"):
            depth += 1
            if depth > MAX_DEPTH:
                raise SpecError(f"nested more than {MAX_DEPTH} deep")
        elif token in ("]", "}"):
            depth -= 1
