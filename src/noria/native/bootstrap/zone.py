"""Give a jail's process the client's time zone."""

from __future__ import annotations

import marshal
import os
import time
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.native.bootstrap.references import FOLDER

DATABASE: Final = "/usr/share/zoneinfo"


def set_zone(sections: list[bytes]) -> None:
    """Use the zone in a payload's section, or UTC without one. The call's child processes inherit it."""
    os.environ["TZ"] = _variable(*marshal.loads(sections[0])) if sections else "UTC0"
    time.tzset()


def _variable(name: str, rules: bytes) -> str:
    if not rules:
        return name
    # Some libraries understand only a name. It will do if the miner has the same rules under it.
    with suppress(OSError):
        if Path(DATABASE, name).read_bytes() == rules:
            return name
    # The C library reads a file again only if its path changes.
    file = Path(FOLDER, str(zlib.crc32(rules)), "zoneinfo", name)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(rules)
    return f":{file}"
