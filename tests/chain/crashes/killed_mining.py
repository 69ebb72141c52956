"""What `test_durability.py` shares with other tests."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from noria._core import Engine
from noria.execution.spec.chain_spec import ChainSpec
from noria.node.storage.data_dir import SPEC_FILE, store_path

REPOSITORY = Path(__file__).resolve().parents[3]
Mined = list[tuple[int, bytes, bytes]]


@asynccontextmanager
async def mining(data_dir: Path, blocks: int, *limits: int) -> AsyncIterator[asyncio.subprocess.Process]:
    """Run `tests.chain.crashes.mining_process`; it is killed at the end, if it has not ended."""
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "tests.chain.crashes.mining_process", str(data_dir), str(blocks),
        *map(str, limits), cwd=REPOSITORY, stdout=asyncio.subprocess.PIPE,
    )  # fmt: skip
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


async def read_line(process: asyncio.subprocess.Process) -> list[str]:
    assert process.stdout is not None
    line = await asyncio.wait_for(process.stdout.readline(), 60)
    return line.decode().split(maxsplit=3)


def acknowledged(words: list[str]) -> tuple[int, bytes, bytes]:
    assert words[0] == "mined", words
    return int(words[1]), bytes.fromhex(words[2]), bytes.fromhex(words[3])


def check_chain(data_dir: Path, mined: Mined) -> int:
    """Check that a closed store has every acknowledged block intact, and return the head's number."""
    engine = Engine(str(store_path(data_dir)), ChainSpec.load(data_dir / SPEC_FILE).engine_json())
    try:
        for number, block_hash, tx_hash in mined:
            assert engine.canonical_hash(number) == block_hash
            assert engine.transaction_location(tx_hash) == (block_hash, number, 0)
            assert engine.receipt_json(block_hash, 0) is not None
        head = engine.head
        parent = head
        while parent.number:
            found = engine.header(parent.parent_hash)
            assert found is not None
            assert found.number == parent.number - 1
            parent = found
        assert parent.hash == engine.genesis_hash
        return head.number
    finally:
        engine.close()
