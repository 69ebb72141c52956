"""Miners of the previous release work with today's client, and today's miners with that release's client."""

import os
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

import noria
from tests.cli.command import NORIA
from tests.client.files.differential import compare
from tests.client.runtime import python_runtime
from tests.compatibility.released_code import COMMIT_7, unpack_release
from tests.native.jails import require_jail

pytestmark = [pytest.mark.conformance, pytest.mark.timeout(1200)]

WAIT_SECONDS = 500
CHECKS = ["arguments", "shared", "largest", "global", "results", "files", "folder", "written"]


def run(source, *command, folder=None):
    """Run a command with the Noria in the folder `source`, and return its output."""
    variables = {**os.environ, "PYTHONPATH": str(source)}
    options = {"capture_output": True, "text": True, "timeout": WAIT_SECONDS}
    done = subprocess.run(command, cwd=folder, env=variables, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module", params=["old-miners", "old-client"])
def client_source(request, tmp_path_factory):
    """Start two miners of one version, and yield the folder with the other version's code."""
    require_jail()
    python_runtime()
    home = tmp_path_factory.mktemp("previous")
    old, new = unpack_release(COMMIT_7, home), Path(noria.__file__).parents[1]
    miners, client = (old, new) if request.param == "old-miners" else (new, old)
    place = "--dir", home / "NORIA_NODE"
    with pytest.MonkeyPatch.context() as patch:
        for name in ("NORIA_WALLET", "NORIA_JOBS", "XDG_STATE_HOME", "XDG_DATA_HOME", "NORIA_NODE"):
            patch.setenv(name, str(home / name))
        try:
            run(miners, *NORIA, "network", "up", "--native", "--nodes", "2", "--units", "1", *place)
            yield client
        finally:
            run(miners, *NORIA, "network", "down", *place)


@pytest.mark.parametrize("tier", ["verified", "native"])
def test_large_arguments_results_and_files_arrive(client_source, tier, tmp_path):
    shutil.copy(Path(__file__).with_name("moved_data.py"), tmp_path)
    output = run(client_source, sys.executable, "moved_data.py", tier, folder=tmp_path)
    assert output.splitlines() == [str(client_source / "noria"), *CHECKS]


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("client_source", ["old-miners"], indirect=True)
def test_generated_programs_keep_the_promises_of_writes(client_source, tmp_path, monkeypatch):
    (tmp_path / "project/data").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "project")
    native = partial(noria.NativeExecutor, "60 NOR", time_limit="2m", memory="512 MiB")
    assert compare(partial(noria.Executor, "20 NOR", linger=0), 1, 46, "../store/out")["differ"]
    assert compare(native, 2, 46, "out")["differ"]
