"""Consensus among 1,000 miners with full ledgers, a fifth of them offline, through a partition.

Two real nodes in virtual time run the duties of 800 of 1,000 equal miners, with the main network's parameters
and the real contracts. Each miner has a batch in every epoch of the window. A partition splits the nodes for
two epochs. Signatures are mocks, signing records stay in memory, and blocks have no transactions. The first
block's time includes the whole snapshot, as for a winner of the epoch's first slot. The lag is that of the
last final checkpoint at the epoch's end.
"""

from __future__ import annotations

import argparse
import gc
import statistics
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path
from typing import Final

from benchmarks.report import Table, publish
from noria.execution.spec.parameters import mainnet_parameters
from noria.node.logs import configure_logging
from noria.primitives.keys import bls_verify
from tests.chain.crowd import Crowd, Epoch
from tests.chain.harness import key
from tests.virtual_time import run_virtually

PHASES: Final = ("start", "start", "whole", "whole", "partition", "partition", "healed", "healed", "healed")
MAIN: Final = mainnet_parameters()


async def live(crowd: Crowd, phases: tuple[str, ...]) -> list[Epoch]:
    """Run one epoch for each phase."""
    await crowd.start()
    epochs = []
    try:
        for phase in phases:
            if phase == "partition":
                crowd.network.partition([0], [1])
            elif crowd.network.cut:
                await crowd.heal()
            epochs.append(await crowd.run_epoch())
            print(f"epoch {len(epochs)} of {len(phases)}", file=sys.stderr)
    finally:
        await crowd.network.stop()
    return epochs


def row(phase: str, seen: Epoch) -> tuple[str, ...]:
    """Format one epoch."""
    later = sorted(seen.later_block_seconds)
    seconds = (seen.snapshot_seconds, seen.snapshot_seconds + seen.first_block_seconds)
    times = (f"{1000 * each:,.0f}" for each in (*seconds, statistics.median(later), later[-1]))
    lag = str(seen.epoch - seen.final_epoch) if seen.final_epoch else "none yet"
    return phase, f"{len(later) + 1:,}", f"{seen.votes_by_slot.total():,}", lag, *times


def verification_seconds() -> float:
    """Return the time that a node needs for the real signature of one gossiped vote."""
    signer, begun = key(0), time.process_time()
    signature = signer.sign(b"vote")
    assert all(bls_verify(signer.public_key, b"vote", signature) for _ in range(100))
    return (time.process_time() - begun) / 100


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--miners", type=int, default=1_000)
    parser.add_argument("--window", type=int, default=MAIN.window_epochs, help="ledger entries of each miner")
    parser.add_argument("--quick", action="store_true", help="short epochs and ledgers")
    parser.add_argument("--record", action="store_true", help="write the results to benchmarks/results")
    options = parser.parse_args()
    configure_logging("error")
    window = min(options.window, 8) if options.quick else options.window
    parameters = replace(MAIN, window_epochs=window, leak_epochs=min(window, MAIN.leak_epochs))
    parameters = replace(parameters, epoch_slots=128) if options.quick else parameters
    stamps: list[float] = []
    gc.callbacks.append(lambda phase, info: stamps.append(time.process_time()))
    with tempfile.TemporaryDirectory() as folder:
        epochs = run_virtually(live(Crowd(Path(folder), parameters, options.miners), PHASES))
    table = Table(
        f"{options.miners:,} miners with {window} ledger entries each, by epoch; times in ms of CPU",
        (
            "network",
            "blocks",
            "votes",
            "finality lag",
            "snapshot",
            "first block",
            "median block",
            "slowest block",
        ),
        [row(phase, seen) for phase, seen in zip(PHASES, epochs, strict=True)],
    )
    note = f"A real vote's signature takes {1000 * verification_seconds():.1f} ms to verify."
    pause = max(end - start for start, end in zip(stamps[::2], stamps[1::2], strict=False))
    note += f" Python's longest garbage collection took {1000 * pause:.0f} ms."
    publish("many_miners", [table], [note], record=options.record)


if __name__ == "__main__":
    main()
