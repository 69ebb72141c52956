"""A miner's real enclave supervisor and worker process, on a simulated machine."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from noria.bindings.access import Head
from noria.enclave.hosts import SimulatedHost
from noria.enclave.supervisor import EnclaveSupervisor
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Hash32
from noria.work.folders import compiled_folder
from noria.work.runtimes import installed

BLOCK = Head(1, Hash32(b"\x01" * 32), 1_000, 1)


async def until(check: Callable[[], object], seconds: float = 60) -> None:
    async with asyncio.timeout(seconds):
        while not check():
            await asyncio.sleep(0.01)


@asynccontextmanager
async def simulated_enclave(
    folder: Path,
    miner: PrivateKey,
    genesis_root: Hash32,
    *,
    module: Path | None = None,
    pccs: str | None = None,
    science: Path | None = None,
    waits: bool = True,
    **changes: Any,
) -> AsyncIterator[EnclaveSupervisor]:
    """Run an enclave for `module`, by default Python. `changes` are arguments of the supervisor."""
    cache = folder / "compiled" if module else compiled_folder()
    host = SimulatedHost(
        folder / "enclave", miner.address, 1, module or installed().path, cache, pccs, science
    )
    usual = {"recent_block": lambda: BLOCK, "is_canonical": lambda block: True, "report": print}
    async with EnclaveSupervisor(host, miner, genesis_root, **usual | changes) as enclave:
        if waits:
            await until(lambda: enclave.signer or enclave.problem, 900)
            assert enclave.signer, enclave.problem
        yield enclave


async def crash(enclave: EnclaveSupervisor) -> None:
    """Kill the worker, and wait until its successor is attested."""
    old = enclave.signer
    os.kill(enclave.pid, signal.SIGKILL)
    await until(lambda: enclave.signer not in (None, old))
