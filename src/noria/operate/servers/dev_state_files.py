"""``--load-state``, ``--dump-state`` and ``--state`` of ``noria dev``."""

from __future__ import annotations

import asyncio
import gzip
from pathlib import Path

from noria.execution.dev.chain import DevChain
from noria.execution.dev.dumps import DUMP_BYTES_MAX, InvalidDump, dump_state, has_transactions, load_state
from noria.primitives.disk.files import write_atomically
from noria.primitives.errors import OperationError


async def load_file(chain: DevChain, path: Path, *, is_replaced: bool) -> None:
    """Load a dump. If it `is_replaced` on exit, it must have nothing that the new dump would lack."""
    with path.open("rb") as file:
        data = file.read(DUMP_BYTES_MAX + 1)
    try:
        if len(data) > DUMP_BYTES_MAX:
            raise InvalidDump(f"it has more than {DUMP_BYTES_MAX} bytes")
        await load_state(chain, data)
    except InvalidDump as error:
        raise OperationError(f"{path}: {error}") from None
    if is_replaced and has_transactions(data):
        raise OperationError(
            f"{path} has transactions, which the dump on exit would lose: "
            "use --load-state, and --dump-state with another file"
        )


async def dump_file(chain: DevChain, path: Path) -> None:
    """Replace a file with the chain's dump, as plain JSON."""
    data = await asyncio.to_thread(gzip.decompress, await dump_state(chain))
    await asyncio.to_thread(write_atomically, path, data, sync="file", shared=True)
