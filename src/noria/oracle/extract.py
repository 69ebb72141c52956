"""From pages to a value: strict JSON, exact numbers, medians, and the call of a source's function.

Every record carries this module as its program, so it imports only the standard library. Reporters also run
it natively for sources with paths.

Records hold the copy in ``extract.z``, which has no comments, docstrings or annotations. Any other change
here needs a new version of the record format.
"""

from __future__ import annotations

import decimal
import inspect
import json
import random
import re
import sys
import traceback
from collections.abc import Callable, Sequence
from contextlib import suppress
from fractions import Fraction
from itertools import accumulate
from typing import Any

BAD_ARGUMENTS = "the arguments do not fit the source"
TOO_FEW_PAGES = "too few pages gave a value"
PAGES_DISAGREE = "the pages disagree"
FUNCTION_FAILED = "the function failed"
BAD_RESULT = "the function returned no valid value"
OUT_OF_FUEL = "the function ran out of fuel"
REASONS = (BAD_ARGUMENTS, TOO_FEW_PAGES, PAGES_DISAGREE, FUNCTION_FAILED, BAD_RESULT, OUT_OF_FUEL)
"""Every error that reporters sign. They must agree on each byte, so a reason contains no details."""

_NUMBER = r"([-+]?[0-9]+)(?:\.([0-9]+))?(?:[eE]([-+]?[0-9]+))?"


class NoValue(ValueError):
    """A page or a result holds no acceptable value."""


class Numeral(str):
    """A JSON number with a fraction or an exponent, as written."""

    __slots__ = ()


def parse_json(content: bytes, number: Callable[[str], Any] = Numeral) -> Any:
    """Parse UTF-8 JSON without duplicate keys or NaN, at most 64 deep, and with numbers of bounded size."""
    # The limits are checked first, on what lies outside strings, so the parser never meets a costly input.
    bare = b"".join(content.replace(b"\\\\", b"").replace(b'\\"', b"").split(b'"')[::2])
    others = bytes(range(256)).translate(None, b"[{]}")
    changes = bare.translate(bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff"), others)
    if max(accumulate(memoryview(changes).cast("b")), default=0) > 64:
        raise NoValue("the JSON is nested more than 64 deep")
    numbers = bare.translate(bytes.maketrans(b"123456789.+-E", b"000000000000e"))
    if b"0" * 101 in numbers.replace(b"e", b"0"):
        raise NoValue("a number has more than 100 characters")
    if b"0e" in numbers and re.search(rb"e[-+]?0*(8[1-9]|9\d|[1-9]\d\d)", bare.lower()):
        raise NoValue("a number has an exponent beyond 80")
    try:
        text = content.decode().removeprefix("\ufeff")
        return json.loads(text, parse_float=number, parse_constant=_refuse, object_pairs_hook=_object)
    except UnicodeError:
        raise NoValue("the text is not UTF-8") from None
    except json.JSONDecodeError as error:
        raise NoValue(f"invalid JSON at line {error.lineno}, column {error.colno}") from None


def _refuse(constant: str) -> None:
    raise NoValue(f"{constant} is not valid JSON")


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) < len(pairs):
        for key, _ in pairs:
            if key not in members:
                raise NoValue(f"the key {key[:40]!a} occurs twice")
            del members[key]
    return members


def select(value: Any, path: Sequence[str | int]) -> Any:
    """Follow the names and indices of a singular query."""
    for step in path:
        if type(value) is not (dict if type(step) is str else list):
            raise NoValue("the path finds nothing")
        try:
            value = value[step]  # type: ignore[index]
        except (LookupError, OverflowError):
            raise NoValue("the path finds nothing") from None
    return value


def exact_number(value: Any) -> Fraction:
    """Return a number, or a string that spells one, without rounding. A float counts as it is printed."""
    if type(value) in (int, Fraction) or (type(value) is decimal.Decimal and value.is_finite()):
        return Fraction(value)
    text = str(value) if isinstance(value, str | float) else ""
    match = re.fullmatch(_NUMBER, text) if len(text) <= 100 else None
    if match is None or abs(exponent := int(match[3] or 0)) > 80:
        raise NoValue("the value is not a number")
    places = match[2] or ""
    return int(match[1] + places) * Fraction(10) ** (exponent - len(places))


def convert(value: Any, decimals: int | None) -> Fraction | bytes:
    """Return a number in units of the last decimal, still unrounded, or a text if `decimals` is None."""
    if decimals is not None:
        units: Fraction = exact_number(value) * 10**decimals
        if not -(2**191) <= round(units) < 2**191:
            raise NoValue("the number does not fit in 192 bits")
        return units
    if isinstance(value, int):
        value = json.dumps(value)
    try:
        text = value.encode() if isinstance(value, str) else value
    except UnicodeError:
        raise NoValue("the text is not valid Unicode") from None
    if type(text) is not bytes:
        raise NoValue("the value is not a text")
    if len(text) > 1024:
        raise NoValue("the text has more than 1,024 bytes")
    return text


def page_value(
    status: int, content: bytes, path: Sequence[str | int], decimals: int | None
) -> Fraction | bytes:
    """Return the value of one page, as `convert` does."""
    if status != 200:
        raise NoValue(f"the server answered with status {status}")
    return convert(select(parse_json(content), path), decimals)


def combine(values: list[Any], decimals: int | None, need: int) -> tuple[Any, Any]:
    """Return the median of the pages' numbers, or their most frequent text, in the form of `run`."""
    if len(values) < need:
        return TOO_FEW_PAGES, ""
    if decimals is None:
        most = max(map(values.count, values))
        leading = {text for text in values if values.count(text) == most}
        return _result(leading.pop()) if most >= need and len(leading) == 1 else (PAGES_DISAGREE, "")
    ordered = sorted(values)
    low, high = ordered[(len(values) - 1) // 2], ordered[len(values) // 2]
    # Otherwise one wrong page could set the mean whenever another page is down.
    if high - low > max(1, abs(low + high) / 2 / 20):
        return PAGES_DISAGREE, ""
    return _result((low + high) / 2)


def _result(value: Fraction | bytes) -> tuple[Any, Any]:
    return (value, None) if isinstance(value, bytes) else (round(value), float(value))


class FunctionPage:
    """What a function sees of a page. A page that was not fetched has status 0 and no content."""

    def __init__(self, status: int = 0, date: int = 0, content: bytes = b"", *_: object) -> None:
        self.status, self.date, self.content = status, date, content

    @property
    def text(self) -> str:
        """The content as UTF-8, with a replacement character for each invalid sequence."""
        return self.content.decode(errors="replace").removeprefix("\ufeff")

    def json(self) -> Any:
        """Parse the content. Its numbers are `int` or `Decimal`."""
        # The runtime's Decimal is written in Python, and its constructor would take most of the time.
        from_digits = __import__("_pydecimal")._dec_from_triple

        def number(text: str) -> Any:
            whole, _, places = text.partition(".")
            if not places.isdigit():
                return decimal.Decimal(text)
            return from_digits(1 if text[0] == "-" else 0, (whole + places).lstrip("-0") or "0", -len(places))

        return parse_json(self.content, number)


def _run_function(
    code: str,
    name: str,
    decimals: int | None,
    arguments: dict[str, Any],
    optional: Sequence[str],
    pages: Sequence[Any],
) -> tuple[Any, Any]:
    # The runtime seeds the generator from the whole record, which differs between reporters.
    random.seed(0)
    decimal.getcontext().prec = 100
    try:
        scope = vars(sys.modules["noria_source"])
        exec(compile(code, "<source>", "exec"), scope)
        if name not in scope:
            return FUNCTION_FAILED, f"the code defines no {name}"
        signature = inspect.signature(scope[name])
        if all(one.kind != one.VAR_KEYWORD for one in signature.parameters.values()):
            for unwanted in set(optional) - set(signature.parameters):
                del arguments[unwanted]
        try:
            signature.bind(pages, **arguments)
        except TypeError as error:
            return BAD_ARGUMENTS, str(error)[:200]
        value = scope[name]([FunctionPage(*page or ()) for page in pages], **arguments)
    except BaseException as error:
        frames = traceback.walk_tb(error.__traceback__)
        lines = [f"line {line}: " for frame, line in frames if frame.f_code.co_filename == "<source>"]
        return FUNCTION_FAILED, "".join(lines[-1:]) + f"{type(error).__name__}: {error}"[:200]
    try:
        return _result(convert(value, decimals))
    except NoValue as error:
        return BAD_RESULT, f"{error}; its type is {type(value).__name__}"[:200]


def run(document: bytes, args: bytes, time: int, pages: Sequence[Any], plan: Any) -> tuple[Any, Any]:
    """Compute the value of a record. Only the sandbox may call this, because it runs the source's function.

    Returns
    -------
    tuple
        (number, the number before rounding), (text as bytes, None), or (one of `REASONS`, an explanation).
    """
    if plan is None:
        return BAD_ARGUMENTS, ""
    decimals, need, paths, function, arguments, in_urls = plan
    if function is None:
        values = []
        for path, page in zip(paths, pages, strict=True):
            with suppress(NoValue):
                values += [page_value(page[0], page[2], path, decimals)] if page else []
        return combine(values, decimals, need)
    if len(pages) - pages.count(None) < need:
        return TOO_FEW_PAGES, ""
    code = document.partition(b"\0")[2].decode()
    return _run_function(code, function, decimals, {**arguments, "time": time}, (*in_urls, "time"), pages)
