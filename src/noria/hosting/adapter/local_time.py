"""Local time that follows the variable ``TZ``, as on Linux. The runtime's C library knows only UTC.

Function calls carry this module and `sql_time` too, in compiled form. See `noria.work.carried.clock_guest`.
"""

import gc
import io
import logging
import os
import re
import struct
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from typing import Any, Final
from zoneinfo import ZoneInfo

EPOCH: Final = datetime(1970, 1, 1)
YEAR_SECONDS: Final = 31_557_600
SEARCH_SECONDS: Final = range(601_200, 229_222_800, 601_200)
"""The distances at which glibc's ``mktime`` looks for an offset with the given ``tm_isdst``."""
# Compiling the patterns here would cost every unit millions of fuel.
WITHOUT_RULES: Final = r"([A-Za-z]{3,}|<.+?>)[-+\d:]+([A-Za-z]{3,}|<.+?>)[-+\d:]*"
DIRECTIVE: Final = r"(?s)%([-_0^]?)\d*[EO]?(.)"
COMMON_DIRECTIVES: Final = "aAbBdHIjmMpSyY"

zone: ZoneInfo | None = None
"""The local zone, unless that is UTC."""
files: Final[dict[str, bytes]] = {}
"""By a value of ``TZ``: the zone's file, if it is not to be taken from the runtime."""
on_change: Final[list[Callable[[], None]]] = []
on_unknown: Final[list[Callable[[str], None]]] = []

_setting = "UTC"
_utc: Final[dict[str, Any]] = {}
"""The functions that this module replaces."""


def install() -> None:
    """Replace every function that uses local time, before the application can import one by name."""
    for function in (gmtime, localtime, mktime, strftime, asctime, ctime, tzset):
        _utc[function.__name__] = getattr(time, function.__name__, None)
        _set(function.__name__, function)
    logging.Formatter.converter = time.localtime
    _replace(date, today=classmethod(_today), fromtimestamp=classmethod(_date_from_timestamp))
    _replace(datetime, now=classmethod(_now), fromtimestamp=classmethod(_from_timestamp))
    _replace(datetime, timestamp=_timestamp, astimezone=_as_timezone)
    vars(sys)["_clear_internal_caches"]()
    tzset()


def replace_clocks(read: Callable[[], int], names: Sequence[str]) -> None:
    """Let these clocks of `time` show what `read` returns, in nanoseconds since 1970. It needs `install`."""
    for name in names:
        _set(name, lambda: read() / 1e9)
        _set(f"{name}_ns", lambda: read())
    if by_id := vars(time).get("clock_gettime_ns"):
        _set("clock_gettime_ns", lambda clock: read() if clock == time.CLOCK_REALTIME else by_id(clock))
        _set("clock_gettime", lambda clock: time.clock_gettime_ns(clock) / 1e9)
    _replace(
        datetime,
        now=classmethod(lambda kind, tz=None: kind.fromtimestamp(time.time(), tz)),
        utcnow=classmethod(lambda kind: kind.now(UTC).replace(tzinfo=None)),
    )
    vars(sys)["_clear_internal_caches"]()


def _set(name: str, function: Any) -> None:
    function.__name__ = function.__qualname__ = name
    function.__module__ = "time"
    # Like a built-in function, it must not become a method as the attribute of a class.
    setattr(time, name, staticmethod(function))


def tzset() -> None:
    """Read ``TZ``, which names a zone or holds POSIX rules."""
    global zone, _setting
    setting = os.environ.get("TZ", "")
    if setting == _setting:
        return
    _setting = setting
    zone = _zone_of(setting.removeprefix(":"))
    year = time.time() // YEAR_SECONDS * YEAR_SECONDS
    january = localtime(year)
    july = localtime(year + YEAR_SECONDS // 2)
    winter, summer = (july, january) if january.tm_gmtoff > july.tm_gmtoff else (january, july)
    vars(time).update(
        timezone=-winter.tm_gmtoff,
        altzone=-summer.tm_gmtoff,
        daylight=int(winter.tm_gmtoff != summer.tm_gmtoff),
        tzname=(winter.tm_zone, summer.tm_zone),
    )
    for call in on_change:
        call()


def _zone_of(setting: str) -> ZoneInfo | None:
    if files.get(setting):
        return ZoneInfo.from_file(io.BytesIO(files[setting]), setting)
    if setting in ("", "UTC", "Etc/UTC", "/etc/localtime"):
        return None
    with suppress(KeyError, ValueError, OSError):
        return ZoneInfo.no_cache(setting.rpartition("/zoneinfo/")[2])
    rules = setting + ",M3.2.0,M11.1.0" if re.fullmatch(WITHOUT_RULES, setting) else setting
    # POSIX counts a plain day of the year from 0, and `zoneinfo` from 1.
    rules = re.sub(r"(?<=,)\d+", lambda day: str(int(day[0]) + 1), rules)
    # A zone file without transitions follows the rules in its last line.
    block = b"TZif2" + struct.pack(">15x6I6x4s", 0, 0, 0, 0, 1, 4, b"UTC")
    with suppress(ValueError):
        return ZoneInfo.from_file(io.BytesIO(b"%b%b\n%b\n" % (block, block, rules.encode())))
    for call in on_unknown:
        call(f"TZ={setting} is no time zone, so local time is UTC; use a name such as Europe/Paris")
    return None


def gmtime(seconds: float | None = None, /) -> Any:
    """Convert seconds since 1970 to UTC."""
    return _utc["gmtime"](time.time() if seconds is None else seconds)


def localtime(seconds: float | None = None, /) -> time.struct_time:
    """Convert seconds since 1970 to local time."""
    moment: time.struct_time = _utc["localtime"](time.time() if seconds is None else seconds)
    if zone is None:
        return moment
    local = datetime(*moment[:6], tzinfo=UTC).astimezone(zone)
    return time.struct_time((*local.timetuple(), local.tzname(), _offset(local)))


def mktime(fields: Any, /) -> float:
    """Convert local time to seconds since 1970."""
    if zone is None or not isinstance(fields, tuple) or len(fields) != 9:
        return float(_utc["mktime"](fields))
    # The minute is added afterwards, because -1 would mean an error.
    wall: float = _utc["mktime"]((*fields[:5], 0, 0, 0, 0))
    local = (EPOCH + timedelta(seconds=wall + min(max(fields[5], 0), 59))).replace(tzinfo=zone)
    wall += fields[5]
    if fields[8] < 0:
        return wall - _offset(local)
    is_summer = fields[8] > 0
    for candidate in (local, local.replace(fold=1)):
        if bool(candidate.dst()) == is_summer:
            return wall - _offset(candidate)
    for distance in SEARCH_SECONDS:
        for other in (localtime(wall - distance), localtime(wall + distance)):
            if other.tm_isdst == is_summer:
                return wall - other.tm_gmtoff
    return wall - _offset(local) - (3600 if is_summer else -3600)


def strftime(form: str, fields: Any = None, /) -> str:
    """Format a time. The runtime lacks some directives, and would return nothing for the whole format."""
    fields = localtime() if fields is None else fields
    if all(part and part[0] in COMMON_DIRECTIVES for part in str.split(form, "%")[1:]):
        return str(_utc["strftime"](form, fields))
    return re.sub(DIRECTIVE, lambda found: _directive(found[0], found[1], found[2], fields), form)


def _directive(whole: str, flag: str, letter: str, fields: Any) -> str:
    match letter:
        case "Z":
            name = "" if fields[8] < 0 else time.tzname[fields[8] > 0]
            return getattr(fields, "tm_zone", None) or name
        case "z":
            offset = getattr(fields, "tm_gmtoff", None) or 0
            hours, minutes = divmod(abs(offset) // 60, 60)
            return "" if fields[8] < 0 else f"{'-' if offset < 0 else '+'}{hours:02}{minutes:02}"
        case "s":
            return str(int(mktime(fields)))
        case "P":
            return strftime("%p", fields).lower()
        case "k" | "l":
            return strftime(f"%{flag or '_'}{'H' if letter == 'k' else 'I'}", fields)
    text: str = _utc["strftime"](whole.replace("^", ""), fields) or whole
    return text.upper() if flag == "^" else text


def asctime(fields: Any = None, /) -> str:
    """Format a time, by default the local one."""
    return str(_utc["asctime"](localtime() if fields is None else fields))


def ctime(seconds: float | None = None, /) -> str:
    """Format seconds since 1970 as local time."""
    return asctime(localtime(seconds))


def _offset(moment: datetime) -> int:
    return (moment.utcoffset() or timedelta()) // timedelta(seconds=1)


def _replace(kind: type, **methods: Any) -> None:
    """Change a compiled class, so that all its objects and subclasses follow."""
    (attributes,) = gc.get_referents(vars(kind))
    for name, method in methods.items():
        _utc[f"{kind.__name__}.{name}"] = attributes[name]
        function = getattr(method, "__func__", method)
        function.__name__ = name
        function.__qualname__ = f"{kind.__name__}.{name}"
        function.__module__ = "datetime"
        attributes[name] = method


def _today(kind: type[date]) -> date:
    return kind.fromtimestamp(time.time())


def _date_from_timestamp(kind: type[date], timestamp: float, /) -> date:
    return kind(*localtime(timestamp)[:3])


def _now(kind: type[datetime], tz: tzinfo | None = None) -> Any:
    if tz is not None or zone is None:
        return _utc["datetime.now"](kind, tz)
    return _utc["datetime.now"](kind, zone).replace(tzinfo=None)


def _from_timestamp(kind: type[datetime], timestamp: float, tz: tzinfo | None = None) -> Any:
    if tz is not None or zone is None:
        return _utc["datetime.fromtimestamp"](kind, timestamp, tz)
    return _utc["datetime.fromtimestamp"](kind, timestamp, zone).replace(tzinfo=None)


def _timestamp(self: datetime) -> Any:
    if zone is not None and self.tzinfo is None:
        self = datetime.replace(self, tzinfo=zone)
    return _utc["datetime.timestamp"](self)


def _as_timezone(self: datetime, tz: tzinfo | None = None) -> Any:
    convert = _utc["datetime.astimezone"]
    if zone is None:
        return convert(self, tz)
    if self.utcoffset() is None:
        self = datetime.replace(self, tzinfo=zone)
    if tz is None:
        local = convert(convert(self, UTC), zone)
        tz = timezone(local.utcoffset(), local.tzname())
    return convert(self, tz)
