"""The example that needs conda-forge. A channel on loopback stands in for it, with an imitation of gawk."""

import shutil
from pathlib import Path

import pytest

from noria.operate.examples import copy_example
from tests.guides.page import Commands, steps
from tests.native.conda.channel import Channel
from tests.native.jails import require_jail
from tests.workflows.running import IN_JAIL, snakemake


@pytest.mark.long
@pytest.mark.timeout(300)
def test_the_pipeline_counts_words_with_a_program_from_its_channel(tmp_path: Path) -> None:
    require_jail()
    project = tmp_path / "pipeline"
    copy_example("pipeline", project)
    awk = Path(shutil.which("awk") or pytest.skip("awk is missing")).resolve()
    with Channel(tmp_path / "channel", "conda-forge") as channel:
        channel.add("gawk", files={"bin/gawk": f'#!/bin/sh\necho from conda >&2\nexec {awk} "$@"\n'})
        variables = {"NORIA_CONDA_CHANNELS": channel.option, "NORIA_CACHE": str(tmp_path / "cache")}
        done = snakemake(project, *IN_JAIL, "--sdm", "conda", **variables)
    assert done.returncode == 0, done.stdout
    [commands] = steps((project / "README.md").read_text())
    assert isinstance(commands, Commands)
    counts = (project / "counts.txt").read_text()
    assert counts.startswith(commands.shown)
    assert sum(int(line.split()[0]) for line in counts.splitlines()) == 23
    assert (project / "logs/count.log").read_text() == "from conda\n"
    assert not list(project.glob("words/*"))
