"""Describe this process's time zone for `noria.native.bootstrap.zone`.

It travels in the payload but outside the image, so fingerprints do not depend on it.
"""

from __future__ import annotations

import marshal
import os
import time
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Final

from noria.native.bootstrap.references import ZONE
from noria.native.bootstrap.zone import DATABASE
from noria.native.image.sink import section

SYSTEM_ZONE: Final = "/etc/localtime"
RULES_BYTES_MAX: Final = 1 << 16
"""The largest files of the database have about 4 KiB."""


def zone_label() -> str:
    """Return the local time zone's names and its offset in winter; nothing for UTC."""
    if time.tzname == ("UTC", "UTC") and not time.timezone:
        return ""
    return f"{'/'.join(dict.fromkeys(time.tzname))} (UTC{-time.timezone / 3600:+g})"


def zone_section() -> list[bytes]:
    """Return the section with the local time zone; nothing for UTC, which a jail has anyway."""
    if not zone_label():
        return []
    return section(ZONE, _described(os.environ.get("TZ", SYSTEM_ZONE).removeprefix(":")))


def command_zone() -> tuple[str, ...]:
    """Return the local time zone's name and its POSIX rule, for a command's hints; nothing for UTC."""
    if not (described := zone_section()):
        return ()
    name, rules = marshal.loads(described[-1])
    # The last line of a zone's file is its present rule.
    return (name, rules[:-1].rpartition(b"\n")[2].decode(errors="replace")) if rules else ("", name)


@lru_cache(maxsize=1)
def _described(setting: str) -> bytes:
    """Encode a zone's name and its file. A setting such as ``EST5`` holds its rules itself."""
    path = Path(os.environ.get("TZDIR", DATABASE), setting)
    with suppress(OSError), path.open("rb") as file:
        rules = file.read(RULES_BYTES_MAX)
        if rules.startswith(b"TZif"):
            _, is_named, name = str(path.resolve()).rpartition("/zoneinfo/")
            return marshal.dumps((name if is_named else "local", rules), 2)
    return marshal.dumps((setting, b""), 2)
