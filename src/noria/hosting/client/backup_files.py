"""The files of backups. A nightly backup to one name must not fill the disk."""

from __future__ import annotations

import os
import secrets
import time
from contextlib import suppress
from pathlib import Path

from noria.hosting.client.backups import Backup, InvalidBackup
from noria.hosting.client.first_version import Say
from noria.primitives.disk.files import sync_folder
from noria.primitives.disk.storage_faults import writing
from noria.primitives.keys import PrivateKey


def new_backup_path(name: str, state: bytes) -> Path:
    """Return the file in the current folder in which a command saves an application's state of this id."""
    date = time.strftime("%Y%m%d-%H%M%S", time.gmtime())
    return Path(f"{name}-{date}-{state.hex()[:8]}.tar")


def is_saved_here(name: str, state: bytes) -> bool:
    """Return whether an earlier command has written a `new_backup_path` for this state."""
    return any(Path().glob(f"{name}-*-{state.hex()[:8]}.tar"))


def save_backup(backup: Backup, file: Path, key: PrivateKey, report: Say) -> None:
    """Write `file`. What was there replaces ``STEM.previous.tar``, unless it holds the same.

    Both earlier files stay untouched until the new one is whole.
    """
    with writing(file):
        if file.is_symlink() and file.is_file():
            file = file.resolve()  # Replacing the link would leave its target out of date.
        if not os.path.lexists(file):
            backup.save(file, key)
            return
        new = file.with_name(f".{secrets.token_hex(8)}.partial")
        try:
            backup.save(new, key)
            if not _holds_the_same(file, new, backup, key):
                kept = file.replace(file.with_stem(f"{file.stem}.previous"))
                report(f"the earlier {file.name} is now {kept}, until the next backup replaces it")
            new.replace(file)
        finally:
            new.unlink(missing_ok=True)
        sync_folder(file.parent)


def _holds_the_same(file: Path, new: Path, backup: Backup, key: PrivateKey) -> bool:
    with suppress(OSError, InvalidBackup):
        # The sizes spare most readings.
        if file.stat().st_size == new.stat().st_size:
            earlier = Backup.load(file, key.address)
            return (earlier.version, earlier.state) == (backup.version, backup.state)
    return False
