"""The processor time of a block's import while finality stalls, early and late in the stall.

python -m benchmarks.chain.stalled_finality [--quick] [--record]

A miner with 65 % of the weight makes empty blocks alone, so nothing becomes final. Two nodes in one process
then import 500 further blocks each, one at a time and in alternating rounds. One has 500 blocks without
finality, and the other 20,000. Signatures cost nothing here, which makes any growth look larger. An epoch has
about 230 blocks, as on the main network during such a stall.

The later imports include the search for deserted branches, which reads the whole tree once in an epoch. It
weighs more on a network with shorter epochs. The second row shows what a block costs in addition if it needs
the full rules of fork choice.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path
from typing import Final

from benchmarks.report import publish
from benchmarks.targets import Row, target_table, verdict
from noria.chain.blocks.import_queue import ReceivedBlock
from noria.consensus.slots import epoch_of
from noria.execution.spec.parameters import mainnet_parameters
from noria.node.logs import configure_logging
from noria.primitives.types import NOR
from tests.chain.harness import Network, Node, fast_network, with_wages
from tests.virtual_time import run_virtually

EARLY: Final = 500
LATE: Final = 20_000
ROUNDS: Final = 10
ROUND_BLOCKS: Final = 50
SEGMENT_BLOCKS: Final = 250
RATIO_MAX: Final = 1.5
PERCENTS: Final = (65, 35)
"""The weights of the miner that stays, and of the one that is gone."""
PARAMETERS: Final = replace(
    mainnet_parameters(bond_min_wei=4_000 * NOR, floor_min_wei=1_000),
    slot_seconds=1,
    win_denominator=1,
    epoch_slots=352,
)
"""An epoch has as many blocks as on the main network, in a third of the slots."""


async def stalled_chain(network: Network, blocks: int) -> list[ReceivedBlock]:
    """Return so many blocks of the miner that stays."""
    miner = await network.add()
    while (height := miner.chain.head.node.height) < blocks:
        print(f"{height:,} of {blocks:,} blocks", end="\r", file=sys.stderr)
        await network.run_to(miner.chain.slot + PARAMETERS.epoch_slots)
    assert miner.chain.tree.final.epoch == 0
    made = [miner.chain.decode_block(data, "") for kind, data in miner.said if kind == "block"]
    await miner.stop()
    return made


def set_clock(node: Node, received: ReceivedBlock) -> None:
    """Put a node's clock into a block's slot."""
    node.lag = node.network.wall() - node.network.genesis_seconds - received.block.header.slot - 0.5


async def follower(network: Network, blocks: list[ReceivedBlock]) -> Node:
    """Return a node that has imported these blocks."""
    node = await network.add(mines=False)
    set_clock(node, blocks[-1])
    for start in range(0, len(blocks), SEGMENT_BLOCKS):
        segment = blocks[start : start + SEGMENT_BLOCKS]
        assert await node.chain.import_segment(segment) == len(segment)
    return node


async def import_milliseconds(node: Node, received: ReceivedBlock) -> float:
    set_clock(node, received)
    begun = time.process_time()
    await node.chain.import_received(received)
    spent = time.process_time() - begun
    assert node.chain.head.root == received.root
    return 1000 * spent


async def full_rules_milliseconds(node: Node) -> float:
    chain = node.chain
    begun = time.process_time()
    await chain.finalise()
    await chain.selector.choose(epoch_of(PARAMETERS, chain.slot), chain.flagged)
    return 1000 * (time.process_time() - begun)


async def measure(folder: Path, late: int) -> list[Row]:
    network = fast_network(folder, len(PERCENTS), parameters=PARAMETERS)
    pairs = zip(network.spec.miners, PERCENTS, strict=True)
    miners = tuple(replace(miner, grant=percent * 10**11) for miner, percent in pairs)
    network.spec = with_wages(replace(network.spec, miners=miners), 0)
    blocks = await stalled_chain(network, late + ROUNDS * ROUND_BLOCKS)
    nodes = {count: await follower(network, blocks[:count]) for count in (EARLY, late)}
    imports: dict[int, list[float]] = {count: [] for count in nodes}
    full_rules: dict[int, list[float]] = {count: [] for count in nodes}
    for number in range(ROUNDS):
        for count, node in nodes.items():
            start = count + number * ROUND_BLOCKS
            for received in blocks[start : start + ROUND_BLOCKS]:
                imports[count].append(await import_milliseconds(node, received))
            full_rules[count].append(await full_rules_milliseconds(node))
    await network.stop()

    def row(name: str, times: dict[int, list[float]]) -> Row:
        early, later = (statistics.mean(each) for each in times.values())
        shown = f"{later:.1f} ms", f"after {EARLY}", f"{early:.1f} ms", f"{later / early:.2f} ×"
        return Row(f"{name} after {late:,} blocks", *shown, f"≤ {RATIO_MAX} ×", later <= RATIO_MAX * early)

    return [row("an import", imports), row("the full rules", full_rules)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="stop at 2,000 blocks")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    options = parser.parse_args()
    configure_logging("error")
    with tempfile.TemporaryDirectory() as folder:
        rows = run_virtually(measure(Path(folder), LATE // 10 if options.quick else LATE))
    table = target_table("Mean processor time without finality", rows)
    publish("stalled_finality", [table], [verdict(rows)], record=options.record)


if __name__ == "__main__":
    main()
