"""Whole files: atomic writes, which show a reader the old content or all of the new one, and checksums."""

import hashlib
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final, Literal, TypeAlias

from noria.primitives.system.storage import sync_descriptor

PRIVATE: Final = 0o600
"""The mode of a file that only its owner can read."""

Sync: TypeAlias = Literal["nothing", "file", "folder"]
"""After a power loss, a synced ``file`` is whole but may be the old one. ``folder`` keeps the new one."""


def write_atomically(path: Path, data: bytes, *, sync: Sync, mode: int = 0o666, shared: bool = False) -> None:
    """Create or replace a file, or raise `OSError`. See `atomic_file`."""
    with atomic_file(path, sync=sync, mode=mode, shared=shared) as file:
        file.write(data)


@contextmanager
def atomic_file(
    path: Path, *, sync: Sync, mode: int = 0o666, shared: bool = False, overwrite: bool = True
) -> Iterator[BinaryIO]:
    """Yield a temporary file that becomes `path` at the end. An exception deletes it.

    The file has `mode`, less the umask, from its creation on. If the path is `shared` by writers that hold
    no lock, each gets a hidden file of its own. A sole writer uses ``<path>.partial``, and so removes what a
    killed writer has left. Without `overwrite`, an existing path raises `FileExistsError`.
    """
    # A process id would repeat after a cancelled start, or in a restarted container.
    name = f".{path.name[:50]}.{os.urandom(8).hex()}" if shared else path.name
    partial = path.with_name(f"{name}.partial")
    partial.unlink(missing_ok=True)
    try:
        with os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
            yield file
            file.flush()
            if sync != "nothing":
                sync_descriptor(file.fileno())
        if overwrite:
            partial.replace(path)
        else:
            path.hardlink_to(partial)
            partial.unlink()
    except BaseException:
        with suppress(OSError):
            partial.unlink()
        raise
    if sync == "folder":
        sync_folder(path.parent)


def write_all(descriptor: int, data: bytes) -> None:
    """Write all of `data`, of which one system call may take only a part."""
    rest = memoryview(data)
    while rest:
        rest = rest[os.write(descriptor, rest) :]


def delete_file(path: Path) -> bool:
    """Delete a file, and return whether it existed."""
    try:
        path.unlink()
    except FileNotFoundError:
        return False
    return True


def sync_folder(folder: Path) -> None:
    """Flush a folder, so that files created in it or renamed into it survive a power loss."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        sync_descriptor(descriptor)
    finally:
        os.close(descriptor)


def sha256_of(path: Path) -> str:
    """Return a file's SHA-256 in hexadecimal."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def hide_from_git(folder: Path) -> None:
    """Keep ``git add`` from taking a folder with secrets. An existing ``.gitignore`` stays as it is."""
    with suppress(OSError), (folder / ".gitignore").open("x") as file:
        file.write("# Noria keeps secrets in this folder.\n*\n")
