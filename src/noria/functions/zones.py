"""The local time zone, and those of dateutil and pytz, on their way into the sandbox and back.

A zone's own pickle names files and private modules, which the other side may lack.
"""

from __future__ import annotations

import datetime
import importlib
import os
import re
import time
import zoneinfo
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any, Final, NamedTuple

from noria.work.guest.kinds import UnencodableValue
from noria.work.science_forms import note_loss
from noria.work.science_guest.libraries import expect, package_of

NAME: Final = re.compile(r"\w[\w+/-]{0,63}")
ZONE_FOLDER: Final = re.compile(r"zoneinfo(?:\.default)?/")
"""Precedes a zone's name in the path of its file. macOS has both forms."""
FIELDS: Final = ("year", "month", "day", "hour", "minute", "second", "microsecond", "tzinfo", "fold")
RULES_BYTES_MAX: Final = 1 << 16
"""The largest files of the database have about 4 KiB."""


class LocalZone(NamedTuple):
    """A zone's name and its file. A name such as ``EST5`` holds its rules itself, and has no file."""

    name: str
    rules: bytes


UTC_ZONE: Final = LocalZone("", b"")


def zone_label() -> str:
    """Return the local time zone's names and its offset in winter; nothing for UTC."""
    if time.tzname == ("UTC", "UTC") and not time.timezone:
        return ""
    return f"{'/'.join(dict.fromkeys(time.tzname))} (UTC{-time.timezone / 3600:+g})"


def local_zone() -> LocalZone:
    """Return this process's time zone."""
    return _zone_of(os.environ.get("TZ", "/etc/localtime").removeprefix(":")) if zone_label() else UTC_ZONE


@lru_cache(maxsize=1)
def _zone_of(setting: str) -> LocalZone:
    path = Path(os.environ.get("TZDIR", "/usr/share/zoneinfo"), setting)
    with suppress(OSError), path.open("rb") as file:
        rules = file.read(RULES_BYTES_MAX)
        if rules.startswith(b"TZif"):
            _, is_named, name = str(path.resolve()).rpartition("/zoneinfo/")
            return LocalZone(name if is_named else "local", rules)
    return LocalZone(setting, b"")


def standard_zone(zone: Any) -> zoneinfo.ZoneInfo | None:
    """Return the `zoneinfo` zone that stands for one of dateutil that depends on this machine, or None."""
    if package_of(type(zone)) != "dateutil" or not isinstance(zone, datetime.tzinfo):
        return None
    is_local = type(zone).__name__ == "tzlocal" and zone.utcoffset(None) is None
    name: Any = getattr(zone, "key", None) or getattr(zone, "_filename", "")
    if is_local:
        name = os.environ.get("TZ", "/etc/localtime").lstrip(":")
    if name == "/etc/localtime":
        name = os.path.realpath(name)
    with suppress(ValueError, OSError, zoneinfo.ZoneInfoNotFoundError):
        return zoneinfo.ZoneInfo(ZONE_FOLDER.split(name)[-1])
    if is_local:
        raise UnencodableValue("this machine's time zone has no name", 'use a zone such as "Europe/Lisbon"')
    return None


def is_converted(value: Any) -> bool:
    """Whether a value is a zone that the sandbox gets in another form, or a time in such a zone."""
    return (
        standard_zone(value.tzinfo if type(value) in (datetime.datetime, datetime.time) else value)
        is not None
    )


def fields_of(moment: Any) -> dict[str, Any]:
    """Return the arguments that rebuild a time in the sandbox with the same offset."""
    if type(moment) is datetime.datetime and (zone := standard_zone(moment.tzinfo)):
        same = _with_offset(moment.replace(tzinfo=zone), moment.utcoffset())
        if same is None:
            raise UnencodableValue(
                f"dateutil and zoneinfo disagree about the offset of {moment} in {zone}",
                "convert it with astimezone(datetime.UTC)",
            )
        moment = same
    return {name: getattr(moment, name) for name in FIELDS if hasattr(moment, name)}


def _with_offset(moment: datetime.datetime, offset: object) -> datetime.datetime | None:
    """Libraries read `fold` differently in the hour that a clock skips."""
    candidates = moment, moment.replace(fold=1 - moment.fold)
    return next((one for one in candidates if one.utcoffset() == offset), None)


def moment_at(offset: Any, /, **fields: Any) -> datetime.datetime:
    """Rebuild an untrusted time in a library's zone, at the offset that it had in the sandbox."""
    moment = datetime.datetime(**fields)
    if package_of(type(moment.tzinfo)) not in ("zoneinfo", "dateutil", "pytz"):
        return moment
    if same := _with_offset(moment, offset):
        return same
    fixed = moment.replace(tzinfo=datetime.timezone(offset))
    note_loss("a time gets a fixed offset instead of its zone, because this machine has other rules for it")
    return fixed


def dateutil_zone(kind: Any, name: Any, offset: Any) -> Any:
    """Rebuild an untrusted zone of dateutil, or its standard equivalent if dateutil is not installed."""
    expect(name is None or type(name) is str, "a zone's name")
    expect(NAME.fullmatch(name) if kind == "named" else type(offset) is datetime.timedelta, "a zone")
    try:
        tz = importlib.import_module("dateutil.tz")
    except ImportError:
        return (
            zoneinfo.ZoneInfo(name) if kind == "named" else datetime.timezone(offset, *filter(None, [name]))
        )
    if kind == "named":
        return tz.gettz(name) or zoneinfo.ZoneInfo(name)
    return tz.tzutc() if kind == "UTC" else tz.tzoffset(name, offset)


def pytz_zone(name: Any, offset: Any, *period: Any) -> Any:
    """Rebuild an untrusted zone of pytz. `period` is the saving and the abbreviation of a localised one."""
    pytz = importlib.import_module("pytz")
    expect(type(offset) is datetime.timedelta, "an offset")
    if name is None:
        return pytz.FixedOffset(offset // datetime.timedelta(minutes=1))
    expect(type(name) is str and NAME.fullmatch(name), "a zone's name")
    zone = pytz.timezone(name)
    return zone._tzinfos[offset, *period] if period else zone
