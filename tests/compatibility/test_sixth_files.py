"""``writes=`` keeps its promises with a resume folder of release 0.6.0."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import noria
from tests.client.runtime import python_runtime
from tests.compatibility.released_code import COMMIT_6, unpack_release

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
