"""What a call tells its jail about the client's machine. See `docs/protocol/native.md`.

A miner refuses a header that it does not understand. Hints therefore end the payload, where a miner that
does not know one overlooks it, and still runs the call.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from noria.jail.protocol.calls import Call
from noria.native.bootstrap.references import HINTS, SECTION
from noria.native.bootstrap.zone import DATABASE

LINK_VARIABLE: Final = "NORIA_CURRENT_FOLDER"
"""With it, a machine tells a jail which absolute name shall lead to the working folder."""
BYTES_MAX: Final = 2048
"""This is more than `_PACKED` can match."""
_PACKED: Final = re.compile(rb"noria/hints\0([^\0]{,1024})\0([\w+/-]{,64})\0([!-~]{,128})\0\Z")


class JailHints(NamedTuple):
    """The client's current folder, and the name and the POSIX rule of its time zone. Each may be empty."""

    folder: str = ""
    zone: str = ""
    rule: str = ""

    def packed(self) -> bytes:
        """Return the end of a payload, as a section that the bootstrap can read too."""
        data = "\0".join(("noria/hints", *self, "")).encode()
        return SECTION.pack(HINTS, len(data)) + data if any(self) else b""

    def applied_to(self, call: Call) -> Call:
        """Return a call with the variables for these hints on this machine. Its own variables win."""
        if not any(self):
            return call
        # The C library takes an unknown name for UTC. A rule lacks only the zone's history.
        zone = self.zone if Path(f"{DATABASE}/{self.zone}").is_file() else self.rule
        hinted = {name: value for name, value in ((LINK_VARIABLE, self.folder), ("TZ", zone)) if value}
        return msgspec.structs.replace(call, env=tuple(sorted((hinted | dict(call.env)).items())))


def hints_in(payload: memoryview) -> JailHints:
    """Return the hints of an untrusted payload. Malformed ones count as none."""
    found = _PACKED.search(payload[-BYTES_MAX:])
    return JailHints(*(text.decode(errors="replace") for text in found.groups())) if found else JailHints()
