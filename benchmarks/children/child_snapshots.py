"""A follower's start from a snapshot, on two children whose final histories differ a hundredfold.

python -m benchmarks.children.child_snapshots [--quick] [--record]
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import tempfile
import time
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks.report import Table, publish
from noria.account.providers.rpc_access import RpcAccess
from noria.childchain.hub.calls import create_call
from noria.childchain.hub.limits import RATE_MAX
from noria.childchain.node.service import ChildConfig, open_child
from noria.node.logs import configure_logging
from tests.childchain.follower.world import ALICE, CHILD, PAYEE, World, funded_child
from tests.childchain.operator.shop import serving
from tests.childchain.snapshots.nodes import finalised

GROWTH: Final = 100
TARGET: Final = 2
RUNS: Final = 9
BATCH_BLOCKS: Final = 25
BLOCK_ACCOUNTS: Final = 120
"""One transaction for so many new accounts needs more than half of a block's gas, so each gets a block."""


class Start(NamedTuple):
    """The costs of a start after so many batches and blocks, and the size of the new store."""

    batches: int
    blocks: int
    megabytes: float
    cpu_seconds: float
    seconds: float


def funding_code(first: int) -> bytes:
    """Return initialisation code that pays 1 wei to each of the next accounts."""
    # Four times PUSH0, PUSH1 1, PUSH4 account, PUSH0, CALL, POP.
    accounts = range(2**24 + first, 2**24 + first + BLOCK_ACCOUNTS)
    return b"".join(bytes.fromhex(f"5f5f5f5f600163{account:08x}5ff150") for account in accounts)


async def build(world: World, funding_batches: int, batches: int) -> None:
    """Create the accounts in the first batches. The later ones only repeat a payment."""
    operator = world.operator
    for first in range(0, (funding_batches - 1) * BATCH_BLOCKS, BATCH_BLOCKS):
        codes = [funding_code((first + i) * BLOCK_ACCOUNTS) for i in range(BATCH_BLOCKS)]
        await operator.commit(
            [operator.sign(ALICE, b"", BLOCK_ACCOUNTS, code, 5_000_000, i) for i, code in enumerate(codes)]
        )
    for _ in range(batches - funding_batches):
        await operator.commit([operator.sign(ALICE, PAYEE, 1)], blocks=BATCH_BLOCKS)


async def start(world: World, url: str, run: int) -> Start:
    """Start a new follower from another node's RPC."""
    cpu, wall = time.process_time(), time.monotonic()
    async with RpcAccess(url) as peer:
        config = ChildConfig(child=CHILD, folder=world.folder / str(run), snapshot_nodes=[peer])
        async with open_child(world.access, config) as node:
            cpu, wall = time.process_time() - cpu, time.monotonic() - wall
            assert node.safe() == world.operator.replica.safe.hash
            megabytes = node.chain.engine.used_bytes() / 1e6
            return Start(node.replica.start_batch, node.chain.head.number, megabytes, cpu, wall)


async def compare(folder: Path, batches: int) -> list[Start]:
    """Return the medians for both histories. Their starts take turns, so other load affects both alike."""
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        children = []
        for length in (batches, GROWTH * batches):
            world = await enter(
                funded_child(folder / str(length), creation=create_call(RATE_MAX, portal=True))
            )
            await build(world, batches, length)
            source = await finalised(world)
            source.engine.close()
            server = await enter(
                open_child(world.access, ChildConfig(child=CHILD, folder=source.history.path.parent))
            )
            children.append((world, (await enter(serving(server))).url))
        rounds = [[await start(world, url, run) for world, url in children] for run in range(RUNS)]
    return [Start(*map(statistics.median, zip(*runs, strict=True))) for runs in zip(*rounds, strict=True)]


def main() -> None:
    """Print both starts and their ratio."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="use a tenth of the history")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    options = parser.parse_args()
    configure_logging("error")
    batches = 2 if options.quick else 20
    with tempfile.TemporaryDirectory() as temporary:
        short, long = asyncio.run(compare(Path(temporary), batches))
    rows = [
        (name, f"{found.batches:,}", f"{found.blocks:,}", *(f"{each:.2f}" for each in found[2:]))
        for name, found in (("short history", short), ("long history", long))
    ]
    rows.append(("ratio", *(f"{after / before:.2f}" for before, after in zip(short, long, strict=True))))
    rows.append(("target", "", "", "", f"≤ {TARGET}", f"≤ {TARGET}"))
    title = f"A start from a snapshot of {(batches - 1) * BATCH_BLOCKS * BLOCK_ACCOUNTS:,} accounts"
    table = Table(title, ("", "batches", "blocks", "store, MB", "CPU, s", "time, s"), rows)
    each_batch = (long.cpu_seconds - short.cpu_seconds) / (long.batches - short.batches)
    notes = [
        "One process runs the follower, the serving node and the main chain, and the CPU time covers all.",
        "The states differ in the bounded lists of recent block hashes and anchors, which fill up.",
        f"Each further batch added {each_batch * 1e3:.2f} ms, for those lists and for its `Finalized`.",
    ]
    publish("child_snapshots", [table], notes, record=options.record)


if __name__ == "__main__":
    main()
