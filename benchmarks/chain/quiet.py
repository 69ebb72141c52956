"""Blocks, finality, reorganisations, CPU and memory of four idle nodes over ten minutes.

python -m benchmarks.chain.quiet [--seconds 600] [--quick] [--record]

Block counts must be within four standard deviations of the lottery's expected values.
"""

from __future__ import annotations

import argparse
import tempfile
from pathlib import Path
from typing import Final

from benchmarks.report import Table, publish
from noria.execution.spec.parameters import DEVNET
from tests.node.networks import assert_same_final_history, network_of, wait_for_final
from tests.node.quiet import (
    CORE_SHARE_MAX,
    DEPTH_MAX,
    LAG_EPOCHS_MAX,
    MEMORY_BYTES_MAX,
    SIGMAS,
    Expected,
    Quiet,
    watch,
)

FINAL_SECONDS: Final = 300.0


def table(seen: Quiet) -> Table:
    """Tabulate the measurements and their targets."""

    def count(name: str, value: Expected, places: int) -> tuple[str, str, str]:
        expected = f"{value.expected:.{places}f} ± {SIGMAS * value.sigma:.{places}f}"
        return name, f"{value.found:.{places}f}", expected

    rows = [count("share of slots with a block", seen.share, 4)]
    rows += [count(f"blocks of miner {at}", made, 0) for at, made in enumerate(seen.made.values(), 1)]
    depths = ", ".join(f"{number} of depth {depth}" for depth, number in sorted(seen.depths.items()))
    cores = ", ".join(f"{100 * share:.1f}" for share in seen.cores)
    memory = ", ".join(f"{used / 2**20:.0f}" for used in seen.memory_bytes)
    rows += [
        ("highest finality lag, epochs", f"{seen.lag_epochs}", f"≤ {LAG_EPOCHS_MAX}"),
        ("reorganisations, all nodes", depths or "none", f"none deeper than {DEPTH_MAX}"),
        ("CPU of each node, % of a core", cores, f"≤ {100 * CORE_SHARE_MAX:.0f}"),
        ("resident memory of each node, MiB", memory, f"≤ {MEMORY_BYTES_MAX // 2**20}"),
    ]
    return Table("Four nodes without jobs", ("", "measured", "target"), rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seconds", type=float, default=600.0)
    parser.add_argument("--quick", action="store_true", help="one minute")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as folder,
        network_of(Path(folder) / "net", parameters=DEVNET, units=64) as network,
    ):
        wait_for_final(network, 1, FINAL_SECONDS)
        seen = watch(network, 60.0 if options.quick else options.seconds)
        assert_same_final_history(network.nodes)
    states = ", ".join(f"{number} {state}" for state, number in sorted(seen.states.items()))
    notes = [
        f"{seen.seconds:.0f} s on one machine, {seen.slots} slots, {seen.blocks} final blocks, identical on "
        f"all nodes. Certificate states on the first node: {states}. Each node's resident memory includes "
        "shared pages."
    ]
    failures = seen.failures()
    notes.append(f"Targets missed: {'; '.join(failures)}." if failures else "All targets met.")
    publish("quiet", [table(seen)], notes, record=options.record)


if __name__ == "__main__":
    main()
