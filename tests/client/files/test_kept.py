"""Written files that have no other place go to the state folder."""

import shutil
from pathlib import Path

import pytest

from noria import FileNotWritten
from noria.client.files import kept
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.kept import KeptFiles, kept_runs
from noria.jail.driver import terms
from noria.jail.driver.requests import list_changes
from tests.client.files.differential import contents


@pytest.fixture(autouse=True)
def state(tmp_path_factory, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(folder := tmp_path_factory.mktemp("state")))
    return folder


def test_the_files_of_calls_and_maps_are_kept_and_named_once(tier, capsys):
    def train(name):
        Path("model").write_text(name)

    with tier() as executor:
        future = executor.submit(train, "a")
        future.result()
        list(executor.map(train, "bc"))
    [run] = kept_runs()
    assert (contents(run), future.files) == ({b"a", b"b", b"c"}, {"model": b"a"})
    assert capsys.readouterr().err.count(f"'model' are kept in {run},") == 1
    assert not Path("model").exists()


def test_what_the_options_leave_out_is_kept_but_no_repository_and_no_cache():
    unit = ExecutorFiles(output="rest", writes=["data"]).call(None)[2]
    names = ["a", "data/b", "data/.c", ".d", "../e", ".f/HEAD", ".git/config", ".cache/g"]
    unit.hand_over({name: name.encode() for name in names}, bytes(32))
    assert contents(unit.kept_folder) == {b"data/.c", b".d", b"../e", b".f/HEAD"}
    assert unit.kept_paths[".f/HEAD"].name == "HEAD.txt"


def test_the_owner_of_a_submitted_script_can_collect_its_kept_files(state, monkeypatch):
    for name in terms.PROJECT, terms.HOME:
        (state / name).mkdir()
    monkeypatch.setattr(Path, "home", lambda: state / terms.HOME)
    monkeypatch.setenv(terms.GRANT_VARIABLE, "a grant")
    KeptFiles().keep({"model": b"weights"})
    assert list_changes(state, {}, 1 << 20, lambda: None).files[-1].path.endswith("/1/model")


def test_earlier_runs_give_way_before_a_run_loses_its_own_files(monkeypatch):
    monkeypatch.setattr(kept, "BYTES_MAX", 2 * kept.FILE_BYTES_MIN)
    earlier, _ = KeptFiles().keep({"a": b"earlier"})
    run = KeptFiles()
    first, _ = run.keep({"a": b"first"})
    assert earlier.exists()
    run.keep({"a": b"second"})
    assert not earlier.exists()
    with pytest.warns(FileNotWritten, match="'b' are lost"):
        assert run.keep({"b": b"third"}) == (None, {})
    assert contents(first.parent) == {b"first", b"second"}


def test_an_unusable_state_folder_fails_no_call(state):
    run = KeptFiles()
    run.keep({"a": b""})
    shutil.rmtree(state / "noria")
    assert run.keep({"a": b"again"})[1]["a"].read_bytes() == b"again"
    shutil.rmtree(state / "noria")
    (state / "noria").touch()
    with pytest.warns(FileNotWritten, match="cannot take them"):
        assert run.keep({"a": b""}) == (None, {})
