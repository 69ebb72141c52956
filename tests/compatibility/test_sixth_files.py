"""``writes=`` keeps its promises with a resume folder of release 0.6.0, and on networks with its miners."""

import os
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

import noria
from tests.cli.command import NORIA
from tests.client.files.differential import compare
from tests.client.runtime import python_runtime
from tests.compatibility.released_code import COMMIT_6, unpack_release
from tests.native.jails import require_jail

TODAY = Path(noria.__file__).parents[1]
EDITING = """
import sys
from pathlib import Path
from noria import LocalExecutor

def double(path):
    path.write_text(str(2 * int(path.read_text())))

with LocalExecutor(1, writes=["data"], resume="run") as executor:
    list(executor.map(double, map(Path, sys.argv[1:])))
"""


def run(source, *command):
    variables = {**os.environ, "PYTHONPATH": str(source)}
    done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=280)
    assert done.returncode == 0, done.stderr


@pytest.fixture
def release(tmp_path, monkeypatch):
    python_runtime()
    (tmp_path / "project/data").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "project")
    return unpack_release(COMMIT_6, tmp_path)


@pytest.mark.long
def test_an_edit_of_the_release_is_not_applied_again(release):
    paths = [Path("data/a"), Path("data/b")]
    for path in paths:
        path.write_text("1")
    Path("edit.py").write_text(EDITING)
    run(release, sys.executable, "edit.py", paths[0])
    run(TODAY, sys.executable, "edit.py", *paths)
    assert [path.read_text() for path in paths] == ["2", "2"]


@pytest.mark.soak
@pytest.mark.timeout(1200)
@pytest.mark.filterwarnings("ignore::UserWarning")
def test_generated_programs_keep_the_promises_on_the_releases_miners(release, tmp_path, monkeypatch):
    require_jail()
    for name in ("NORIA_WALLET", "NORIA_JOBS", "XDG_STATE_HOME", "XDG_DATA_HOME", "NORIA_NODE"):
        monkeypatch.setenv(name, str(tmp_path / name))
    place = "--dir", tmp_path / "NORIA_NODE"
    native = partial(noria.NativeExecutor, "60 NOR", time_limit="2m", memory="512 MiB")
    try:
        run(release, *NORIA, "network", "up", "--native", "--nodes", "2", "--units", "1", *place)
        assert compare(partial(noria.Executor, "20 NOR", linger=0), 1, 46, "../store/out")["differ"]
        assert compare(native, 2, 46, "out")["differ"]
        with native(files=["../store"]) as executor:
            assert "older than release 0.7.0" in str(executor.submit(os.listdir, "../store").exception())
    finally:
        run(release, *NORIA, "network", "down", *place)
