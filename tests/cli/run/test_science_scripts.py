"""Scripts that import scientific packages."""

import json
import warnings

import pytest

from noria.work.runtimes import local
from noria.work.workers import ProgramSource
from tests.cli.command import noria_here
from tests.client.network_world import world
from tests.market.requester.fakes import Behaviour

SCRIPT = """
import numpy as np, pandas as pd

def main(count):
    return np.arange(count).sum()

def forms(name):
    table = pd.DataFrame({"k": ["a", "a", "b"], "n": pd.array([1, None, 3])})
    return {
        "all": [
            np.array([[1.5, np.nan]]), {np.int64(1): np.True_}, np.array(["2020-01-02", "NaT"], "M8[D]"),
            table[:2], table.groupby("k").sum(), table.k.value_counts(),
        ],
        "repeated": table.set_index("k").n,
    }[name]
"""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "s.py").write_text(SCRIPT)


def records(text):
    return [json.loads(line) for line in text.splitlines()]


def test_arrays_and_tables_become_json(science, tmp_path, capsys):
    (tmp_path / "in").write_text('"all"\n"repeated"\n"other"\n')
    done = noria_here(capsys, "run", "s.py", "-f", "forms", "--map", "in", "-j", "1")
    every, repeated, other = sorted(records(done.stdout), key=lambda record: record["line"])
    assert every["result"] == [
        [[1.5, None]],
        {"1": True},
        ["2020-01-02", None],
        [{"k": "a", "n": 1}, {"k": "a", "n": None}],
        [{"k": "a", "n": 1}, {"k": "b", "n": 3}],
        {"a": 2, "b": 1},
    ]
    assert "repeated labels" in repeated["error"]["message"]
    assert other["error"]["traceback"].splitlines()[1].startswith('  File "s.py"')


def test_a_job_resumes_a_local_run(science, tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("NORIA_WALLET", str(tmp_path / "wallet"))
    monkeypatch.setattr("noria.cli.job.running.configure_logging", lambda _: None)
    command = ("run", "s.py", "--map", "in", "--output", "out")
    (tmp_path / "in").write_text("3\n")
    assert noria_here(capsys, *command, "-j", "1").returncode == 0
    (tmp_path / "in").write_text("3\n100000\n")
    program = ProgramSource(science.program_id, science.path)
    with (
        world(monkeypatch, tmp_path, [Behaviour()], program=program),
        warnings.catch_warnings(action="default"),
    ):
        done = noria_here(capsys, "job", *command, "--replicas", "1", "--miners", "1")
    assert "1 done before" in done.stderr
    found = records((tmp_path / "out").read_text())
    assert [(each["result"], "miners" in each) for each in found] == [(3, False), (4_999_950_000, True)]


def test_a_runtime_that_cannot_be_installed_gives_the_remedy(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(local, "runtimes_folder", lambda: tmp_path / "none")
    monkeypatch.setattr("noria.work.runtimes.memory.total_memory_bytes", lambda: 10**9)
    done = noria_here(capsys, "run", "s.py")
    assert done.returncode == 1
    assert "use a larger machine" in done.stderr
