"""Describe this process's time zone for `noria.native.bootstrap.zone`.

It travels in the payload but outside the image, so fingerprints do not depend on it.
"""

from __future__ import annotations

import marshal

from noria.functions.zones import local_zone
from noria.native.bootstrap.references import ZONE
from noria.native.image.sink import section


def zone_section() -> list[bytes]:
    """Return the section with the local time zone; nothing for UTC, which a jail has anyway."""
    zone = local_zone()
    return section(ZONE, marshal.dumps(tuple(zone), 2)) if zone.name else []


def command_zone() -> tuple[str, ...]:
    """Return the local time zone's name and its POSIX rule, for a command's hints; nothing for UTC."""
    name, rules = local_zone()
    if not name:
        return ()
    # The last line of a zone's file is its present rule.
    return (name, rules[:-1].rpartition(b"\n")[2].decode(errors="replace")) if rules else ("", name)
