"""Keeps the waiting transactions across an orderly restart, because their senders already have a hash."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec
import structlog

from noria.execution.chain import ExecutionChain
from noria.execution.mempool.pool import Mempool
from noria.primitives.disk.files import write_atomically

FILE_NAME: Final = "mempool"

_log = structlog.get_logger(__name__)


def save_mempool(pool: Mempool, folder: Path) -> None:
    """Write the pool's transactions. A full disk only warns, because the last commit must still follow."""
    raws = [each.raw for sender in pool.senders() for each in pool.by_sender(sender)]
    if not raws:
        return
    try:
        write_atomically(folder / FILE_NAME, msgspec.msgpack.encode(raws), sync="folder")
    except OSError as error:
        _log.warning("mempool_not_saved", transactions=len(raws), reason=str(error))


async def restore_mempool(chain: ExecutionChain, folder: Path) -> None:
    """Admit the saved transactions that are still valid."""
    try:
        raws = msgspec.msgpack.decode((folder / FILE_NAME).read_bytes(), type=list[bytes])
    except FileNotFoundError:
        return
    except (OSError, msgspec.DecodeError) as error:
        _log.warning("mempool_not_restored", reason=str(error))
        return
    await chain.submit(raws)
    _log.info("mempool_restored", saved=len(raws), valid=len(chain.mempool))


def discard_saved_mempool(folder: Path) -> None:
    """Delete the file, so that a crash cannot bring back a transaction that its sender has replaced."""
    (folder / FILE_NAME).unlink(missing_ok=True)
