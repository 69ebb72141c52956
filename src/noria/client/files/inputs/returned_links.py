"""Tell the links that a call may have returned from the user's own.

A miner could lead a later write through one of its links, or so get the hidden files of a sent folder. In a
project, every relative link that stays there is suspect, because the project may have been moved or copied.
Any other is the user's, unless the state folder has a record that an output with links has arrived there.
"""

from __future__ import annotations

import hashlib
import os
from pathlib import Path
from typing import Final

from noria.client.files.spellings import folded

HOPS_MAX: Final = 40
"""Linux follows no longer chain of links."""


def record_of(output: Path) -> Path:
    """Return the empty file that exists while the output at a real path has links."""
    from platformdirs import user_state_path

    name = hashlib.sha256(os.fsencode(folded(str(output)))).hexdigest()
    return user_state_path("noria", appauthor=False) / "links" / name


def returned_link_to(path: Path, base: Path) -> Path | None:
    """Return the first suspect link on the way to an absolute path. The user's own may lead to one."""
    parts = list(path.parts)
    here = Path()
    hops = 0
    while parts and hops <= HOPS_MAX:
        part = parts.pop(0)
        here = here.parent if part == ".." else here / part
        if not os.path.islink(here):  # noqa: PTH114 - it never raises
            continue
        if _may_be_returned(here, base):
            return here
        hops += 1
        parts[:0] = here.readlink().parts
        here = here.parent
    return None


def _may_be_returned(link: Path, base: Path) -> bool:
    target = link.readlink()
    ends = link, Path(os.path.normpath(link.parent / target))
    if not target.is_absolute() and all(end.is_relative_to(base) for end in ends):
        return True
    return any(os.path.lexists(record_of(step)) for step in (link, *link.parents))
