"""How a column writes its numbers, dates and missing values."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import cache
from itertools import islice
from statistics import mode
from typing import Final, Literal

CELLS_MAX: Final = 500
"""The different cells that decide on a column's form."""

_MISSING: Final = frozenset(
    ("", "na", "n/a", "#n/a", "<na>", "nan", "nat", "null", "none", "\\n", ".", "-", "--", "–", "?")
)
_MARKS: Final = (
    (".", ""),
    (".", ","),
    (",", ""),
    (",", "."),
    *((decimal, thousands) for thousands in " \u00a0\u202f'’" for decimal in ",."),
)
"""Decimal marks with thousands separators. The first that fits wins, so 1,234 is a thousand."""
_UNITS: Final = r"[%‰€$£¥]|[A-Za-zµ°/]{1,8}"
_PATTERNS: Final = (
    *(mark.join(order) for mark in "-/." for order in (("%Y", "%m", "%d"), ("%d", "%m", "%Y"))),
    *(mark.join(("%m", "%d", "%Y")) for mark in "-/."),
    *(mark.join((*order, "%y")) for mark in "-/." for order in (("%d", "%m"), ("%m", "%d"))),
    *(mark.join(("%d", "%b", year)) for mark in ("-", " ", "/", "") for year in ("%Y", "%y")),
    *("%d %B %Y", "%b %d, %Y", "%B %d, %Y", "%b %d %Y", "%Y%m%d", "%Y-%m", "%m/%Y"),
)
_DATE: Final = re.compile(
    r"(?P<day>[\w ,./-]{6,20}?)"
    r"(?:(?P<gap>[T ]|, )(?P<hour>\d\d?):(?P<minute>\d\d)(?::(?P<second>\d\d))?(?P<fraction>\.\d{1,9})?"
    r"(?P<half> ?[AP]M)?(?P<zone>Z| UTC| ?[+-]\d\d(?::?\d\d)?)?)?"
)
_DIGITS: Final = str.maketrans("0123456789", "9" * 10)


def is_missing(text: str) -> bool:
    """Return whether a cell is a usual mark for a missing value."""
    return text.strip().lower() in _MISSING


@dataclass(frozen=True, slots=True)
class CellForm:
    """How a column writes its values. This base class stands for columns of text and for empty ones."""

    kind: Literal["number", "date", "text", "empty"]

    def parse(self, text: str) -> float | datetime | None:
        """Return a cell's value, or None if it is missing or no value of this kind."""
        return None

    def write(self, value: float | datetime) -> str:
        """Write a value as the column does."""
        return str(value)

    def fits(self, text: str) -> bool:
        """Return whether the column could have written this cell."""
        return True

    def describe(self) -> str:
        """Name the form with an invented example."""
        return "text" if self.kind == "text" else "no values"


@dataclass(frozen=True, slots=True)
class NumberForm(CellForm):
    """The form of a column of numbers: `fewest` to `most` decimals, and zeros up to `width` digits."""

    decimal: str = "."
    thousands: str = ""
    fewest: int = 0
    most: int = 0
    width: int = 0
    prefix: str = ""
    suffix: str = ""
    exponent: str = ""

    def parse(self, text: str) -> float | None:
        """Return a cell's value, or None if it is missing or no number."""
        found = _number(self.decimal, self.thousands).fullmatch(text)
        if found is None:
            return None
        whole = found["whole"].replace(self.thousands, "")
        sign = found["sign"].replace("−", "-")
        return float(f"{sign}{whole}.{found['fraction'] or 0}{found['exponent'] or ''}")

    def with_other_mark(self) -> NumberForm:
        """Return the form that takes the point for the comma, and the reverse."""
        thousands = self.decimal if self.thousands in ("", ".", ",") else self.thousands
        return replace(self, decimal=other_mark(self.decimal), thousands=thousands)

    def proves_mark(self, text: str) -> bool:
        """Return whether a cell is a number only with this decimal mark, as 1.5 is, and 1.500 is not."""
        return self.parse(text) is not None and self.with_other_mark().parse(text) is None

    def count_decimals(self, text: str) -> int:
        """Return how many decimals a cell is written with."""
        found = _number(self.decimal, self.thousands).fullmatch(text)
        return len(found["fraction"] or "") if found else 0

    def write(self, value: float | datetime) -> str:
        """Write a number as the column does."""
        digits = format(value, f".{self.most}{self.exponent}" if self.exponent else f"_.{self.most}f")
        whole, _, fraction = digits.partition(".")
        if not self.exponent:
            fraction = fraction.rstrip("0").ljust(self.fewest, "0")
        whole = whole.replace("_", self.thousands).zfill(self.width)
        return self.prefix + whole + (self.decimal + fraction if fraction else "") + self.suffix

    def fits(self, text: str) -> bool:
        """Return whether a cell has the column's marks, zeros and unit."""
        found = _number(self.decimal, self.thousands).fullmatch(text)
        if found is None or (found["fraction"] and not self.most):
            return False
        if (found["prefix"].strip(), found["suffix"].strip()) != (self.prefix.strip(), self.suffix.strip()):
            return False
        whole = found["whole"]
        return len(whole) >= self.width and not (self.thousands and len(whole) > 4 and whole.isdigit())

    def describe(self) -> str:
        """Name the form with an invented example."""
        example = 7.0 if self.width else 1234.5 if self.most else 1234.0
        return f"numbers like {self.write(example).strip()}"


@dataclass(frozen=True, slots=True)
class DateForm(CellForm):
    """The form of a column of dates, in `strftime`'s notation.

    `patterns` are all patterns of the day that fit the cells, and `clock` is that of the time.
    """

    patterns: tuple[str, ...] = ()
    clock: str = ""
    is_padded: bool = True
    is_upper: bool = False

    def parse(self, text: str) -> datetime | None:
        """Return a cell's date and time without its zone, or None if it is missing or no date."""
        found = _DATE.fullmatch(text.strip())
        day = found and _day(found["day"], self.patterns[0])
        if not (found and day and found["hour"]):
            return day or None
        hour = int(found["hour"])
        if found["half"]:
            hour = hour % 12 + (12 if "P" in found["half"] else 0)
        return day + timedelta(hours=hour, minutes=int(found["minute"]), seconds=int(found["second"] or 0))

    def write(self, value: float | datetime) -> str:
        """Write a date as the column does."""
        assert isinstance(value, datetime)
        pattern = self.patterns[0]
        if not self.is_padded:
            pattern = pattern.replace("%d", str(value.day)).replace("%m", str(value.month))
        text = value.strftime(pattern + self.clock)
        return text.upper() if self.is_upper else text

    def fits(self, text: str) -> bool:
        """Return whether a cell has the column's order of day and month, and a time only if that has."""
        found = _DATE.fullmatch(text.strip())
        if found is None or bool(found["hour"]) != bool(self.clock):
            return False
        return any(_day(found["day"], pattern) for pattern in self.patterns)

    def describe(self) -> str:
        """Name the form with an invented example."""
        return f"dates like {self.write(datetime(1999, 12, 31, 23, 59, 59))}"


def other_mark(decimal: str) -> str:
    """Return the comma for the point, and the point for the comma."""
    return "," if decimal == "." else "."


def shown_mark(columns: Iterable[tuple[Sequence[str], CellForm]], cells_min: int = 1) -> str:
    """Return the decimal mark that `cells_min` cells of a column prove; empty if there is none, or two."""
    marks = set()
    for cells, form in columns:
        if isinstance(form, NumberForm) and (form.most or form.thousands):
            proofs = list(islice(filter(form.proves_mark, cells), cells_min))
            if len(proofs) == cells_min:
                marks.add(form.decimal)
    return marks.pop() if len(marks) == 1 else ""


def form_of(cells: Iterable[str], decimal: str = "") -> CellForm:
    """Return the form of most of these cells. The file's `decimal` mark decides if both marks fit."""
    texts = list(islice((text for text in dict.fromkeys(cells) if not is_missing(text)), CELLS_MAX))
    if not texts:
        return CellForm("empty")
    return _date_form(texts) or _number_form(texts, decimal) or CellForm("text")


def shape_of(text: str) -> str:
    """Return a text with 9 for each digit, A for each capital and a for each other letter."""
    masked = text.translate(_DIGITS)
    return "".join("A" if each.isupper() else "a" if each.isalpha() else each for each in masked)


@cache
def _number(decimal: str, thousands: str) -> re.Pattern[str]:
    grouped = rf"[1-9]\d{{0,2}}(?:{re.escape(thousands)}\d{{3}}){{1,4}}|" if thousands else ""
    # Longer runs of digits are labels, which a float would round.
    return re.compile(
        rf"(?P<prefix>\s*[€$£¥]?\s*)(?P<sign>[-+−]?)(?P<whole>{grouped}\d{{1,15}}|(?=[.,]\d))"
        rf"(?:{re.escape(decimal)}(?P<fraction>\d{{1,30}}))?(?P<exponent>[eE][-+]?\d\d?)?"
        rf"(?P<suffix>(?:[%‰€$£¥]|[ \u00a0](?:{_UNITS}))?\s*)",
        re.ASCII,
    )


def _number_form(texts: list[str], preferred: str) -> NumberForm | None:
    best: list[re.Match[str]] = []
    decimal, thousands = _MARKS[0]
    for marks in sorted(_MARKS, key=lambda marks: marks[0] != preferred):
        matches = list(filter(None, map(_number(*marks).fullmatch, texts)))
        if len(matches) > len(best):
            best = matches
            decimal, thousands = marks
        if len(best) == len(texts):
            break
    if 2 * len(best) <= len(texts):
        return None
    (prefix, suffix), count = Counter((each["prefix"], each["suffix"]) for each in best).most_common(1)[0]
    if 2 * count <= len(best) and any(each["suffix"].strip() for each in best):
        return None  # Addresses, for example.
    decimals = [len(each["fraction"] or "") for each in best]
    padded = [len(each["whole"]) for each in best if re.match(r"0\d", each["whole"])]
    exponents = [each["exponent"][0] for each in best if each["exponent"]]
    exponent = exponents[0] if 2 * len(exponents) > len(best) else ""
    width = min(padded, default=0)
    return NumberForm(
        "number", decimal, thousands, min(decimals), max(decimals), width, prefix, suffix, exponent
    )


def _day(text: str, pattern: str) -> datetime | None:
    with suppress(ValueError):
        day = datetime.strptime(text, pattern)
        if pattern != "%Y%m%d" or (len(text) == 8 and 1890 < day.year < 2100):
            return day
    return None


def _date_form(texts: list[str]) -> DateForm | None:
    matches = list(filter(None, (_DATE.fullmatch(text.strip()) for text in texts)))
    days = [each["day"] for each in matches]
    if 2 * len(days) <= len(texts):
        return None
    some = days[:: 1 + len(days) // 4]
    likely = [pattern for pattern in _PATTERNS if any(_day(day, pattern) for day in some)]
    counts = {pattern: sum(bool(_day(day, pattern)) for day in days) for pattern in likely}
    most = max(counts.values(), default=0)
    patterns = tuple(pattern for pattern, count in counts.items() if count == most)
    if 2 * most <= len(texts) or (patterns == ("%Y%m%d",) and most < 0.95 * len(texts)):
        return None
    timed = [each for each in matches if each["hour"]]
    # The majority decides, because a sample would otherwise show one record's time zone.
    clock = mode(map(_clock, timed)) if 2 * len(timed) > len(matches) else ""
    is_padded = not any(re.search(r"(?<!\d)\d(?!\d)", day) for day in days)
    return DateForm("date", patterns, clock, is_padded, mode(map(str.isupper, days)))


def _clock(found: re.Match[str]) -> str:
    parts = [
        found["gap"],
        "%I:%M" if found["half"] else "%H:%M",
        ":%S" if found["second"] else "",
        re.sub(r"\d", "0", found["fraction"] or ""),
        found["half"][:-2] + "%p" if found["half"] else "",
        found["zone"] or "",
    ]
    return "".join(parts)
