"""An error names the package, file or chain that caused it."""

import json
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest
import tqdm

from noria import LocalExecutor, ProgramUnknown
from noria.client.job.setup import job_program, pinned_program
from noria.execution.spec.chain_spec import DEV_CHAIN_ID
from tests.cli.command import assert_one_line_error, file_with, noria_here
from tests.client.network_world import executor, world
from tests.client.runtime import python_runtime

pytestmark = pytest.mark.slow


@pytest.fixture
def plain(monkeypatch, tmp_path):
    """A network whose jobs need a pinned runtime, as confidential ones do."""
    monkeypatch.setattr("noria.client.job.thread.JobThread.leaves_to_units", lambda *_: False)
    with world(monkeypatch, tmp_path) as made:
        yield made


@pytest.mark.long
def test_a_missing_runtime_names_the_package_that_needs_it(plain):
    def total(n):
        return np.arange(n).sum()

    with executor(runtime=None) as made:
        with pytest.raises(ProgramUnknown, match=r"total uses numpy, so .*--science"):
            made.map(total, [1])
        with pytest.raises(ProgramUnknown, match=r"len gets .* a NumPy array"):
            made.submit(len, np.ones(3))


@pytest.mark.long
def test_the_advice_for_a_pure_package_works(plain):
    def interval(seconds):
        return tqdm.tqdm.format_interval(seconds), tqdm.tqdm.__name__

    with executor(runtime=None) as made, pytest.raises(ProgramUnknown) as caught:
        made.submit(interval, 61)
    assert 'interval uses tqdm: send that with Executor(packages=["tqdm"])' in str(caught.value)
    with executor(runtime=None, packages=["tqdm"]) as made:
        assert made.submit(interval, 61).result(120) == ("01:01", "tqdm")


def test_a_script_names_the_packages_that_it_imports(capsys, tmp_path, monkeypatch):
    def refuse(*_, runtime, **__):
        pinned_program(SimpleNamespace(programs={"python": b""}), runtime)

    monkeypatch.setattr("noria.batch.job.script.Executor", refuse)
    script = file_with(tmp_path / "a.py", "import json, sympy\ndef main(n):\n    return n\n")
    done = noria_here(capsys, "job", "run", script, "--map", file_with(tmp_path / "in.jsonl", "1\n"))
    assert_one_line_error(done, 1, "a.py imports sympy, so this work needs the runtime python-science")


@pytest.mark.parametrize("runtime", ["python", "python-science"])
def test_a_development_chain_is_not_blamed_on_the_version(runtime):
    with pytest.raises(ProgramUnknown, match=r"development chain .*`noria network up`"):
        pinned_program(SimpleNamespace(programs={}), runtime)


def test_a_program_does_not_wait_for_the_miners_of_a_development_chain():
    with pytest.raises(ProgramUnknown, match="development chain"):
        job_program(SimpleNamespace(programs={}, chain_id=DEV_CHAIN_ID), Mock(), None, Mock())


def test_a_script_learns_which_packages_it_gets(capsys, tmp_path):
    python_runtime()
    script = file_with(tmp_path / "a.py", "import requests\ndef main(n):\n    return n\n")
    done = noria_here(capsys, "run", script, "--map", file_with(tmp_path / "in.jsonl", "1\n"))
    *_, error, advice = json.loads(done.stdout)["error"]["traceback"].splitlines()
    assert "No module named 'requests'" in error
    assert "copy a pure Python package beside the script" in advice


@pytest.mark.long
@pytest.mark.parametrize("mode", ["r", "w"])
@pytest.mark.filterwarnings("ignore:.*scratch space")
def test_a_call_that_opens_a_file_learns_that_it_has_none(tmp_path, mode):
    python_runtime()
    path = str(file_with(tmp_path / "returns.csv", "1\n"))
    with LocalExecutor(1) as local:
        error = local.submit(lambda: open(path, mode).name).exception()  # noqa: SIM115, PTH123
    note, outside = error.__notes__
    assert "its folder in writes=" in outside
    assert "files that travel" in note
    assert f"{path!r}, pass it as a Path argument or name it in files=" in note


@pytest.mark.long
def test_a_call_that_creates_too_many_files_learns_the_limit():
    python_runtime()
    with LocalExecutor(1, files=[]) as local:
        error = local.submit(lambda: [open(str(n), "w").close() for n in range(16_385)]).exception()  # noqa: PTH123
    assert error.filename == "16384"
    assert "16,384 new files" in error.__notes__[0]


def test_a_script_that_opens_a_file_learns_that_it_has_none(capsys, tmp_path):
    python_runtime()
    script = file_with(tmp_path / "a.py", "rows = open('returns.csv').read()\ndef main(n):\n    return n\n")
    done = noria_here(capsys, "run", script, "--map", file_with(tmp_path / "in.jsonl", "1\n"))
    last = json.loads(done.stdout)["error"]["traceback"].splitlines()[-1]
    assert last.startswith("a script sees only the files that --files names")
