"""Keeps the waiting transactions across a restart or a crash, because their senders already have a hash."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Final

import msgspec
import structlog

from noria.execution.chain import ExecutionChain
from noria.primitives.disk.files import write_atomically

FILE_NAME: Final = "mempool"
SAVE_SECONDS: Final = 1.0
SAVED_BYTES_PER_SECOND: Final = 1 << 20
"""A larger pool is saved less often, because a stranger can fill and change it at no cost."""

_log = structlog.get_logger(__name__)


async def keep_mempool_saved(chain: ExecutionChain, folder: Path) -> None:
    """Save the pool whenever a periodic look finds it changed, until cancelled."""
    saved: set[bytes] | None = None
    while True:
        hashes = {each.hash for each in chain.mempool}
        seconds = max(SAVE_SECONDS, chain.mempool.size_bytes / SAVED_BYTES_PER_SECOND)
        if hashes != saved:
            saved = hashes if await save_mempool(chain, folder) else None
        await asyncio.sleep(seconds)


async def save_mempool(chain: ExecutionChain, folder: Path) -> bool:
    """Write the pool, and return whether that worked. A full disk only warns, because commits must go on."""
    pool = chain.mempool
    raws = [each.raw for sender in pool.senders() for each in pool.by_sender(sender)]
    # In the writer thread, a write that outlives its cancelled caller cannot overtake the next one.
    return await chain.writing(lambda _: _write(folder / FILE_NAME, raws))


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


def _write(path: Path, raws: list[bytes]) -> bool:
    try:
        if raws:
            write_atomically(path, msgspec.msgpack.encode(raws), sync="folder")
        else:
            path.unlink(missing_ok=True)
    except OSError as error:
        _log.warning("mempool_not_saved", transactions=len(raws), reason=str(error))
        return False
    return True
