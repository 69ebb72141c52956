"""Time until a new node has the head of a long chain: from a checkpoint, and by replay.

    python -m benchmarks.networks.fast_sync [--blocks 10000] [--made FOLDER] [--quick] [--record]

Building the chain takes minutes. `--made` keeps it for later runs.

A new node with durable stores joins the same chain twice: from a checkpoint, and by replay. Another process
serves it over loopback. One miner has built the chain with real signatures, and one transaction per block
creates ten accounts. The time runs from opening the empty folder until the node has the head. It excludes
Python's start.
"""

from __future__ import annotations

import argparse
import asyncio
import tempfile
import time
from dataclasses import replace
from pathlib import Path
from typing import Final

from benchmarks.networks.sync import SECONDS, node, serving
from benchmarks.report import Table, publish
from noria.execution.accounts import dev_accounts
from noria.execution.spec.chain_spec import GenesisAccount
from noria.node.logs import configure_logging
from noria.node.sync.step_service import StepService
from noria.primitives.types import Address
from tests.chain.harness import PARAMETERS, Network
from tests.chain.transfers import transfer
from tests.network.memory import MemoryNetwork
from tests.virtual_time import run_virtually

TARGET_SECONDS: Final = 15
ACCOUNTS_PER_BLOCK: Final = 10
PAYER: Final = Address(b"\x77" * 20)
PAYER_CODE: Final = b"".join(
    bytes.fromhex(f"5f5f5f5f 6001 43 6040 1b 60{each:02x} 01 5a f1 50") for each in range(ACCOUNTS_PER_BLOCK)
)
"""Sends one wei to each address ``(NUMBER << 64) + each``."""


async def make_chain(folder: Path, blocks: int) -> None:
    """Let one miner build a block in every slot."""
    network = Network(folder, 1, parameters=replace(PARAMETERS, win_numerator=1, win_denominator=1))
    network.spec = replace(network.spec, alloc={**network.spec.alloc, PAYER: GenesisAccount(code=PAYER_CODE)})
    (folder / "chain.json").write_bytes(network.spec.to_json())
    miner, sender = await network.add(), dev_accounts()[9]
    StepService(miner.chain, MemoryNetwork((), ()).connect("miner")).start()
    for nonce in range(blocks):
        await miner.execution.submit(
            [transfer(sender, nonce, to=PAYER, value=ACCOUNTS_PER_BLOCK, gas=500_000)]
        )
        await network.run_to(nonce + 1)
    assert miner.engine.head.number == blocks
    await network.stop()
    (folder / "slot").write_text(str(blocks))


async def join(made: Path, own: Path, address: str, blocks: int, *, replays: bool) -> tuple[float, float]:
    """Return the seconds until a new node has the head, and until it has all blocks."""
    own.mkdir()
    begun = time.monotonic()
    async with asyncio.timeout(SECONDS), node(made, own, address, replays=replays) as (chain, _):
        engine = chain.execution.engine
        assert (engine.start_block == 0) == replays
        while chain.head.node.height < blocks:
            await asyncio.sleep(0.02)
        ready = time.monotonic() - begun
        while chain.store.first_height > 1:
            await asyncio.sleep(0.02)
        complete = time.monotonic() - begun
        for number in range(1, blocks + 1):
            account = ((number << 64) + number % ACCOUNTS_PER_BLOCK).to_bytes(20, "big")
            assert engine.account(engine.head.hash, account).balance == 1
    return ready, complete


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--blocks", type=int, default=10_000)
    parser.add_argument("--quick", action="store_true", help="1,100 blocks")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    parser.add_argument("--made", type=Path, help="folder of a chain to reuse; created if missing")
    options = parser.parse_args()
    configure_logging("error")
    with tempfile.TemporaryDirectory() as temporary:
        made = (options.made or Path(temporary) / "made").absolute()
        if not (made / "slot").exists():
            made.mkdir(parents=True, exist_ok=True)
            run_virtually(make_chain(made, 1_100 if options.quick else options.blocks))
        blocks, rows = int((made / "slot").read_text()), []
        with serving(made) as address:
            for name, replays in (("from a checkpoint", False), ("replay", True)):
                ready, complete = asyncio.run(
                    join(made, Path(temporary) / name, address, blocks, replays=replays)
                )
                rows.append(
                    (name, f"{ready:.1f}", "" if replays else f"≤ {TARGET_SECONDS}", f"{complete:.1f}")
                )
    title = f"{blocks:,} blocks, {blocks * ACCOUNTS_PER_BLOCK:,} accounts"
    table = Table(title, ("", "ready, s", "target", "all old blocks stored, s"), rows)
    publish("fast_sync", [table], [], record=options.record)


if __name__ == "__main__":
    main()
