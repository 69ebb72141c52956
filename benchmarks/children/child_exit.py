"""A new machine's exit from two kept children with equal states, of which one has a stranger's withdrawals.

python -m benchmarks.children.child_exit [--quick] [--record]
"""

from __future__ import annotations

import argparse
import asyncio
import os
import statistics
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Final, NamedTuple
from unittest.mock import patch

from benchmarks.report import Table, publish
from noria.childchain.client.keepers.directory import NETWORKS_VARIABLE
from noria.childchain.hub.calls import send_call
from noria.execution.system_contracts import GATEWAY
from noria.node.logs import configure_logging
from noria.portal.client.leaving import leave
from noria.primitives.types import NOR
from tests.childchain.client.shop import FRIEND, PromptFollower
from tests.childchain.keepers.market import Market
from tests.childchain.keepers.shop import kept_shop
from tests.childchain.operator.shop import ALICE, serving
from tests.childchain.snapshots.nodes import flood

TARGET: Final = 2
RUNS: Final = 9
BATCHES: Final = 40
BATCH_WITHDRAWALS: Final = 250


class ExitCost(NamedTuple):
    """The messages that an exit has stored, and its CPU seconds until the replica is ready and in all."""

    messages: float
    start_seconds: float
    seconds: float


@asynccontextmanager
async def aged_child(folder: Path, batches: int, each: int, recipient: bytes) -> AsyncIterator[Market]:
    """Give a child with a withdrawal of Alice, and so many batches with `each` withdrawals of 1 wei."""
    async with kept_shop(folder, count=1, need=1) as shop, serving(shop.keepers[0]) as rpc:
        market = Market(shop, await shop.thief(), rpc.url)
        operator = market.operator
        await market.publish_urls()
        await market.commit()
        await market.commit(operator.sign(ALICE, GATEWAY, NOR, send_call(0, ALICE.address)))
        for _ in range(batches):
            empty = operator.sign(ALICE, b"", 0)  # It creates an account too.
            await market.commit(flood(operator, ALICE, recipient, each) if each else empty)
        await market.finalise()
        yield market


async def leave_once(market: Market, folder: Path) -> ExitCost:
    """Leave on a new machine without the operator, and then undo that on the main chain."""
    os.environ["XDG_DATA_HOME"] = str(folder)
    before = market.parent.chain.head
    market.ticks = 0
    began = time.process_time()
    with patch("noria.childchain.client.session.BaseSession.pause", lambda _: market.tick()):
        async with market.customer() as customer:
            session = await customer.rebuilt()
            start_seconds = time.process_time() - began
            departure = (await leave(session)).departure
            seconds = time.process_time() - began
            messages = len(session.replica.messages(limit=2**32))
    assert (len(departure.claims), departure.problems) == (2, ())
    await market.parent.revert_to(before.hash)
    return ExitCost(messages, start_seconds, seconds)


async def compare(folder: Path, batches: int) -> list[ExitCost]:
    """Return the medians for each child. Their exits take turns, so other load affects all alike."""
    kinds = ((0, FRIEND), (BATCH_WITHDRAWALS, FRIEND), (BATCH_WITHDRAWALS, ALICE.address))
    async with AsyncExitStack() as stack:
        markets = [
            await stack.enter_async_context(aged_child(folder / str(index), batches, *kind))
            for index, kind in enumerate(kinds)
        ]
        rounds = [
            [await leave_once(market, folder / f"{run}-{index}") for index, market in enumerate(markets)]
            for run in range(RUNS)
        ]
    return [ExitCost(*map(statistics.median, zip(*runs, strict=True))) for runs in zip(*rounds, strict=True)]


def main() -> None:
    """Print the exits and their ratios."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="use a tenth of the withdrawals")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    options = parser.parse_args()
    configure_logging("error")
    batches = BATCHES // 10 if options.quick else BATCHES
    os.environ[NETWORKS_VARIABLE] = "127.0.0.1"
    with (
        tempfile.TemporaryDirectory() as temporary,
        patch("noria.childchain.client.session.Follower", PromptFollower),
    ):
        costs = asyncio.run(compare(Path(temporary), batches))
    count = batches * BATCH_WITHDRAWALS
    names = ("none", f"{count:,} to others", f"{count:,} to the leaver")
    rows = [
        (
            name,
            f"{found.messages:,.0f}",
            f"{found.start_seconds:.3f}",
            f"{found.seconds:.3f}",
            f"{found.seconds / costs[0].seconds:.2f}",
        )
        for name, found in zip(names, costs, strict=True)
    ]
    rows.append(("target", "", "", "", f"≤ {TARGET}"))
    columns = ("a stranger's withdrawals", "messages stored", "start, CPU s", "whole exit, CPU s", "ratio")
    notes = [
        f"Medians of {RUNS} alternating rounds. The exit claims an old withdrawal, and forces a new one.",
        "One process runs the leaver, the keeper and the main chain, and the CPU time covers all.",
        "Nobody has claimed the stranger's withdrawals. Waits on the main chain are simulated.",
    ]
    table = Table(f"A new machine leaves a kept child after {batches} further batches", columns, rows)
    publish("child_exit", [table], notes, record=options.record)


if __name__ == "__main__":
    main()
