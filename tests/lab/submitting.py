"""What the tests of submitted scripts share: a laptop's project, and looks at the script's host."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from shutil import which

from tests.lab.machines import NORIA, Command, Machine


def in_project(laptop: Machine, words: str) -> Command:
    return laptop.start(f"noria {words}", str(which("env")), "-C", "project", *NORIA, *words.split())


def seen_by(machine: Machine, path: Path) -> Path:
    """Return a path that leads through the machine's own mounts."""
    return Path(f"/proc/{machine.pid}/root{path}")


def count_programs(machine: Machine, *words: str) -> int:
    """Count the machine's processes with exactly these arguments, also in jails."""
    wanted = "".join(f"{word}\0" for word in words).encode()
    count = 0
    for process in seen_by(machine, Path("/proc")).glob("[0-9]*"):
        with suppress(OSError):
            count += (process / "cmdline").read_bytes() == wanted
    return count
