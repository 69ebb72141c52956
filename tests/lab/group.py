"""The commands of a group's users in the lab, and observations of their chain."""

from __future__ import annotations

import json
import shutil
from collections.abc import Sequence
from typing import Final

from packaging.version import Version

from tests.lab.machines import Command, Machine, wait_for
from tests.lab.wiring import Lab

FOLDER: Final = ".local/share/noria/group"
"""A member's folder, relative to its home."""
INPUTS: Final = range(1, 21)


def add_workstations(lab: Lab, count: int) -> list[Machine]:
    """Add ws1 at 10.77.0.11, ws2 at 10.77.0.12, and so on."""
    return [lab.add(f"ws{number}", f"10.77.0.{10 + number}") for number in range(1, count + 1)]


def allow_jails(machines: Sequence[Machine]) -> None:
    """Put bubblewrap into each machine's otherwise empty ``PATH``."""
    for machine in machines:
        (machine.home / "bin").mkdir()
        (machine.home / "bin/bwrap").symlink_to(str(shutil.which("bwrap")))


def start_founding(
    machines: Sequence[Machine], options: str = "", *, cores: int = 1
) -> tuple[str, list[Command]]:
    """Start `create` on the first machine and `join` on the others. Return the invitation and commands."""
    options += f" --cores {cores}"
    create = machines[0].noria(f"network create uni --machines {len(machines)} {options}")
    line = invitation_of(create)
    return line, [create, *(machine.noria(f"network join {line} {options}") for machine in machines[1:])]


def invitation_of(command: Command) -> str:
    return command.line_with("noria network join").partition("noria network join")[2].split()[0]


def start_job(machine: Machine, options: str = "", *, turns: int = 0) -> Command:
    """Start a job in which each call counts to `turns`."""
    (machine.home / "script.py").write_text(
        f"def main(number):\n    sum(range({turns}))\n    return number * number\n"
    )
    (machine.home / "inputs.jsonl").write_text("".join(f"{number}\n" for number in INPUTS))
    return machine.noria(f"job run script.py --map inputs.jsonl {options}")


def finish_job(job: Command) -> set[str]:
    """Check a job's results. Return the miners of the results on which at least two miners agreed."""
    rows = [json.loads(line) for line in job.finish().splitlines() if line.startswith("{")]
    assert sorted((row["line"], row["result"]) for row in rows) == [(n, n * n) for n in INPUTS], str(job)
    return {miner.lower() for row in rows if len(set(row["miners"])) >= 2 for miner in row["miners"]}


def miner_of(machine: Machine) -> str:
    return str(machine.ask("noria_status")["miner"]["address"])


def version_of(machine: Machine) -> Version:
    """Return the version of Noria that the machine's node runs."""
    return Version(machine.ask("noria_status")["version"].split("/")[1])


def wait_for_final(machines: Sequence[Machine], epoch: int) -> None:
    """Wait until all machines have the same final checkpoint, of `epoch` or a later one, after genesis.

    A checkpoint becomes final through votes of a later epoch. If a machine left during `epoch`, it therefore
    cast none of these votes.
    """

    def is_final() -> bool:
        points = (machine.ask("noria_finality")["finalised"] for machine in machines)
        first = next(points)
        return first["epoch"] >= max(1, epoch) and all(point == first for point in points)

    wait_for(f"finality of epoch {epoch}", is_final, 0.5)
