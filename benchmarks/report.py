"""Print result tables, and record them with the machine and date in the pages of ``docs/benchmarks``."""

from __future__ import annotations

import datetime
import os
import platform
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from benchmarks.peers import ROOT

PAGES: Final = ROOT / "docs" / "benchmarks"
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

    def markdown(self) -> str:
        """Format the table as Markdown."""
        rule = ["---", *["---:"] * (len(self.columns) - 1)]
        lines = [f"## {self.title}", ""]
        lines += ["| " + " | ".join(row) + " |" for row in (self.columns, rule, *self.rows)]
        return "\n".join(lines)


def machine() -> str:
    """Describe the hardware, operating system and Python version in one line."""
    cpuinfo = Path("/proc/cpuinfo")
    found = re.search(r"model name\s*:\s*(.+)", cpuinfo.read_text()) if cpuinfo.exists() else None
    model = found.group(1) if found else platform.processor() or platform.machine()
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    system = f"{platform.system()} {platform.release()}, Python {platform.python_version()}"
    return f"{model}, {os.cpu_count()} cores, {memory:.0f} GiB, {system}"


def publish(section: str, tables: Sequence[Table], notes: Sequence[str], *, record: bool) -> None:
    """Print a benchmark's results and optionally record them.

    Parameters
    ----------
    section
        The name in the page's begin and end markers: the program's name, or ``PROGRAM-PART``.
    tables
        The result tables, in display order.
    notes
        Paragraphs about the method, shown below the tables.
    record
        Whether to replace the text between the markers.
    """
    today = datetime.datetime.now(datetime.UTC).date().isoformat()
    circumstances = f"{machine()}; load average {LOAD_BEFORE:.1f} before the run"
    print(f"\n{circumstances}, {today}\n")
    for table in tables:
        print(table.text(), end="\n\n")
    for note in notes:
        print(note)
    if not record:
        return
    parts = [f"Measured {today} on {circumstances}.", *(table.markdown() for table in tables), *notes]
    begin, end = f"<!-- {section}: begin -->", f"<!-- {section}: end -->"
    name = f"{section.partition('-')[0]}.md"
    page = next(PAGES.rglob(name), PAGES / name)
    text = page.read_text() if page.exists() else ""
    if begin not in text or end not in text:
        raise SystemExit(f"{page} has no place for the results: add the lines {begin} and {end}")
    before, rest = text.split(begin, 1)
    after = rest.split(end, 1)[1]
    page.write_text(before + begin + "\n" + "\n\n".join(parts) + "\n" + end + after)
    print(f"\nwritten to {page}; update the summary in index.md")
