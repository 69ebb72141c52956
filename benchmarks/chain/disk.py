"""Disk use of a pruned node beside an archive, under load and on an idle chain.

    python -m benchmarks.chain.disk [--blocks 20000] [--idle-blocks 2000] [--quick] [--record]
    python -m benchmarks.chain.disk --steady [--seconds 3600] [--job-seconds 6] [--quick] [--record]

The loaded chain has 100 signed transfers per block among 1,000 accounts, and measures the engine's store. The
idle chain has one miner and an archive that follows it in virtual time, and measures both stores of each.
With --steady, real nodes run jobs instead: do their memory and descriptors level off, and how do files grow?
"""

from __future__ import annotations

import argparse
import asyncio
import dataclasses
import tempfile
import time
from contextlib import closing
from pathlib import Path
from typing import Final

from benchmarks.chain.steady_jobs import measure_steady
from benchmarks.report import Table, publish
from noria._core import Engine, Transaction, blake3, decode_transactions, private_key_address
from noria.chain.pruning import STEP_RECORDS, Retention
from noria.execution.accounts import dev_accounts
from noria.execution.spec.chain_spec import dev_spec
from noria.node.logs import configure_logging
from noria.primitives.times import DAY_SECONDS
from noria.primitives.types import Address
from tests.chain.harness import GENESIS_SECONDS, Node, fast_network
from tests.chain.transfers import transfer
from tests.execution.blocks import attributes
from tests.virtual_time import run_virtually

ACCOUNTS: Final = 1_000
TRANSFERS: Final = 100
ARCHIVE_BLOCKS: Final = 3_000
"""The archive stops here, because it grows at a constant rate."""
EPOCH_BLOCKS: Final = 10
"""Blocks between two prunings, about one epoch of a development network."""


def loaded(folder: Path, blocks: int, kept_states: int, kept_blocks: int) -> list[Table]:
    """Store the same blocks in a pruned engine and in an archive."""
    keys = [blake3(b"disk %d" % number) for number in range(ACCOUNTS)]
    addresses = [Address(private_key_address(key)) for key in keys]
    model = dev_accounts()[0]
    accounts = [
        dataclasses.replace(model, private_key=key, address=to)
        for key, to in zip(keys, addresses, strict=True)
    ]
    genesis = dev_spec(addresses, GENESIS_SECONDS).engine_json()
    marks = {blocks * share // 20 for share in (1, 2, 3, 5, 10, 15, 20)}
    rows, costs = [], []
    with (
        closing(Engine(str(folder / "pruned"), genesis, sync=False)) as pruned,
        closing(Engine(str(folder / "archive"), genesis, sync=False)) as archive,
    ):
        pruned.enable_pruning()
        for number in range(1, blocks + 1):
            raws = [
                transfer(accounts[at % ACCOUNTS], at // ACCOUNTS, to=addresses[(7 * at + number) % ACCOUNTS])
                for at in range((number - 1) * TRANSFERS, number * TRANSFERS)
            ]
            transactions = [each for each in decode_transactions(raws) if isinstance(each, Transaction)]
            commit = _extend(pruned, transactions)
            begun = time.thread_time()
            goal = max(number - kept_states, 0), max(number - kept_blocks, 0)
            while number % EPOCH_BLOCKS == 0 and not pruned.prune(*goal, STEP_RECORDS):
                pass
            pruning = time.thread_time() - begun
            if number <= ARCHIVE_BLOCKS:
                costs.append((_extend(archive, transactions), commit, commit + pruning))
                assert archive.head.hash == pruned.head.hash
            if number in marks:
                size = _mib(_bytes(folder / "archive")) if number <= ARCHIVE_BLOCKS else ""
                rows.append((f"{number:,}", _mib(_bytes(folder / "pruned")), _mib(pruned.used_bytes()), size))
        while not pruned.prune(blocks, 1, STEP_RECORDS):
            pass
        stored, reachable = pruned.count_nodes()
        assert stored == reachable
    means = [sum(column) / len(column) for column in zip(*costs[kept_blocks:], strict=True)]
    names = ("archive: commit", "pruned: commit", "pruned: commit and pruning")
    return [
        Table(
            f"{TRANSFERS} transfers per block, MiB", ("blocks", "pruned", "of that in use", "archive"), rows
        ),
        Table(
            f"CPU time per block, blocks {kept_blocks + 1:,} to {len(costs):,}",
            ("", "ms", "ratio"),
            [
                (name, f"{mean * 1e3:.2f}", f"{mean / means[0]:.2f}")
                for name, mean in zip(names, means, strict=True)
            ],
        ),
    ]


def _extend(engine: Engine, transactions: list[Transaction]) -> float:
    """Add a block and return the CPU seconds of its commit."""
    head = engine.head
    block = engine.build(head.hash, attributes(head), transactions)
    assert block.header.gas_used == 21_000 * TRANSFERS
    begun = time.thread_time()
    engine.commit(block, make_head=True)
    return time.thread_time() - begun


async def idle(folder: Path, blocks: int, retention: Retention) -> Table:
    """Run a chain without transactions."""
    network = fast_network(folder, 1)
    network.retention[0] = retention
    pruned, archive = await network.add(), await network.add(mines=False)

    def sizes(node: Node) -> tuple[str, str]:
        return _mib(_bytes(node.folder / "engine")), _mib(node.chain.store.used_bytes())

    rows = []
    for quarter in range(1, 5):
        while pruned.chain.head.node.height < blocks * quarter // 4:
            await asyncio.sleep(1)
        rows.append((f"{blocks * quarter // 4:,}", *sizes(pruned), *sizes(archive)))
    await network.stop()
    columns = ("blocks", "pruned: engine", "pruned: blocks", "archive: engine", "archive: blocks")
    return Table("Idle consensus chain, MiB", columns, rows)


def _bytes(store: Path) -> int:
    return (store / "data.mdb").stat().st_size


def _mib(size: int) -> str:
    return f"{size / 2**20:.1f}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--blocks", type=int, default=20_000)
    parser.add_argument("--idle-blocks", type=int, default=2_000)
    parser.add_argument("--quick", action="store_true", help="1,000 blocks of each kind, shorter retention")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    parser.add_argument("--steady", action="store_true", help="real nodes under jobs; --quick: two minutes")
    parser.add_argument("--seconds", type=float, default=3_600.0, help="the duration of --steady")
    parser.add_argument("--job-seconds", type=float, default=6.0, help="the time between its jobs")
    options = parser.parse_args()
    configure_logging("error")
    if options.steady:
        seconds = 120.0 if options.quick else options.seconds
        with tempfile.TemporaryDirectory() as temporary:
            tables, notes = measure_steady(Path(temporary), seconds, options.job_seconds)
        publish("disk-steady", tables, notes, record=options.record)
        return
    blocks, idle_blocks = (1_000, 1_000) if options.quick else (options.blocks, options.idle_blocks)
    states, kept, state_seconds = (40, 300, 0) if options.quick else (400, 1_000, 600)
    if blocks <= kept:
        parser.error(f"--blocks must exceed the {kept:,} blocks that the pruned store keeps")
    retention = Retention(block_days=kept / DAY_SECONDS, state_seconds=state_seconds)
    with tempfile.TemporaryDirectory() as temporary:
        tables = loaded(Path(temporary), blocks, states, kept)
        tables.append(run_virtually(idle(Path(temporary), idle_blocks, retention)))
    notes = [
        "Target: no growth after the first 2,000 blocks. Under load, the pruned store keeps"
        f" {states} states and {kept:,} blocks. The idle miner keeps states for 8 epochs and at least"
        f" {state_seconds} s, and blocks for at least {kept:,} s. With its default settings, a node keeps"
        " blocks for 20 days and grows for that long.",
        "The live state itself grows until block 8,192, when the ring buffers of EIP-2935, EIP-4788 and"
        " `Consensus` are full. The file also holds free pages that are too scattered for a block's body."
        " Commits do not wait for the disk. The idle chain uses fake block signatures of the real size.",
    ]
    publish("disk", tables, notes, record=options.record)


if __name__ == "__main__":
    main()
