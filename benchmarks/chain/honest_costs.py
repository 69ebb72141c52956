"""What honest blocks and batches cost, compared with release 0.4.0 and without the fork ``handover``.

    python -m benchmarks.chain.honest_costs [--quick] [--record]

Each round is a new process with one side's source and test harness. The sides alternate.

All sides draw the same lottery. The times are CPU times of one process, which runs all nodes in virtual time,
with real signatures and stores that do not wait for the disk.

- four miners: The whole time of a network with four miners, divided by its 120 blocks. It includes votes,
  checks of certificates, and one transfer in each slot.
- a new node: It imports that chain, block by block.
- the main chain: The median of 60 batches with one withdrawal each, from the gas estimate to the receipt.
- a follower: The median time to read such a batch from the logs, and to execute it.
"""

from __future__ import annotations

import argparse
import asyncio
import dataclasses
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from noria._core import split_blocks
from noria.childchain.hub.calls import commit_call
from noria.childchain.messages import BlockLeaf, blocks_root
from noria.execution.accounts import dev_accounts
from noria.execution.spec.forks import FORKS, REPAIRS
from noria.execution.system_contracts import CHAIN_HUB
from noria.node.logs import configure_logging
from noria.primitives.hashes import keccak256
from noria.primitives.types import Hash32
from tests.chain.harness import Network, running
from tests.chain.transfers import transfer
from tests.childchain.follower.world import OPERATOR, funded_child
from tests.virtual_time import run_virtually

RELEASE: Final = "144357cd"
RATIO_MAX: Final = 1.05
ROUNDS: Final = 7
BLOCKS: Final = 120
BATCHES: Final = 60
TIMEOUT_SECONDS: Final = 600
ROWS: Final = {
    "live": ("four miners make and import a block", "ms"),
    "sync": ("a new node imports a block", "ms"),
    "commit": ("the main chain takes a batch", "ms"),
    "follow": ("a follower reads and checks a batch", "ms"),
    "gas": ("the gas of a batch", "gas"),
}

Figures = dict[str, float]


async def measure_blocks(folder: Path, fork_count: int = len(FORKS)) -> Figures:
    network = Network(folder, 4)
    # A fork at genesis would change the lottery, and so give the sides different chains.
    released = list(FORKS).index(REPAIRS)
    start = network.spec.timestamp + 1
    forks = tuple((name, 0 if index <= released else start) for index, name in enumerate(FORKS))
    network.spec = dataclasses.replace(network.spec, forks=forks[:fork_count])
    await running(network)
    first = network.nodes[0]
    begun = time.process_time()
    nonce = 0
    while (height := first.chain.head.node.height) < BLOCKS:
        for node in network.nodes:
            await node.execution.submit([transfer(dev_accounts()[9], nonce)])
        nonce += 1
        await asyncio.sleep(1)
    live = time.process_time() - begun
    network.partition(range(4), [4])
    newcomer = await network.add(mines=False)
    begun = time.process_time()
    await newcomer.catch_up(first)
    synced = time.process_time() - begun
    figures = {"live": 1_000 * live / height, "sync": 1_000 * synced / newcomer.chain.head.node.height}
    await network.stop()
    return figures


async def measure_batches(folder: Path) -> Figures:
    samples: dict[str, list[float]] = {"commit": [], "follow": [], "gas": []}
    async with funded_child(folder) as world:
        follower = await world.replica()
        for _ in range(BATCHES):
            batch, posted = await world.operator.draft([world.withdrawal(1)])
            data = commit_call(dataclasses.replace(batch, blocks_root=root_of(posted)), b"".join(posted))
            begun = time.process_time()
            result = await world.parent.sender(OPERATOR).send_call(CHAIN_HUB, data)
            committed = time.process_time()
            await follower.sync()
            samples["follow"].append(1_000 * (time.process_time() - committed))
            samples["commit"].append(1_000 * (committed - begun))
            samples["gas"].append(result.gas_used)
            await world.operator.replica.sync()
    return {name: statistics.median(values) for name, values in samples.items()}


def root_of(posted: list[bytes]) -> Hash32:
    rows = split_blocks(b"".join(posted))
    return blocks_root([BlockLeaf(Hash32(row[1]), keccak256(row[0])) for row in rows])


def measure_here() -> Figures:
    configure_logging("error")
    with tempfile.TemporaryDirectory() as blocks, tempfile.TemporaryDirectory() as batches:
        return run_virtually(measure_blocks(Path(blocks))) | run_virtually(measure_batches(Path(batches)))


def measure_in(checkout: Path, mode: str = "--one-round") -> Figures:
    paths = os.pathsep.join([str(checkout / "src"), str(checkout)])
    done = subprocess.run(
        [sys.executable, "-P", __file__, mode],
        env={**os.environ, "PYTHONPATH": paths, "PYTHONDONTWRITEBYTECODE": ""},
        stdout=subprocess.PIPE,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
    if done.returncode:
        raise SystemExit(f"the round in {checkout} failed: see the error above")
    return json.loads(done.stdout)


def measure_without_handover() -> Figures:
    configure_logging("error")
    with tempfile.TemporaryDirectory() as blocks:
        return run_virtually(measure_blocks(Path(blocks), list(FORKS).index("handover")))


def compare(rounds: int, *, record: bool) -> None:
    # A round of the release has no benchmarks on its path.
    from benchmarks.baselines.peers import ROOT
    from benchmarks.baselines.revisions import export_source
    from benchmarks.report import publish
    from benchmarks.targets import Row, target_table, verdict

    with tempfile.TemporaryDirectory(prefix="noria-release-") as temporary:
        released = export_source(RELEASE, Path(temporary), "tests").parent
        sides = [(ROOT,), (released,), (ROOT, "--without-handover")]
        measured = [[measure_in(*side) for side in sides] for _ in range(rounds)]
    current, *baselines = zip(*measured, strict=True)
    rows = []
    for label, baseline in zip(("0.4.0", "no `handover`"), baselines, strict=True):
        for name in baseline[0]:
            title, unit = ROWS[name]
            now, before = (min(figures[name] for figures in side) for side in (current, baseline))
            shown = [f"{value:.2f} ms" if unit == "ms" else f"{value:,.0f}" for value in (now, before)]
            ratio = now / before
            target = f"≤ {RATIO_MAX} ×"
            rows.append(Row(title, shown[0], label, shown[1], f"{ratio:.3f} ×", target, ratio <= RATIO_MAX))
    notes = [f"Each figure is the best of {rounds} rounds.", verdict(rows)]
    publish("honest_costs", [target_table("Honest blocks and batches", rows)], notes, record=record)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="measure one round")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    parser.add_argument("--one-round", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--without-handover", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.one_round:
        print(json.dumps(measure_here()))
    elif options.without_handover:
        print(json.dumps(measure_without_handover()))
    else:
        compare(1 if options.quick else ROUNDS, record=options.record)


if __name__ == "__main__":
    main()
