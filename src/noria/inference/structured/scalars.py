"""The terms for JSON's strings and numbers."""

import json
from collections.abc import Collection
from fractions import Fraction
from functools import lru_cache
from math import ceil, floor
from typing import Final, NamedTuple

from noria.inference.structured.terms import NOTHING, Term, chain, either, one_of, repeat, subroutine


def _span(low: int, high: int) -> Term:
    return one_of(range(low, high + 1))


_DIGIT: Final = one_of(b"0123456789")
_NONZERO: Final = one_of(b"123456789")
_DIGITS: Final = repeat(_DIGIT)
_ZEROS: Final = repeat(chain("0"))
_UP_TO_308: Final = either(
    chain(either("", "0", "1", "2"), _DIGIT, either("", _DIGIT)), chain("30", one_of(b"012345678"))
)
_EXPONENT: Final = either(
    "", chain(one_of(b"eE"), either(chain("-", repeat(_DIGIT, 1, 3)), chain(either("", "+"), _UP_TO_308)))
)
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


def character(codes: set[int], *, or_wide: bool) -> Term:
    """Match one of these ASCII characters in a string, or optionally any character beyond ASCII."""
    escapes = (json.dumps(chr(code))[1:-1] for code in codes - _PLAIN)
    return either(one_of(codes & _PLAIN), subroutine(either(*escapes, _WIDE if or_wide else NOTHING)))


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


class Bound(NamedTuple):
    """One end of an interval."""

    value: Fraction
    is_open: bool = False


def number(low: Bound | None, high: Bound | None, *, is_integer: bool) -> Term:
    """Match the decimals in an interval. An exponent may follow, or 1e-5 would be cut to 1."""
    if is_integer:
        low = low and Bound(Fraction(floor(low.value) + 1 if low.is_open else ceil(low.value)))
        high = high and Bound(Fraction(ceil(high.value) - 1 if high.is_open else floor(high.value)))
    least, most = (end and Bound(-end.value, end.is_open) for end in (high, low))
    negative = NOTHING if low and low.value >= 0 else chain("-", _unsigned(least, most, is_integer))
    return chain(either(_unsigned(low, high, is_integer), negative), () if is_integer else _EXPONENT)


@lru_cache(256)
def _unsigned(low: Bound | None, high: Bound | None, is_integer: bool) -> Term:
    longest = max((len(str(max(int(end.value), 0))) for end in (low, high) if end), default=1)
    options = [] if high else [chain(_NONZERO, _DIGIT * longest, _DIGITS, _digits(None, None, 0, is_integer))]
    for places in range(1, longest + 1):
        least, most = (end and Bound(end.value / 10**places, end.is_open) for end in (low, high))
        if places > 1:
            least = max(filter(None, (least, Bound(Fraction(1, 10)))))
        options.append(_digits(least, most, places, is_integer))
    return either(*options)


@lru_cache(4096)
def _digits(low: Bound | None, high: Bound | None, places: int, is_integer: bool) -> Term:
    """Match digits, `places` of them before the point, that lie in the interval if read as 0.ddd."""
    if (low and low.value >= 1) or (high and (high.value < 0 or high == Bound(Fraction(0), True))):
        return NOTHING
    if low and (low.value < 0 or low == Bound(Fraction(0))):
        return _digits(None, high, places, is_integer)
    if high and high.value >= 1:
        return _digits(low, None, places, is_integer)
    stop = NOTHING if low or places > 0 else ()
    if is_integer and not places:
        return stop
    if places < 0 and not any(end and end.value for end in (low, high)):
        return chain(stop, _ZEROS) if high else chain(_ZEROS, _NONZERO, _DIGITS) if low else _DIGITS
    rests: dict[Term, list[int]] = {}
    for digit in range(10):
        least, most = (end and Bound(end.value * 10 - digit, end.is_open) for end in (low, high))
        rests.setdefault(_digits(least, most, max(places - 1, -1), is_integer), []).append(ord("0") + digit)
    return either(stop, *(chain("" if places else ".", one_of(codes), rest) for rest, codes in rests.items()))
