"""The hours of the week in which a machine works for others, in local time."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from noria.primitives.errors import Error

ALWAYS: Final = "always"
DAYS: Final = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
DAY_MINUTES: Final = 24 * 60
WEEK_MINUTES: Final = 7 * DAY_MINUTES
_DAY: Final = "|".join(DAYS)
_TIME: Final = r"(?:[01]?[0-9]|2[0-3])(?::[0-5][0-9])?"
_PERIOD: Final = re.compile(rf"(?:({_DAY})(?:-({_DAY}))? +)?({_TIME})-({_TIME}|24(?::00)?)")


class InvalidHours(Error, ValueError):
    """A text does not describe hours of the week."""


@dataclass(frozen=True, slots=True)
class Hours:
    """Some minutes of the week, counted from Monday 00:00."""

    minutes: frozenset[int]

    def __contains__(self, moment: datetime) -> bool:
        return _minute_of_week(moment) in self.minutes

    def next_start(self, moment: datetime) -> str:
        """Return the first minute from `moment` on, such as ``Mon 18:00``."""
        now = _minute_of_week(moment)
        day, minute = divmod(min(self.minutes, key=lambda each: (each - now) % WEEK_MINUTES), DAY_MINUTES)
        return f"{DAYS[day].title()} {minute // 60:02}:{minute % 60:02}"


def parse_hours(text: str) -> Hours:
    """Read periods such as ``18:00-08:00, Sat-Sun 0-24``, or raise `InvalidHours`.

    A period begins on each of its days, and may end on the next. Days need their times, because
    ``Mon, Wed 9-17`` would have two readings.
    """
    minutes: set[int] = set()
    for period in map(str.strip, text.split(",")):
        if (found := _PERIOD.fullmatch(period.lower())) is None:
            raise InvalidHours(f"{period!r:.40} is not a period: write them like '18:00-08:00, Sat-Sun 0-24'")
        start = _minute_of_day(found[3])
        end = _minute_of_day(found[4])
        if start == end:
            raise InvalidHours(f"{period!r:.40} ends when it begins: write 0-24 for a whole day")
        if end < start:
            end += DAY_MINUTES
        first = DAYS.index(found[1] or "mon")
        last = DAYS.index(found[2] or found[1] or "sun")
        for day in range(first, first + (last - first) % 7 + 1):
            minutes.update((day * DAY_MINUTES + minute) % WEEK_MINUTES for minute in range(start, end))
    return Hours(frozenset(minutes))


def _minute_of_day(text: str) -> int:
    hour, _, minute = text.partition(":")
    return 60 * int(hour) + int(minute or 0)


def _minute_of_week(moment: datetime) -> int:
    return moment.weekday() * DAY_MINUTES + 60 * moment.hour + moment.minute
