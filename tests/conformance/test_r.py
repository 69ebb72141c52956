"""R from the real conda-forge runs the example and the guide's script on a group's miner."""

import csv
import os
from pathlib import Path

import pytest
from PIL import Image

from noria.operate.examples import CATALOGUE, copy_example
from tests.cli.network.computers import Computer, Computers
from tests.cli.network.computers import computer as computer
from tests.conftest import REPOSITORY
from tests.guides.page import File, steps
from tests.native.jails import require_jail

pytestmark = [pytest.mark.conformance, pytest.mark.timeout(1_800)]

POWERS = {10: 0.18510, 20: 0.33794, 40: 0.59815}
"""By the noncentral t distribution."""
STEEL_BLUE = (70, 130, 180)


def run(member: Computer, command: str) -> str:
    _, group, *words = command.split()
    child = member.start(*words, command=group)
    output, _ = child.communicate(timeout=1_200)
    assert child.returncode == 0, output
    return output


def test_r_computes_plots_and_forks_for_each_of_its_cores(computer: Computers, tmp_path: Path, monkeypatch):
    require_jail()
    if len(os.sched_getaffinity(0)) < 2:
        pytest.skip("the example needs two cores")
    copy_example("r-sweep", tmp_path / "sweep")
    monkeypatch.chdir(tmp_path / "sweep")
    member = computer("member")
    member.found_alone("--cores", "2", "--native", "--native-conda", "conda-forge")
    command = CATALOGUE["r-sweep"].commands[-1]
    assert run(member, command).count("cores 2, processes 2") == len(POWERS)
    alone = command.replace("--cores-per-call 2", "").replace("results", "alone")
    assert run(member, alone).count("cores 1, processes 1") == len(POWERS)

    for size, exact in POWERS.items():
        table = Path(f"results/power-{size}.csv").read_text()
        assert table == Path(f"alone/power-{size}.csv").read_text()
        [row] = csv.DictReader(table.splitlines())
        assert float(row["exact"]) == pytest.approx(exact, abs=1e-4)
        # Four standard errors of 4,000 experiments.
        assert float(row["power"]) == pytest.approx(exact, abs=0.032)
        with Image.open(f"results/p-values-{size}.png") as plot:
            assert plot.size == (640, 400)
            areas = {colour: count for count, colour in plot.convert("RGB").getcolors(1 << 24)}
        assert areas[STEEL_BLUE] > 5_000

    for step in steps((REPOSITORY / "docs/group/files.md").read_text()):
        if isinstance(step, File) and step.name in ("environment.yml", "squares.R"):
            Path(step.name).write_text(step.content)
    run(member, command.replace("results", "sums").replace("sweep.R", "squares.R"))
    assert [Path(f"sums/sum-{size}.txt").read_text() for size in POWERS] == ["385\n", "2870\n", "22140\n"]
