"""Calculate the disk that a group's member needs in its first year, from the measured costs of its parts.

One founder runs with a group's contracts and stores. Time is virtual, and its signatures are mocks of the
real size. It makes empty blocks, then blocks with commits, and then with jobs. A cost is *lasting* if it
remains after all history is deleted, and the rest is *kept* for 20 days. Lasting bytes are new trie nodes
times the mean size of one, because the pages in use vary by more than a few epochs add.

The contracts' rings must be full first, or their bounded growth would count for a whole year. So every slot
has a block, and LEAK is short. An epoch has 16 blocks, as with 20 miners.

The year assumes finality, no child chain, and that any work keeps the group at the full pace. It omits the
rings, files with quotas of their own such as uploads, and the inputs that blocks show for public jobs.
"""

from __future__ import annotations

import argparse
import logging
import shutil
import sys
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import structlog

from benchmarks.report import Table, publish
from noria._core import Engine
from noria.bindings.market.calls import commit_call
from noria.bindings.market.views import read_assignment
from noria.bindings.typed_data import Domain, sign_voucher
from noria.chain.group.idle_pace import RestingPace
from noria.chain.pruning import STEP_RECORDS, Retention
from noria.execution.system_contracts import SETTLEMENT
from noria.market.miner.payment.batching import GROUP_STEADY_SECONDS, interval_seconds
from noria.node.group.genesis import PARAMETERS
from noria.primitives.hashes import blake3
from noria.primitives.times import DAY_SECONDS
from noria.primitives.types import NOR
from noria.work.units.batches import BatchCommitment
from tests.account.providers.light.world import PLAN, SESSION, jobs
from tests.chain.harness import address
from tests.node import virtual_group
from tests.node.virtual_group import Group, play

TARGET_GB: Final = 8
RING_BLOCKS: Final = 8_300
EMPTY_BLOCKS: Final = 1_600
EPOCH_BLOCKS: Final = 16
LEAK_EPOCHS: Final = 16
COMMITS: Final = 400
JOBS: Final = 150
QUICK_SHARE: Final = 40
KEPT_DAYS: Final = 20
YEAR_DAYS: Final = 365
RESTING_BLOCKS: Final = 3
FUEL: Final = 10**6
EPOCH_SECONDS: Final = PARAMETERS.epoch_slots * PARAMETERS.slot_seconds


@dataclass(frozen=True, slots=True)
class Cost:
    """Bytes that stay for 20 days, and bytes that stay for good."""

    kept: float
    lasting: float

    def year_gb(self, daily: float) -> float:
        return daily * (KEPT_DAYS * self.kept + YEAR_DAYS * self.lasting) / 1e9


@dataclass(frozen=True, slots=True)
class Stored:
    """A node's stores at one height: all their bytes, and the trie nodes and the bytes of the state alone."""

    height: int
    total_bytes: int
    nodes: int
    state_bytes: int


async def measure(group: Group) -> Stored:
    """Wait for finality and pruning, and measure the stores. A copy of the engine loses all its history."""
    node = group.nodes[0]
    await group.epochs(8)
    await node.chain.prune()
    height = node.chain.head.node.height
    total_bytes = node.engine.used_bytes() + node.chain.store.used_bytes()
    with tempfile.TemporaryDirectory() as folder:
        shutil.copytree(node.folder / "engine", folder, dirs_exist_ok=True)
        with closing(Engine(folder, group.spec.engine_json(), sync=False)) as engine:
            while not engine.prune(engine.head.number, engine.head.number, STEP_RECORDS):
                pass
            stored = Stored(height, total_bytes, engine.count_nodes()[0], engine.used_bytes())
    print(stored, file=sys.stderr)
    return stored


def cost_between(before: Stored, after: Stored, count: int, block: Cost) -> Cost:
    """Return the cost of one of `count` things, without that of the blocks which carried them."""
    blocks = after.height - before.height
    lasting = (after.nodes - before.nodes) * after.state_bytes / after.nodes
    kept = after.total_bytes - before.total_bytes - lasting
    return Cost((kept - blocks * block.kept) / count, (lasting - blocks * block.lasting) / count)


async def open_job(group: Group) -> tuple[int, Callable[[], Awaitable[None]]]:
    """Hire the founder. Return the job's number, and a function that commits one more batch."""
    node = group.nodes[0]
    plan = replace(PLAN, named=(address(0),), budget=10 * NOR, share=10 * NOR, public=False)
    job = (await jobs(node.access).open(plan, SESSION.address)).number
    assignment = await read_assignment(node.access, job, 0)
    assert assignment is not None
    root = node.chain.rules.genesis_root
    index = 0

    async def commit() -> None:
        nonlocal index
        batch = BatchCommitment(root, job, 0, address(0), index, 1, blake3(b"%d %d" % (job, index)), FUEL, 0)
        index += 1
        total = index * FUEL * assignment.price
        voucher = sign_voucher(SESSION, Domain(group.spec.chain_id, root), job, 0, total)
        await node.sender.send_call(SETTLEMENT, commit_call(job, 0, batch, total, voucher))

    return job, commit


async def story(group: Group, share: int) -> tuple[Cost, Cost, Cost]:
    group.retention = {0: Retention(KEPT_DAYS, state_epochs=1, state_seconds=0)}
    await group.on(0)
    node = group.nodes[0]

    async def grow(blocks: int) -> Stored:
        end = node.chain.head.node.height + blocks
        while node.chain.head.node.height < end:
            await group.epochs(1)
        return await measure(group)

    start = await grow(RING_BLOCKS // share)
    empty = await grow(EMPTY_BLOCKS // share)
    block = cost_between(start, empty, empty.height - start.height, Cost(0, 0))

    _, commit = await open_job(group)
    for _ in range(COMMITS // share):
        await commit()
    committed = await measure(group)

    for _ in range(JOBS // share):
        job, commit = await open_job(group)
        await commit()
        await jobs(node.access).close(job, SESSION.address)
    ended = await measure(group)
    return (
        block,
        cost_between(empty, committed, COMMITS // share, block),
        cost_between(committed, ended, JOBS // share, block),
    )


def daily_blocks(miners: int) -> float:
    """Return a day's blocks at the full pace, for equal miners (protocol 4.4)."""
    share = PARAMETERS.win_numerator / PARAMETERS.win_denominator / miners
    return DAY_SECONDS / PARAMETERS.slot_seconds * (1 - (1 - share) ** miners)


def tables(block: Cost, commit: Cost, job: Cost) -> tuple[list[Table], float]:
    """Return the tables, and the gigabytes of the target's case."""
    full = daily_blocks(20)
    steady = DAY_SECONDS / GROUP_STEADY_SECONDS
    target = "20 machines, busy half of the time"
    days = {
        "Idle": (RESTING_BLOCKS * DAY_SECONDS / EPOCH_SECONDS, 0, 0),
        "4 machines, always busy": (daily_blocks(4), 4 * steady, 0),
        target: (full, 10 * steady, 0),
        "The same, with a commit every two epochs": (
            full,
            10 * DAY_SECONDS / interval_seconds(EPOCH_SECONDS),
            0,
        ),
        "The same, each machine serving three jobs at once": (full, 30 * steady, 0),
        "The same, and 100 short jobs a day on all 20": (full, 10 * steady, 100 * 20),
    }
    rows = []
    totals = {}
    for name, counts in days.items():
        blocks, commits, hires = counts
        # What lasts of a block may belong to its epoch, and even a resting group has all epochs.
        epoch_blocks = max(blocks, EPOCH_BLOCKS * DAY_SECONDS / EPOCH_SECONDS)
        chain_gb = Cost(block.kept, 0).year_gb(blocks) + Cost(0, block.lasting).year_gb(epoch_blocks)
        parts = [chain_gb, commit.year_gb(commits), job.year_gb(hires)]
        totals[name] = sum(parts)
        rows.append([name, *(f"{each:.1f}" for each in (*parts, totals[name]))])
    costs = {"A block": block, "A commit": commit, "A job on one machine, with its commit": job}
    measured = [[name, f"{cost.kept:,.0f}", f"{cost.lasting:,.0f}"] for name, cost in costs.items()]
    return [
        Table("Measured, bytes", ["", f"for {KEPT_DAYS} days", "for good"], measured),
        Table("Calculated: a member's first year, GB", ["", "blocks", "commits", "jobs", "total"], rows),
    ], totals[target]


async def never_skips(pace: RestingPace, slot: int) -> bool:
    return False


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help=f"make {QUICK_SHARE} times fewer of everything")
    parser.add_argument("--record", action="store_true", help="write the results to benchmarks/results")
    options = parser.parse_args()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    RestingPace.skips = never_skips
    virtual_group.PARAMETERS = replace(PARAMETERS, win_numerator=1, win_denominator=1)
    share = QUICK_SHARE if options.quick else 1
    with tempfile.TemporaryDirectory() as folder:
        costs = play(Path(folder), story, 1, share, day=LEAK_EPOCHS, epoch_slots=EPOCH_BLOCKS)
    found, gigabytes = tables(*costs)
    outcome = "met" if gigabytes < TARGET_GB else "missed"
    notes = [
        "A busy machine serves one job, unless the row says otherwise. The bytes are those of pages in use.",
        f"The target of {TARGET_GB} GB for 20 half-busy machines is {outcome}.",
    ]
    publish("group_year", found, notes, record=options.record)


if __name__ == "__main__":
    main()
