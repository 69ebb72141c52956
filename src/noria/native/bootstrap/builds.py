"""Tell apart the builds of one version of a package. Clients, miners and jails all use this module.

A *build* is a digest of a wheel's own files. Its *kind* is a digest of the name, the version and the tags.
Only builds of one kind are compared, because another platform's wheel has other files anyway.
"""

from __future__ import annotations

import re
import sys
import zlib
from collections.abc import Iterable, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from noria.native.bootstrap.references import HINTS, SECTION

MARK: Final = b"noria/builds\0"
"""Begins the client's builds in a payload."""
TAIL_BYTES: Final = 24 << 10
"""This end of a payload has room for the builds of a header's 1,024 packages, and for the later hints."""
REPACKAGERS: Final = ("conda", "debian", "dpkg", "rpm")
"""These installers keep a wheel's tags, although they patch its files."""
_FILE: Final = re.compile(r"^(?!(?:bin|etc|include|share)/)(\w[^/,\n]*)([^,\n]*),(\w+=[\w-]+)", re.MULTILINE)
"""A hashed file in ``RECORD``. Each installer writes its own scripts, and may put shared data elsewhere."""


class WheelBuild(NamedTuple):
    """An installed wheel's kind and content. The checksums reveal mistakes, and not a dishonest miner."""

    kind: str
    content: str


def build_of(metadata: Path) -> WheelBuild | None:
    """Return the build that a ``dist-info`` folder records, or None if it cannot be compared."""
    tags = re.findall(r"^Tag: *(\S+)", _text(metadata / "WHEEL"), re.MULTILINE)
    if not tags or _text(metadata / "INSTALLER").startswith(REPACKAGERS):
        return None
    rows = [(top, top + rest, digest) for top, rest, digest in _FILE.findall(_text(metadata / "RECORD"))]
    with_code = {top for top, file, _ in rows if file.endswith((".py", ".so")) and "-" not in top}
    files = [f"{file} {digest}" for top, file, digest in rows if top in with_code and file[-4:] != ".pyc"]
    if not files:
        return None
    release = re.sub(r"[-_.]+", "-", metadata.stem).lower()
    return WheelBuild(_digest([release, *tags]), _digest([*files, _text(metadata / "entry_points.txt")]))


def pack_builds(builds: Iterable[WheelBuild]) -> bytes:
    """Return a section of the payload, which only the other hints may follow."""
    listed = " ".join(sorted(map(":".join, builds))).encode()
    data = MARK + listed + b"\0"
    return SECTION.pack(HINTS, len(data)) + data if listed else b""


def builds_in(payload: bytes | memoryview) -> str:
    """Return the list of builds near the end of an untrusted payload."""
    _, mark, rest = bytes(payload[-TAIL_BYTES:]).rpartition(MARK)
    return rest.partition(b"\0")[0].decode(errors="replace") if mark else ""


def wanted_builds(listed: str) -> dict[str, str]:
    """Return the content of each kind in an untrusted list of builds."""
    return dict(re.findall(r"([0-9a-f]{8}):([0-9a-f]{8})", listed))


def other_builds(folder: Path, wanted: Mapping[str, str]) -> dict[str, str]:
    """Return the packages in a folder that have another content than is wanted, each with the wanted one."""
    found = {}
    for metadata in folder.glob("*.dist-info") if wanted else ():
        build = build_of(metadata)
        if build is not None and wanted.get(build.kind, build.content) != build.content:
            found[metadata.name.partition("-")[0]] = wanted[build.kind]
    return found


@lru_cache(maxsize=1)
def others_in_jail(listed: str) -> list[str]:
    """Return the names of the wheels that the miner has installed in another build than the client's."""
    wanted = wanted_builds(listed)
    folders = [Path(folder) for folder in sys.path if folder.startswith("/packages/")]
    return [name for folder in folders for name in other_builds(folder, wanted)]


def _text(file: Path) -> str:
    try:
        return file.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""


def _digest(lines: list[str]) -> str:
    text = "\n".join(sorted(set(lines)))
    return f"{zlib.crc32(text.encode(errors='replace')):08x}"
