"""Measure the disk that a miner's native calls use, keep it within its quota, and free it for the owner.

The stores count their own bytes, and the miner records the sums in a file. So a status reads one small file,
however many there are, and also works while the miner is stopped.

Whoever has the folder's lock prunes it: a running miner when it finds a request there, and otherwise the
owner's command. Only packages and sent files go, which a later call gets again. Results and the files of
scripts always stay. Each removal begins with a rename or a transaction, so a kill leaves nothing half there.
"""

from __future__ import annotations

import asyncio
import os
import sqlite3
import sys
import time
from collections.abc import Callable
from contextlib import AsyncExitStack, closing, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import asdict, replace

from noria.primitives.disk.file_lock import try_lock, wait_for_lock
from noria.primitives.disk.files import write_atomically
from noria.primitives.errors import OperationError
from noria.work.blobs.errors import BlobStoreError

if TYPE_CHECKING:
    from noria.jail.packages.cache import WheelCache
    from noria.node.storage.node_folder import NodeFolder

RECORD: Final = "usage.json"
REQUEST: Final = "prune"
LOCK: Final = "lock"
LOOK_SECONDS: Final = 2.0
"""A running miner looks this often, which costs one query and no walk through files."""
PRUNE_SECONDS: Final = 600.0
"""Enough to remove some millions of files from a slow disk."""


class NativeUsage(msgspec.Struct, frozen=True):
    """The bytes of native calls on a miner's disk. A file with several hard links counts once.

    Attributes
    ----------
    package_bytes
        Wheels, and conda's archives and environments.
    working_bytes
        The folders of the running calls.
    has_waiting
        Whether calls wait that have not claimed their packages or files, so that these cannot be pruned.
    """

    limit_bytes: int = 0
    package_bytes: int = 0
    file_bytes: int = 0
    result_bytes: int = 0
    script_bytes: int = 0
    working_bytes: int = 0
    has_waiting: bool = False

    @property
    def total_bytes(self) -> int:
        """The sum of all kinds."""
        return (
            self.package_bytes + self.file_bytes + self.result_bytes + self.script_bytes + self.working_bytes
        )


def read_usage(node: NodeFolder) -> NativeUsage | None:
    """Return what the miner has last recorded; None if it has never run native calls."""
    with suppress(OSError, msgspec.DecodeError):
        return msgspec.json.decode((node.native / RECORD).read_bytes(), type=NativeUsage)
    return None


def usage_json(node: NodeFolder) -> dict[str, int] | None:
    """Return `read_usage` with its total, for a status."""
    usage = read_usage(node)
    return None if usage is None else {"total_bytes": usage.total_bytes, **asdict(usage)}


def record_usage(node: NodeFolder, usage: NativeUsage) -> None:
    """Write the record if it has changed. A full disk leaves the old one."""
    if usage != read_usage(node):
        with suppress(OSError):
            write_atomically(node.native / RECORD, msgspec.json.encode(usage), sync="nothing")


def claim_storage(node: NodeFolder, stack: AsyncExitStack) -> None:
    """Wait for an owner's command, and lock the folder until `stack` closes, or raise `OSError`."""
    node.native.mkdir(parents=True, exist_ok=True)
    if not wait_for_lock(stack.enter_context((node.native / LOCK).open("a")), PRUNE_SECONDS):
        raise TimeoutError(f"another process prunes {node.native}: start the miner again after that")
    # The working folders go with the miner.
    stack.callback(lambda: record_usage(node, replace(read_usage(node) or NativeUsage(), working_bytes=0)))


@dataclass(frozen=True, slots=True)
class StorageKeeper:
    """Tidies the stores of a miner whose lock this process has.

    `trim_files` evicts the unused sent files above so many bytes, or else above their quota, and returns the
    bytes that remain. `measure` returns all that these two stores do not know.
    """

    node: NodeFolder
    packages: WheelCache
    trim_files: Callable[[int | None], int]
    measure: Callable[[], NativeUsage]

    async def run(self) -> None:
        """Keep tidying. What is above a lowered quota goes as soon as no call uses it."""
        while True:
            with suppress(OSError, BlobStoreError):
                await asyncio.to_thread(self.tidy, self.measure())
            await asyncio.sleep(LOOK_SECONDS)

    def tidy(self, usage: NativeUsage) -> None:
        """Apply the quotas or the owner's request, and record the rest of the `usage`. This blocks."""
        request = self.node.native / REQUEST
        is_asked = request.exists()
        bytes_max = 0 if is_asked and not usage.has_waiting else None
        sizes = {"package_bytes": self.packages.trim(bytes_max), "file_bytes": self.trim_files(bytes_max)}
        record_usage(self.node, replace(usage, **sizes))
        if is_asked:
            request.unlink(missing_ok=True)


def prune(node: NodeFolder) -> int:
    """Remove the packages and sent files that no call uses, and return the freed bytes.

    Raises
    ------
    OperationError
        If the folder cannot be changed, or its running miner does not finish in time.
    """
    request = node.native / REQUEST
    deadline = time.monotonic() + PRUNE_SECONDS
    before = read_usage(node) or NativeUsage()
    try:
        if node.native.stat().st_uid != os.geteuid():
            raise PermissionError("the miner could not use the files that another user would make")
        with (node.native / LOCK).open("a") as lock:
            request.touch()
            while request.exists():
                if try_lock(lock):
                    before = _prune_stopped(node, before)
                elif time.monotonic() > deadline:
                    raise OperationError(
                        "the miner has not finished pruning, and goes on: see its status later"
                    )
                else:
                    time.sleep(LOOK_SECONDS / 10)
    except (OSError, BlobStoreError, sqlite3.Error) as error:
        raise OperationError(f"{node.native} cannot be pruned ({error}): repeat this as its owner") from error
    return max(0, before.total_bytes - (read_usage(node) or before).total_bytes)


def _prune_stopped(node: NodeFolder, recorded: NativeUsage) -> NativeUsage:
    """Prune in place of the miner. Return the earlier usage, which a killed one may not have recorded."""
    from noria.jail.driver.terms import HOST_FOLDER
    from noria.jail.packages.cache import WheelCache, folder_bytes
    from noria.jail.process import remove_folder
    from noria.work.blobs.store import BlobStore

    folder = node.native
    remove_folder(folder / "machine" / "jails")
    # The stored orders of detached jobs claim their files and packages again only when the miner starts.
    with closing(sqlite3.connect(node.job_journal)) as journal:
        has_table = any(journal.execute("SELECT 1 FROM sqlite_master WHERE name = 'stored_order'"))
        has_waiting = has_table and any(journal.execute("SELECT 1 FROM stored_order"))
    usage = NativeUsage(
        limit_bytes=recorded.limit_bytes,
        result_bytes=folder_bytes(folder / "kept"),
        script_bytes=folder_bytes(folder / HOST_FOLDER),
        has_waiting=has_waiting,
    )
    with BlobStore(folder / "blobs", quota_bytes=sys.maxsize) as files:
        packages = WheelCache(folder / "packages", sys.maxsize, None)
        before = replace(usage, package_bytes=packages.trim(), file_bytes=files.trim())
        StorageKeeper(node, packages, files.trim, lambda: usage).tidy(usage)
    return replace(before, working_bytes=recorded.working_bytes)
