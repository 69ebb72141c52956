"""The pages that need conda-forge. A channel on loopback stands in for it, with imitations of programs."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from noria.operate.examples import copy_example
from tests.client.runtime import python_runtime
from tests.conftest import REPOSITORY
from tests.guides.page import Commands, steps
from tests.guides.reader import Reader, missing_requirement, offline_machine
from tests.native.conda.channel import Channel
from tests.native.jails import require_jail
from tests.workflows.running import IN_JAIL, snakemake

RSCRIPT = """#!/bin/sh
grep -q mclapply "$1" || exit 1
echo $(($2 * ($2 + 1) * (2 * $2 + 1) / 6)) > "sum-$2.txt"
"""
"""Writes what the guide's script would. `tests/conformance/test_r.py` runs that with the real R."""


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


@pytest.mark.soak
@pytest.mark.timeout(900)
def test_a_reader_can_follow_the_guide(tmp_path: Path) -> None:
    require_jail()
    python_runtime()
    if reason := missing_requirement():
        pytest.skip(reason)
    text = (REPOSITORY / "docs/guide/workflows.md").read_text()
    with (
        offline_machine(tmp_path / "machine") as machine,
        machine.call(lambda: Channel(tmp_path / "channel", "conda-forge")) as channel,
        closing(Reader(machine, tmp_path / "reader")) as reader,
    ):
        channel.add("r-base", files={"bin/Rscript": RSCRIPT})
        reader.run(f"NORIA_CONDA_CHANNELS={channel.option}")
        reader.follow(text.replace("--native-conda conda-forge", f"--native-conda {channel.option}"))
        assert reader.run("cat sums/sum-50.txt sums/sum-60.txt total.txt") == "42925\n73810\n385\n2870\n"
