"""Remembers the false batches that this machine has found, so that skipping history never passes one."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from noria.bindings.access import ParentAccess
from noria.childchain.client.history.folders import has_false_root, snapshot_folder, whole_folder
from noria.childchain.client.names import KnownChild
from noria.childchain.hub.views import read_batch_hash
from noria.childchain.replica.checks import Fault
from noria.childchain.replica.store import store_errors
from noria.primitives.disk.files import write_atomically

FILE: Final = "false-batch"
"""Holds the batch's number, and then its hash."""
NUMBER_BYTES: Final = 8


def remember_fault(folder: Path, fault: Fault) -> None:
    """Note that the replica in a folder reaches a false batch."""
    file = folder / FILE
    record = fault.batch.n.to_bytes(NUMBER_BYTES) + fault.batch.hash
    with store_errors(file):
        if not file.exists() or file.read_bytes() != record:
            write_atomically(file, record, sync="file", shared=True)


async def folder_with_fault(access: ParentAccess, child: KnownChild) -> Path | None:
    """Return the folder whose replica has found a false batch that the hub has not removed."""
    for folder in (whole_folder(child), snapshot_folder(child)):
        # A folder of release 0.6.0 has no note, but its database records false roots.
        if await _is_noted(access, child, folder / FILE) or has_false_root(folder):
            return folder
    return None


async def _is_noted(access: ParentAccess, child: KnownChild, file: Path) -> bool:
    with store_errors(file):
        if not file.exists():
            return False
        record = file.read_bytes()
    n = int.from_bytes(record[:NUMBER_BYTES])
    return await read_batch_hash(access, child.number, n) == record[NUMBER_BYTES:]
