"""Measure what a long stall costs a group's node, and whether the group works afterwards.

Two of four founders run for two idle weeks, with a group's real parameters and stores. Time is virtual,
signatures are mocks, and the transport is in memory. Both nodes share this process, so each is charged half
of its growth in anonymous memory. With ``--busy``, one founder skips no block until it has made a weekend's
110,000. Those blocks are empty too.

Then a laptop opens a job, a node restarts, a newcomer replays the stall, and a third founder ends it. These
times are processor time of the whole process. Real signatures would add to them.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
import re
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import structlog

from benchmarks.report import Table, publish
from noria.chain.group import idle_pace
from noria.chain.pruning import Retention
from noria.primitives.times import DAY_SECONDS
from tests.chain.harness import agree
from tests.node.virtual_group import Group, Member, play

TARGET_MB = 300
BUSY_BLOCKS = 110_000
STEP_SECONDS = 600
QUICK_SHARE = 200


def memory_mb() -> float:
    return int(re.findall(r"RssAnon:\s+(\d+)", Path("/proc/self/status").read_text())[0]) * 1024 / 1e6


def disk_mb(folder: Path) -> float:
    return sum(file.stat().st_blocks for file in folder.rglob("*")) * 512 / 1e6


@contextmanager
def timed(rows: list[list[str]], name: str) -> Iterator[None]:
    began = time.process_time()
    yield
    rows.append([name, f"{time.process_time() - began:.1f} s"])
    print(*rows[-1], file=sys.stderr)


async def stall(group: Group, is_busy: bool, share: int) -> tuple[list[list[str]], float]:
    """Let the stall pass. Return the rows about it, and the growth of one node in MB."""
    running = group.nodes[: 1 if is_busy else 2]
    await group.on(*range(len(running)))
    node = running[0]
    memory = memory_mb()
    disk = disk_mb(node.folder)
    seconds = 0
    while share * (len(node.chain.tree) / BUSY_BLOCKS if is_busy else seconds / (14 * DAY_SECONDS)) < 1:
        await asyncio.sleep(STEP_SECONDS)
        seconds += STEP_SECONDS
        for each in running:
            each.transport.verdicts.clear()  # Only the mock keeps these.
        if seconds % DAY_SECONDS == 0:
            blocks = len(node.chain.tree)
            print(
                f"day {seconds // DAY_SECONDS}: {blocks} blocks, {disk_mb(node.folder):.0f} MB",
                file=sys.stderr,
            )
    memory = (memory_mb() - memory) / len(running)
    disk = disk_mb(node.folder) - disk
    rows = [
        ["Blocks without finality", f"{len(node.chain.tree):,}"],
        ["Added memory", f"{memory:,.0f} MB"],
        ["Added disk", f"{disk:,.0f} MB"],
    ]
    print(rows, file=sys.stderr)
    return rows, memory + disk


async def story(group: Group, is_busy: bool, share: int) -> tuple[list[list[str]], float]:
    group.retention = dict.fromkeys(range(5), Retention(20))
    await group.on(0, 1, 2, 3)
    assert await group.finality(8) is not None
    assert await group.laptop_job() == "opened"
    rows, growth = await stall(group, is_busy, share)
    node = group.nodes[0]
    assert node.final < 8

    with timed(rows, "A laptop opens a job"):
        assert await group.laptop_job() == "opened"
    tip = node.chain.head.root
    with timed(rows, "A node restarts"):
        await node.stop()
        await node.start()
        assert tip in node.chain.tree
    with timed(rows, "A newcomer catches up"):
        newcomer = Member(group, 4)
        await newcomer.start()
        async with asyncio.timeout(DAY_SECONDS):
            while tip not in newcomer.chain.tree:
                await asyncio.sleep(1)
        assert await group.job(newcomer.access) == "opened"
    if not is_busy:
        with timed(rows, "A third founder catches up and ends the stall"):
            await group.on(0, 1, 2)
            assert await group.finality(100) is not None
            assert agree(group)
    return rows, growth


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--busy", action="store_true", help="skip no block")
    parser.add_argument("--quick", action="store_true", help=f"make the stall {QUICK_SHARE} times shorter")
    parser.add_argument("--record", action="store_true", help="write the results to benchmarks/results")
    options = parser.parse_args()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    if options.busy:
        idle_pace.QUIET_RATIO = sys.maxsize
    with tempfile.TemporaryDirectory() as folder:
        rows, growth = play(Path(folder), story, 4, options.busy, QUICK_SHARE if options.quick else 1)
    if options.busy:
        publish("group_stall-busy", [Table("A busy weekend", ["", ""], rows)], [], record=options.record)
    else:
        note = f"The target of {TARGET_MB} MB is {'met' if growth <= TARGET_MB else 'missed'}."
        publish("group_stall", [Table("Two idle weeks", ["", ""], rows)], [note], record=options.record)


if __name__ == "__main__":
    main()
