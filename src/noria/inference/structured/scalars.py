"""The terms for JSON's strings and numbers."""

import json
from collections.abc import Collection
from functools import lru_cache
from typing import Final

from noria.inference.structured.terms import NOTHING, Term, chain, either, one_of, repeat, subroutine


def _span(low: int, high: int) -> Term:
    return one_of(range(low, high + 1))


_DIGIT: Final = one_of(b"0123456789")
# Bounds are only validated. Under a maximum of 100, a grammar would silently cut 150 to 15.
# `with_bounded_digits` ends the loops.
INTEGER: Final = chain(either("", "-"), either("0", chain(one_of(b"123456789"), repeat(_DIGIT))))
_FRACTION: Final = chain(".", _DIGIT, repeat(_DIGIT))
_EXPONENT: Final = chain(one_of(b"eE"), either("", "+", "-"), _DIGIT, repeat(_DIGIT))
NUMBER: Final = chain(INTEGER, either("", _FRACTION), either("", _EXPONENT))
_HEX: Final = one_of(b"0123456789abcdefABCDEF")
_D: Final = one_of(b"dD")
_TAIL: Final = _span(0x80, 0xBF)
_PLAIN: Final = frozenset(range(0x20, 0x80)) - set(b'"\\')
_WIDE: Final = either(
    chain(_span(0xC2, 0xDF), _TAIL),
    chain(one_of([0xE0]), _span(0xA0, 0xBF), _TAIL),
    chain(one_of([*range(0xE1, 0xED), 0xEE, 0xEF]), _TAIL * 2),
    chain(one_of([0xED]), _span(0x80, 0x9F), _TAIL),
    chain(one_of([0xF0]), _span(0x90, 0xBF), _TAIL * 2),
    chain(_span(0xF1, 0xF3), _TAIL * 3),
    chain(one_of([0xF4]), _span(0x80, 0x8F), _TAIL * 2),
    chain("\\u", one_of(b"0123456789abcefABCEF"), _HEX * 3),
    chain("\\u", _D, one_of(b"01234567"), _HEX * 2),
    chain("\\u", _D, one_of(b"89abAB"), _HEX * 2, "\\u", _D, one_of(b"cdefCDEF"), _HEX * 2),
)
_SPECIAL: Final = subroutine(either(_WIDE, chain("\\", one_of(b'"\\/bfnrt'))))
CHARACTER: Final = either(one_of(_PLAIN), _SPECIAL)
CHARACTERS: Final = repeat(CHARACTER)


def character(codes: frozenset[int], *, or_wide: bool) -> Term:
    """Match one of these ASCII characters in a string, or optionally any character beyond ASCII."""
    if or_wide and len(codes) == 128:
        return CHARACTER
    return either(one_of(codes & _PLAIN), _special(codes - _PLAIN, or_wide))


@lru_cache(1024)
def _special(codes: frozenset[int], or_wide: bool) -> Term:
    escapes = (json.dumps(chr(code))[1:-1] for code in codes)
    return subroutine(either(*escapes, _WIDE if or_wide else NOTHING))


def spellings(value: object) -> set[str]:
    """Return the usual JSON texts of a scalar."""
    whole = int(value) if isinstance(value, float) and value.is_integer() else value
    return {json.dumps(whole), json.dumps(value, ensure_ascii=False)}


def other_key(names: Collection[str]) -> Term:
    """Match a key after its opening quote, except those of these names that are plain ASCII."""
    firsts = {ord(name[0]) for name in names if name} & _PLAIN
    return either(
        NOTHING if "" in names else '"',
        subroutine(either(one_of(_PLAIN - firsts), _SPECIAL), CHARACTERS, '"'),
        *(chain(c, other_key([name[1:] for name in names if name[:1] == c])) for c in map(chr, firsts)),
    )
