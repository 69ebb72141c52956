"""A group on simulated machines: the time to its first verified result, and a network of sixteen nodes.

Run as root: ``python -m benchmarks.networks.several_machines [--only first|sixteen] [--quick] [--record]``.
"""

from __future__ import annotations

import argparse
import json
import sqlite3
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Final

from benchmarks.report import Table, publish
from noria.node.group.genesis import PARAMETERS
from noria.work.folders import cache_folder
from noria.work.runtimes import RuntimeProblem, install, pinned
from noria.work.runtimes.download import download
from noria.work.runtimes.local import module_path
from tests.lab.group import (
    FOLDER,
    add_workstations,
    finish_job,
    miner_of,
    start_founding,
    start_job,
    wait_for_final,
)
from tests.lab.machines import Command, Machine, wait_for
from tests.lab.wiring import Lab, missing_requirement

TARGET_SECONDS: Final = 60
STAGES: Final = (
    "the first machine builds the Python runtime",
    "all nodes start",
    "`noria network use`",
    "`noria job run`, until its first result",
)
WATCHED_SLOTS: Final = 32
GRACE_SLOTS: Final = 3
"""Time for the last watched block to arrive."""
FIRST_NOTE: Final = (
    "The commands are `create`, two `join`s, `use` and `job run`; on one machine, `network up --nodes 3` and "
    "`job run`. Every cache starts empty. Only the first machine has the runtime's wheel, in a local folder, "
    "so the time excludes its download. The other machines fetch the runtime from the miners. Each miner of "
    "the group compiles it, whereas the nodes of one machine share one compilation."
)
NODES_NOTE: Final = (
    "The nodes share one runtime cache. The block count includes losing forks. A new final checkpoint counts "
    "only if the votes that finalised it were cast after the unplugging; miners vote once per epoch of "
    f"{PARAMETERS.epoch_slots * PARAMETERS.slot_seconds} s."
)


@contextmanager
def temporary_lab(title: str, cache: Path | None = None) -> Iterator[Lab]:
    print(f"{title} ...", file=sys.stderr)
    with tempfile.TemporaryDirectory(prefix="noria-lab-") as folder, Lab(Path(folder), cache) as lab:
        try:
            yield lab
        except Exception:
            print(lab.transcript(), file=sys.stderr)
            raise


def first_result() -> Table:
    with tempfile.TemporaryDirectory(prefix="noria-wheel-") as wheels:
        print("downloading the runtime's wheel ...", file=sys.stderr)
        download(pinned("python"), Path(wheels))
        pip = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": wheels}
        group, single = group_stages(pip), single_stages(pip)
    rows = [
        (stage, f"{ours:.1f}", f"{theirs:.1f}" if theirs else "", "", "")
        for stage, ours, theirs in zip(STAGES, group, single, strict=True)
    ]
    ours, theirs = sum(group), sum(single)
    return Table(
        "Five commands from empty caches to the first verified result",
        ("seconds", "three miners and a laptop", "one machine", "ratio", "target"),
        [*rows, ("total", f"{ours:.1f}", f"{theirs:.1f}", f"{ours / theirs:.2f}", f"≤ {TARGET_SECONDS}")],
    )


def group_stages(pip: dict[str, str]) -> list[float]:
    """Return the seconds that a group needs for each of the `STAGES`."""
    with temporary_lab("a group from empty caches") as lab:
        founders, laptop = add_workstations(lab, 3), lab.add("laptop", "10.77.0.20")
        founders[0].environment |= pip
        begin = time.monotonic()
        line, commands = start_founding(founders)
        built, running = runtime_built(founders[0], commands[0]), finished(*commands)
        used = finished(laptop.noria(f"network use {line}"))
        return [end - start for start, end in pairwise([begin, built, running, used, verified(laptop)])]


def single_stages(pip: dict[str, str]) -> list[float]:
    """Return the seconds that a local network needs for each of the `STAGES`."""
    with temporary_lab("one machine from an empty cache") as lab:
        (machine,) = add_workstations(lab, 1)
        machine.environment |= pip
        begin = time.monotonic()
        up = machine.noria("network up --nodes 3")
        built, running = runtime_built(machine, up), finished(up)
        return [end - start for start, end in pairwise([begin, built, running, running, verified(machine)])]


def runtime_built(machine: Machine, command: Command) -> float:
    module = module_path(pinned("python"), machine.home / ".cache" / "noria" / "runtimes")
    wait_for("the runtime", lambda: module.exists() or command.process.poll() is not None, 0.05)
    return time.monotonic()


def finished(*commands: Command) -> float:
    for command in commands:
        command.finish()
    return time.monotonic()


def verified(machine: Machine) -> float:
    """Run a job, check its results, and return the time of the first one."""
    job = start_job(machine)
    first, now = json.loads(job.line_with('"result"')), time.monotonic()
    assert len(set(first["miners"])) >= 2, "the first result did not come from two miners"
    finish_job(job)
    return now


def many_nodes(count: int) -> Table:
    install()
    with temporary_lab(f"{count} nodes", cache_folder()) as lab:
        nodes, quarter = add_workstations(lab, count), count // 4
        begin = time.monotonic()
        seconds = finished(*start_founding(nodes)[1]) - begin
        rows = [("`create` and all `join`s", f"{seconds:.0f} s", "")]
        received = watch_blocks(nodes)
        everywhere, anywhere = set.intersection(*received), set.union(*received)
        rows.append(("blocks that every node received", f"{len(everywhere)} of {len(anywhere)}", "all"))

        snapshot = nodes[0].ask("noria_weights")
        weights = {row["address"]: row["weight"] / snapshot["total"] for row in snapshot["miners"]}
        nodes.sort(key=lambda node: -weights[miner_of(node)])
        for name, away in (("heaviest", nodes[:quarter]), ("next", nodes[quarter : 2 * quarter])):
            share = sum(weights[miner_of(node)] for node in away)
            final, back = survive(lab, nodes, away)
            title = f"new final checkpoint without the {name} {quarter} ({share:.0%} of the weight)"
            rows.append((title, f"after {final:.0f} s", "continues"))
            rows.append(("plugged in again, they have this checkpoint", f"after {back:.0f} s", ""))
    return Table(f"{count} nodes", ("", "result", "target"), rows)


def watch_blocks(nodes: Sequence[Machine]) -> list[set[bytes]]:
    """Let `WATCHED_SLOTS` pass, and return the roots of each node's blocks from these slots."""
    first = nodes[0].ask("noria_slot") + 1
    end = first + WATCHED_SLOTS
    wait_for("the last watched slot", lambda: nodes[0].ask("noria_slot") >= end + GRACE_SLOTS, 0.5)
    found = []
    for node in nodes:
        # No RPC method lists the blocks of losing forks.
        store = node.home / FOLDER / "node" / "blocks.sqlite"
        with closing(sqlite3.connect(f"{store.as_uri()}?mode=ro", uri=True)) as blocks:
            roots = blocks.execute("SELECT root FROM blocks WHERE slot >= ? AND slot < ?", (first, end))
            found.append({root for (root,) in roots})
    return found


def survive(lab: Lab, nodes: Sequence[Machine], away: Sequence[Machine]) -> tuple[float, float]:
    """Return the seconds to a new final checkpoint without `away`, and the seconds for them to catch up."""
    print(f"unplugging {', '.join(node.name for node in away)} ...", file=sys.stderr)
    with lab.unplugged(*away):
        begin, epoch = time.monotonic(), nodes[0].ask("noria_epoch")
        wait_for_final([node for node in nodes if node not in away], epoch)
        final = time.monotonic()
    wait_for_final(nodes, epoch)
    return final - begin, time.monotonic() - final


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=("first", "sixteen"), help="run one of the two measurements")
    parser.add_argument("--quick", action="store_true", help="four nodes instead of sixteen")
    parser.add_argument("--record", action="store_true", help="write the tables to benchmarks/results")
    options = parser.parse_args()
    if reason := missing_requirement():
        print(f"skipped: {reason}")
        return
    tables, notes = [], ["One run. The machines are network namespaces that share this machine's cores."]
    try:
        if options.only != "sixteen":
            tables.append(first_result())
            notes.append(FIRST_NOTE)
        if options.only != "first":
            tables.append(many_nodes(4 if options.quick else 16))
            notes.append(NODES_NOTE)
    except RuntimeProblem as error:
        raise SystemExit(f"error: {error}") from None
    publish("several_machines", tables, notes, record=options.record)


if __name__ == "__main__":
    main()
