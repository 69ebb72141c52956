"""Saves a backup under a name that may be taken. A nightly backup to one name must work, and lose nothing."""

from __future__ import annotations

import os
import secrets
import time
from contextlib import suppress
from itertools import count
from pathlib import Path

from noria.hosting.client.backups import Backup, InvalidBackup
from noria.hosting.client.first_version import Say
from noria.primitives.disk.files import sync_folder
from noria.primitives.disk.storage_faults import writing
from noria.primitives.keys import PrivateKey


def save_backup(backup: Backup, file: Path, key: PrivateKey, report: Say, *, replace: bool) -> None:
    """Write `file`. What was there gets a name with its date, unless it holds the same or `replace` is set.

    The earlier file stays untouched until the new one is whole.
    """
    with writing(file):
        if replace or not os.path.lexists(file):
            backup.save(file, key)
            return
        new = file.with_name(f".{secrets.token_hex(8)}.partial")
        try:
            backup.save(new, key)
            if not _holds_the_same(file, new, backup, key):
                kept = file.rename(_dated_name(file))
                report(f"the earlier {file.name} is now {kept}; with --replace, it would be gone")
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


def _dated_name(file: Path) -> Path:
    """Return a free name beside a file, with the time of its last change in UTC."""
    date = time.strftime("%Y%m%d-%H%M%S", time.gmtime(file.lstat().st_mtime))
    endings = (f"-{number}" if number > 1 else "" for number in count(1))
    names = (file.with_stem(f"{file.stem}.{date}{ending}") for ending in endings)
    return next(name for name in names if not os.path.lexists(name))
