"""The recorded costs and today's interval give the year's disk that the manual plans with."""

import re

from benchmarks.chain.group_year import TARGET_GB, Cost, tables
from benchmarks.report import RESULTS
from tests.documents import DOCS, read


def test_twenty_half_busy_machines_stay_within_the_plan():
    rows = re.findall(r"^A .* ([\d,]+) +([\d,]+)$", read(RESULTS / "group_year.txt"), re.MULTILINE)
    block, commit, job = (Cost(*(int(cell.replace(",", "")) for cell in row)) for row in rows)
    _, gigabytes = tables(block, commit, job)
    assert gigabytes < TARGET_GB
    assert f"{gigabytes:.1f} among 20 half-busy machines" in read(DOCS / "benchmarks/planning.md")
    guide = " ".join(read(DOCS / "operate/several-machines.md").split())
    assert f"{job.lasting / 1e3:.0f} kB for good per hired machine" in guide
    assert f"{commit.lasting / 1e3:.0f} kB per commit" in guide
