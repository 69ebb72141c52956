"""Notices that a signing record was put back from a backup, which may lack votes.

No content can show that, because a backup repeats all of it. But no program can choose a file's *change
time*. An empty file beside the record is therefore never touched, and a second one notes its change time.

A rollback of a whole disk also restores the change times, and FAT stores none, so both pass unnoticed. A move
to another disk, ``chown``, ``chmod`` and a new hard link look like a copy over the old files. They make the
miner more cautious for one vote.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.chain.validator.slashing_protection import SlashingProtection
from noria.primitives.disk.files import write_atomically

WRITE_SECONDS: Final = 60
"""The longest time from a record's last byte to its renaming, which sets its change time."""


def notice_copy(protection: SlashingProtection) -> None:
    """Let a copied record count as new, and seal the folder. Raises `SlashingProtectionError`."""
    journal = protection.path
    is_copy = protection.exists and _is_copy(journal)
    if is_copy:
        # This comes first, because the new seal hides the copy.
        protection.doubt_last_vote()
    # A missing record starts as a new one. A stale seal would make it new again at the next start.
    if is_copy or not protection.exists or not _note_file(journal).exists():
        # A full disk must not stop the node. The next start tries again.
        with suppress(OSError):
            write_atomically(_seal_file(journal), b"", sync="folder")
            write_atomically(_note_file(journal), _change_time(journal), sync="folder")


def _is_copy(journal: Path) -> bool:
    try:
        written = journal.stat()
        # A tool such as rsync skips the unchanged seal, but it sets the record's modification time back.
        if written.st_ctime > written.st_mtime + WRITE_SECONDS:
            return True
        # Earlier releases have made no seal.
        return _note_file(journal).exists() and _note_file(journal).read_bytes() != _change_time(journal)
    except OSError:
        return True


def _change_time(journal: Path) -> bytes:
    return str(_seal_file(journal).stat().st_ctime_ns).encode()


def _seal_file(journal: Path) -> Path:
    return journal.with_name(f"{journal.name}.seal")


def _note_file(journal: Path) -> Path:
    return journal.with_name(f"{journal.name}.sealed")
