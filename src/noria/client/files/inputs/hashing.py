"""Hash the user's files in chunks, once for each version of a file, and note those that hold secrets."""

from __future__ import annotations

import os
import stat
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from noria.client.files.errors import FileChanged, refusal
from noria.client.files.inputs.selection import FileSearch
from noria.primitives.system.descriptors import borrowed_descriptor
from noria.work.files.manifest import CHUNK_BYTES, Folder
from noria.work.units.ids import BlobId, blob_id

KNOWN_MAX: Final = 1 << 16
"""Number of files whose chunk ids this process remembers."""
TICK_NS: Final = 20_000_000
COARSE_TICK_NS: Final = 2_000_000_000
"""Two writes within a tick may leave the same times. Some file systems store only whole or even seconds."""


class Version(NamedTuple):
    """The status of a file, which stands for its content in the cache of hashes.

    It includes the change time, which unlike the modification time cannot be set back.
    """

    device: int
    inode: int
    size: int
    modified_ns: int
    changed_ns: int

    @classmethod
    def of(cls, status: os.stat_result) -> Version:
        """Return the version of a file with this status."""
        return cls(status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)


_KNOWN: Final[dict[Version, tuple[BlobId, ...]]] = {}
_SECRETS: Final[dict[Version, str]] = {}
"""Such files are few, so none is forgotten."""
_NAMING: Final[dict[bytes, set[BlobId]]] = {}
"""By the name of a current folder: the first chunks of files in which that name occurs."""
_LOCK: Final = threading.Lock()


def known_chunks(version: Version) -> tuple[BlobId, ...] | None:
    """Return a file's chunk ids if this process has hashed that version."""
    return _KNOWN.get(version)


def known_secret(version: Version) -> str | None:
    """Return the kind of key or token in a version that this process has hashed."""
    return _SECRETS.get(version)


def names_folder(files: Folder, current: Path) -> bool:
    """Return whether the first chunk of a file holds the name of the folder in which it was hashed."""
    with _LOCK:
        naming = _NAMING.get(bytes(current))
        return naming is not None and not files.chunks.keys().isdisjoint(naming)


def forget_chunk(chunk: BlobId) -> None:
    """Forget the files that lack this chunk after all. A write through `mmap` may leave the times alone."""
    with _LOCK:
        for version in [version for version, chunks in _KNOWN.items() if chunk in chunks]:
            del _KNOWN[version]


def seconds_to_settle(version: Version) -> float:
    """Return for how long another write could still leave a file's times as they are."""
    tick = TICK_NS if version.changed_ns % 10**9 else COARSE_TICK_NS
    age = time.time_ns() - version.changed_ns
    return (tick + 1 - age) / 1e9 if abs(age) <= tick else 0.0


def hash_file(
    path: str, version: Version, on_read: Callable[[int], None], secrets: Mapping[bytes, str]
) -> tuple[BlobId, ...]:
    """Return the chunk ids of the file at a resolved path. `on_read` gets the size of each chunk.

    See `secret_in` for `secrets`.

    Raises
    ------
    CannotTravel
        If the file is unreadable.
    FileChanged
        If it is not this version.
    """
    if version.size > CHUNK_BYTES and abs(time.time_ns() - version.changed_ns) <= TICK_NS:
        # Wait until the hashes can be cached. That is quicker than hashing a large file twice.
        time.sleep(TICK_NS / 1e9)
    # A file that changed within the last tick may change again and keep its times, so its hashes are not
    # cached.
    is_settled = not seconds_to_settle(version)
    try:
        # A file object would cost more system calls than reading a small file does.
        with borrowed_descriptor(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK) as descriptor:
            chunks = _hash_chunks(descriptor, path, version, on_read, secrets)
    except FileNotFoundError as error:
        raise FileChanged(Path(path)) from error
    except OSError as error:
        raise refusal(path, f"it cannot be read ({error.strerror})", "check its permissions") from error
    with _LOCK:
        if len(_KNOWN) >= KNOWN_MAX:
            _KNOWN.clear()
        if is_settled:
            _KNOWN[version] = chunks
    return chunks


def _hash_chunks(
    descriptor: int, path: str, version: Version, on_read: Callable[[int], None], secrets: Mapping[bytes, str]
) -> tuple[BlobId, ...]:
    status = os.fstat(descriptor)
    if Version.of(status) != version or not stat.S_ISREG(status.st_mode):
        raise FileChanged(Path(path))
    chunks = []
    done = 0
    search = FileSearch(path, secrets)
    for offset in range(0, version.size, CHUNK_BYTES):
        data = os.read(descriptor, min(CHUNK_BYTES, version.size - offset))
        chunks.append(blob_id(data))
        if secret := search.add(data):
            _SECRETS[version] = secret
        if not offset:
            _note_current_folder(chunks[0], data)
        done += len(data)
        on_read(len(data))
    if Version.of(os.fstat(descriptor)) != version:
        raise FileChanged(Path(path))
    if done != version.size or os.read(descriptor, 1):
        raise refusal(path, "the system makes its content anew for each reader", "pass its content")
    return tuple(chunks)


def _note_current_folder(chunk: BlobId, data: bytes) -> None:
    # The current folder may have been deleted.
    with suppress(OSError):
        if (name := os.getcwdb()) in data:  # noqa: PTH109 - a `Path` would slow each small file
            with _LOCK:
                naming = _NAMING.setdefault(name, set())
                if len(naming) >= KNOWN_MAX:
                    # The files that are still in use are hashed again, and so noted again.
                    naming.clear()
                    _KNOWN.clear()
                naming.add(chunk)
