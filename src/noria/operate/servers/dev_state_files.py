"""The dumps that a development chain loads at its start and writes on exit."""

from __future__ import annotations

import asyncio
import gzip
import os
from pathlib import Path

from noria.execution.dev.chain import DevChain
from noria.execution.dev.dumps import DUMP_BYTES_MAX, InvalidDump, dump_state, has_transactions, load_state
from noria.primitives.disk.files import write_atomically
from noria.primitives.errors import BadArgument, OperationError


def state_files(state: Path | None, load: Path | None, dump: Path | None) -> tuple[Path | None, Path | None]:
    """Return the file to load and the file to write. `state` stands for both, and need not exist yet.

    Raises
    ------
    BadArgument
        If the dump cannot be written.
    """
    dump = _state_file(state or dump)
    load = _state_file(state or load)
    if dump is not None and not os.access(dump.parent, os.W_OK):
        raise BadArgument(f"the state cannot be written to {dump}: create its folder, or choose another")
    if state is not None and load is not None and not load.exists():
        load = None
    return load, dump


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


def _state_file(path: Path | None) -> Path | None:
    """Return the file of a dump. As on anvil, a folder stands for its ``state.json``."""
    return path and (path / "state.json" if path.is_dir() else path).resolve()
