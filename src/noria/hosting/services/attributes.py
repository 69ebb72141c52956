"""What a manifest cannot say about ``/data``: links, modification times and modes.

A state keeps these *attributes* in ordinary files beside ``app/``, so hosts and backups carry them like any
other content, and no backup contains a link::

    noria/attributes/00 … 63     JSON: {path: [kind, mode, time, content, target]}, as in `PathAttributes`
    noria/attributes/for-DIGEST  empty; the digest is that of the state's other entries

A path's hash chooses its file, so a change sends only a small part of all attributes again.

A stored state may come from a host of release 0.4.0, which ran the server without the attributes and copied
them unread. They would bring back a link that the server has long replaced. The digest reveals this, and they
count no more.
"""

from __future__ import annotations

import json
import posixpath
import stat
import zlib
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Annotated, Final, Literal

import msgspec
from msgspec.structs import astuple

from noria.hosting.version import FILES, Read
from noria.primitives.errors import Error
from noria.primitives.hashes import blake3
from noria.work.files.manifest import FILES_MAX, Entry, Folder
from noria.work.files.paths import NAME_BYTES_MAX, PATH_BYTES_MAX

ATTRIBUTES: Final = "noria/attributes/"
ATTRIBUTES_BYTES_MAX: Final = 16 << 20
NAMES_MAX: Final = 4 * FILES_MAX
"""As many files and folders as a version and a state hold together."""
PARTS: Final = 64
ROOT: Final = ""
"""The path of ``/data`` itself. The others are relative to it, and none ends with ``/``."""
_PROGRAMS: Final = (b"#!", b"\x7fELF")
SET_ID: Final = stat.S_ISUID | stat.S_ISGID
"""A file with these bits would run with the rights of the host's user."""
ROOT_MODE: Final = 0o700
_FOLDER_MODE: Final = 0o755
_TIME_MAX: Final = 10**9 << 63
"""The system counts seconds in 64 bits."""


class InvalidAttributes(Error, ValueError):
    """A state's attributes are malformed, too large, or those of other files."""


class PathAttributes(msgspec.Struct, frozen=True, array_like=True):
    """The kind, mode, modification time and link target of one path in ``/data``.

    Attributes
    ----------
    mode
        None for the mode that the path would get without attributes.
    time
        Of the last modification, in nanoseconds since 1970.
    content
        A digest of a file's chunks, or of the names in a folder. If a version changes these, `time` does not
        apply: browsers and caches would take the new content for the old.
    target
        What a symbolic link points to. For a file with hard links, the first of its paths.
    """

    kind: Literal["file", "folder", "link"]
    mode: Annotated[int, msgspec.Meta(ge=0, le=0o7777)] | None
    time: int
    content: str = ""
    target: str = ""


def name_bytes(name: str) -> bytes:
    """Return a path or a target as the system has it. Surrogates stand for bytes that are not UTF-8."""
    return name.encode(errors="surrogateescape")


def digest_of(parts: Iterable[bytes]) -> str:
    """Return a short digest. It only notices changes, and need not resist a search for collisions."""
    return blake3(b"\0".join(parts))[:8].hex()


def listings(paths: Iterable[str]) -> dict[str, str]:
    """Return a digest of the names in each folder that has any."""
    names = defaultdict[str, list[bytes]](list)
    for path in paths:
        if path != ROOT:
            folder, _, name = path.rpartition("/")
            names[folder].append(name_bytes(name))
    return {folder: digest_of(sorted(each)) for folder, each in names.items()}


def file_mode(start: bytes) -> int:
    """Return the mode of a file without attributes, which begins with `start`."""
    return 0o755 if start.startswith(_PROGRAMS) else 0o644


def folder_mode(path: str, mode: int | None) -> int:
    """Return a folder's mode. The host must be able to read it, and the server to write in ``/data``."""
    if path == ROOT:
        return ROOT_MODE | (mode or 0)
    return _FOLDER_MODE if mode is None else mode | 0o500


def plain_entries(state: Folder) -> list[Entry]:
    """Return a state's entries without the files of its attributes."""
    return [entry for entry in state.entries if not entry.path.startswith(ATTRIBUTES)]


def attribute_files(attributes: Mapping[str, PathAttributes], entries: list[Entry]) -> dict[str, bytes]:
    """Return the files that add `attributes` to a state's `entries`, or raise `InvalidAttributes`."""
    # A state that is nearly full has room for fewer files.
    count = max(1, min(PARTS, FILES_MAX - len(entries) - 1))
    parts = defaultdict[int, dict[str, object]](dict)
    for path, each in attributes.items():
        parts[zlib.crc32(name_bytes(path)) % count][path] = astuple(each)
    files = {f"{ATTRIBUTES}{n:02}": json.dumps(part, sort_keys=True).encode() for n, part in parts.items()}
    _check_size(sum(map(len, files.values())))
    return files | {_seal(entries): b""}


def read_attributes(state: Folder, read: Read) -> dict[str, PathAttributes]:
    """Return the attributes of an untrusted state by their paths, or raise `InvalidAttributes`.

    Each path lies in a folder of the result, and so neither outside ``/data`` nor behind a link.
    """
    files = [entry for entry in state.entries if entry.path.startswith(ATTRIBUTES)]
    if files and _seal(plain_entries(state)) not in {entry.path for entry in files}:
        raise InvalidAttributes("a host of release 0.4.0 has changed the data since they were copied")
    _check_size(sum(entry.size for entry in files))
    attributes: dict[str, PathAttributes] = {}
    try:
        for entry in files:
            if entry.size:
                part = json.loads(b"".join(map(read, entry.chunks)))
                attributes |= msgspec.convert(part, dict[str, PathAttributes])
        if len(attributes) > NAMES_MAX + 1:
            raise ValueError("they have too many paths")
        for path in attributes:
            _check(path, attributes)
    except (ValueError, RecursionError) as error:
        raise InvalidAttributes(f"they are malformed ({error!a:.200})") from error
    return attributes


def has_changed(before: Folder, after: Folder, read: Read) -> bool:
    """Return whether a server has changed ``/data`` between its layout from `before` and the copy `after`.

    Two kinds of times do not count. A path without a time in `before` got that of the layout, and a folder's
    time also changes with a temporary file.
    """
    if plain_entries(before) != plain_entries(after):
        return True
    old = usable_attributes(before, read)
    new = usable_attributes(after, read)
    if links_of(old) != links_of(new):
        return True
    for path, now in new.items():
        earlier = old.get(path)
        if earlier is None or earlier.kind != now.kind:
            earlier = PathAttributes(now.kind, None, now.time)
        is_touched = now.kind == "file" and earlier.content == now.content and earlier.time != now.time
        if is_touched or (earlier.mode, earlier.target) != (now.mode, now.target):
            return True
    return False


def usable_attributes(state: Folder, read: Read) -> dict[str, PathAttributes]:
    """Return a state's attributes, or none if they are invalid."""
    try:
        return read_attributes(state, read)
    except InvalidAttributes:
        return {}


def links_of(attributes: Mapping[str, PathAttributes]) -> dict[str, str]:
    """Return the targets of the symbolic links by their paths."""
    return {path: each.target for path, each in attributes.items() if each.kind == "link"}


def _check(path: str, attributes: Mapping[str, PathAttributes]) -> None:
    own = attributes[path]
    if not -_TIME_MAX <= own.time < _TIME_MAX:
        raise ValueError("a time is out of range")
    if path == ROOT:
        if own.kind != "folder":
            raise ValueError("/data is not a folder")
        return
    whole = name_bytes(FILES + path)
    name = whole.rpartition(b"/")[2]
    is_too_long = len(whole) > PATH_BYTES_MAX or len(name) > NAME_BYTES_MAX
    # Surrogates could spell the bytes of another path, and give it a second kind.
    is_alias = whole.decode(errors="surrogateescape") != FILES + path
    if is_too_long or is_alias or name in (b"", b".", b"..") or b"\0" in name or b"//" in whole:
        raise ValueError("a path is invalid")
    parent = attributes.get(posixpath.dirname(path))
    if parent is None or parent.kind != "folder":
        raise ValueError("a path lies in no folder")
    target = name_bytes(own.target)
    if own.kind == "link" and (not 0 < len(target) < PATH_BYTES_MAX or b"\0" in target):
        raise ValueError("a link's target is invalid")


def _check_size(size: int) -> None:
    if size > ATTRIBUTES_BYTES_MAX:
        raise InvalidAttributes(f"they take more than {ATTRIBUTES_BYTES_MAX >> 20} MiB")


def _seal(entries: Iterable[Entry]) -> str:
    """Return the name of the empty file that binds the attributes to the state's other entries."""
    rows = sorted(entry.path.encode() + b"\0" + b"".join(entry.chunks) for entry in entries)
    return f"{ATTRIBUTES}for-{digest_of(rows)}"
