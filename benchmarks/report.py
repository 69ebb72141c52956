"""Print result tables, and record them with the machine and date in ``benchmarks/results``."""

from __future__ import annotations

import datetime
import os
import platform
import re
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from benchmarks.baselines.peers import ROOT

PAGES: Final = ROOT / "docs" / "benchmarks"
RESULTS: Final = ROOT / "benchmarks" / "results"
LOAD_BEFORE: Final = os.getloadavg()[0]
"""The one-minute load average at start-up. A high load makes the results less reliable."""


@dataclass(frozen=True, slots=True)
class Table:
    """A titled table of text cells; the first column is left-aligned, the others right-aligned."""

    title: str
    columns: Sequence[str]
    rows: Sequence[Sequence[str]]

    def text(self) -> str:
        """Format the table for a terminal."""
        widths = [max(len(row[i]) for row in (self.columns, *self.rows)) for i in range(len(self.columns))]
        lines = [self.title, "-" * len(self.title)]
        for row in (self.columns, *self.rows):
            cells = [
                c.ljust(w) if i == 0 else c.rjust(w) for i, (c, w) in enumerate(zip(row, widths, strict=True))
            ]
            lines.append("  ".join(cells).rstrip())
        return "\n".join(lines)


def machine() -> str:
    """Describe the hardware, operating system and Python version in one line."""
    cpuinfo = Path("/proc/cpuinfo")
    found = re.search(r"model name\s*:\s*(.+)", cpuinfo.read_text()) if cpuinfo.exists() else None
    model = found.group(1) if found else platform.processor() or platform.machine()
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    system = f"{platform.system()} {platform.release()}, Python {platform.python_version()}"
    return f"{model}, {os.cpu_count()} cores, {memory:.0f} GiB, {system}"


def today() -> str:
    return datetime.datetime.now(datetime.UTC).date().isoformat()


def commit() -> str:
    """Name the measured commit, and say if the code differs from it."""

    def git(*words: str) -> str:
        return subprocess.check_output(["git", *words], cwd=ROOT, text=True, timeout=60).strip()

    changes = git("status", "--porcelain", "--", ":!*.md", ":!benchmarks/results")
    return git("rev-parse", "--short=8", "HEAD") + ("-dirty" if changes else "")


def publish(section: str, tables: Sequence[Table], notes: Sequence[str], *, record: bool) -> None:
    """Print a benchmark's results. `record` also saves them as `section`: ``PROGRAM`` or ``PROGRAM-PART``."""
    head = f"Measured {today()} on {machine()}; load average {LOAD_BEFORE:.1f} before the run."
    text = "\n\n".join([head, *(table.text() for table in tables), *notes])
    print(f"\n{text}")
    if record:
        file = RESULTS / f"{section}.txt"
        file.write_text(f"{text}\n\nThe commit was {commit()}.\n")
        print(f"\nwritten to {file}; update what {PAGES} quotes from it")
