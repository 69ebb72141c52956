"""Moves a node's chain aside, so that the node can rejoin a peer's after a split.

One atomic write decides. Before it, the node has its old chain. After it, whoever locks the folder next
finishes the move, and renames the file. The node then syncs from that peer, and deletes the file once it has
finalised a block of the new chain. All functions but `read_rejoining` need the folder's lock.
"""

from __future__ import annotations

import itertools
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from noria.node.storage.data_dir import SPEC_FILE, UnusableDataDirectory
from noria.primitives.disk.files import sync_folder, write_atomically
from noria.primitives.system.storage import sync_descriptor

MOVING_FILE: Final = "rejoin.moving"
SYNCING_FILE: Final = "rejoin.json"
_COPYING_FOLDER: Final = "old-chain.partial"


class Rejoining(msgspec.Struct, frozen=True):
    """The owner's choice of a peer, that peer's final epoch, and the name of the old chain's folder."""

    peer: str
    addresses: tuple[str, ...]
    epoch: int
    aside: str


def free_name(folder: Path) -> str:
    """Return the name for a node's next old chain."""
    names = (f"old-chain-{number}" for number in itertools.count(1))
    return next(name for name in names if not (folder / name).exists())


def decide(folder: Path, choice: Rejoining, copied: Iterable[Path]) -> None:
    """Copy the specification and some subfolders, and then record the choice. Raises `OSError`."""
    partial = folder / _COPYING_FOLDER
    shutil.rmtree(partial, ignore_errors=True)
    try:
        partial.mkdir(mode=0o700)
        _copy(str(folder / SPEC_FILE), str(partial / SPEC_FILE))
        for path in filter(Path.exists, copied):
            shutil.copytree(path, partial / path.name, symlinks=True, copy_function=_copy)
    except OSError:
        shutil.rmtree(partial, ignore_errors=True)  # A full disk would keep the node from starting again.
        raise
    write_atomically(folder / MOVING_FILE, msgspec.json.encode(choice), sync="folder")


def finish_moving(folder: Path, files: Iterable[Path]) -> None:
    """Move the chain's files, if that is decided. Raises `UnusableDataDirectory`."""
    if (choice := _read(folder / MOVING_FILE)) is None:
        return
    aside = folder / choice.aside
    try:
        if (folder / _COPYING_FOLDER).exists():
            (folder / _COPYING_FOLDER).rename(aside)
        # File by file, because the store's folder may be a link to another disk.
        for file in files:
            target = aside / file.relative_to(folder)
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.move(file, target, copy_function=_copy)
            sync_folder(target.parent)
            sync_folder(file.parent)
        (folder / MOVING_FILE).replace(folder / SYNCING_FILE)
        sync_folder(folder)
    except OSError as error:
        raise UnusableDataDirectory(
            f"the old chain cannot be moved to {aside}: {error.strerror or error}; fix it and try again"
        ) from error


def read_rejoining(folder: Path) -> Rejoining | None:
    """Return the choice that a node has yet to carry out. Raises `UnusableDataDirectory`."""
    return _read(folder / MOVING_FILE) or _read(folder / SYNCING_FILE)


def _read(path: Path) -> Rejoining | None:
    try:
        return msgspec.json.decode(path.read_bytes(), type=Rejoining)
    except FileNotFoundError:
        return None
    except (OSError, ValueError, msgspec.DecodeError) as error:
        raise UnusableDataDirectory(
            f"{path} cannot be read ({error}): delete it, and repeat `noria network rejoin`"
        ) from error


def _copy(source: str, target: str) -> None:
    """Copy a regular file durably. An application's folder may also hold sockets."""
    if Path(source).is_file():
        shutil.copy2(source, target)
        with Path(target).open("rb") as file:
            sync_descriptor(file.fileno())
