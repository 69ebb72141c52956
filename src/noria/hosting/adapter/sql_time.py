"""Let SQLite's date functions follow Python's local time. SQLite itself asks the C library."""

import re
import time
from _sqlite3 import Connection
from functools import cache, partial
from typing import Any, Final

DATE_FUNCTIONS: Final = ("date", "time", "datetime", "julianday", "unixepoch", "strftime")
MODIFIERS_MAX: Final = 10
SAYS_UTC: Final = re.compile(r"now|subsec(ond)?|.*:[\d.]+\s*(z|[-+]\d\d:\d\d)\s*", re.IGNORECASE)
PRESENT: Final = ("now", "subsec", "subsecond")
KEYWORDS: Final = {"current_date": "date", "current_time": "time", "current_timestamp": "datetime"}


def follow_zone(connection: Connection) -> None:
    """Replace the date functions. Calls without a modifier still reach SQLite's own, which are faster."""
    for name in DATE_FUNCTIONS:
        first = 2 if name == "strftime" else 1
        function = partial(_date_function, name, first)
        for count in range(first + 1, first + MODIFIERS_MAX + 1):
            connection.create_function(name, count, function, deterministic=True)


def follow_clock(connection: Connection) -> None:
    """Replace the date functions in all their forms, so that "now" is the time on Python's clock too."""
    for name in (*DATE_FUNCTIONS, "timediff"):
        first = 2 if name in ("strftime", "timediff") else 1
        connection.create_function(name, -1, partial(_with_present, name, first), deterministic=True)
    for keyword, name in KEYWORDS.items():
        connection.create_function(keyword, 0, partial(_with_present, name, 1))


def _with_present(name: str, first: int, *given: Any) -> Any:
    arguments = [*given, "now"] if len(given) < first else list(given)
    for at in range(name == "strftime", min(first, len(arguments))):
        if (word := str(arguments[at]).lower()) in PRESENT:
            seconds, milliseconds = divmod(time.time_ns() // 10**6, 1000)
            arguments[at] = time.strftime(f"%Y-%m-%d %H:%M:%S.{milliseconds:03}Z", time.gmtime(seconds))
            if word != "now" and name != "timediff":
                arguments.append(word)
    return _date_function(name, first, *arguments)


def _date_function(name: str, first: int, *given: Any) -> Any:
    """Turn the modifiers ``localtime`` and ``utc`` into offsets. The modifiers begin at `first`."""
    arguments = list(given)
    value = given[first - 1]
    # SQLite does not convert a time to the kind that it already has.
    kind = "utc" if isinstance(value, str) and SAYS_UTC.fullmatch(value) else ""
    for at in range(first, len(given)):
        modifier = str(given[at]).lower()
        if modifier not in ("localtime", "utc"):
            continue
        seconds = _built_in("unixepoch", arguments[first - 1 : at])
        if seconds is None:
            return None
        offset = 0 if modifier == kind else _shift(seconds, to_utc=modifier == "utc")
        arguments[at] = f"{offset:+} seconds"
        kind = modifier
    return _built_in(name, arguments)


def _shift(seconds: int, *, to_utc: bool) -> int:
    """Return the seconds that a conversion adds. SQLite finds UTC by correcting a guess three times."""
    if not to_utc:
        return time.localtime(seconds).tm_gmtoff
    offset = 0
    for _ in range(3):
        offset = time.localtime(seconds - offset).tm_gmtoff
    return -offset


def _built_in(name: str, arguments: list[Any]) -> Any:
    marks = ", ".join("?" * len(arguments))
    return _plain().execute(f"select {name}({marks})", arguments).fetchone()[0]


@cache
def _plain() -> Connection:
    return Connection(":memory:")
