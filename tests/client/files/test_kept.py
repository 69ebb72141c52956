"""Written files that have no other place go to the state folder."""

import shutil
import tempfile
import warnings
from pathlib import Path

import pytest

from noria import FileNotWritten, LocalExecutor
from noria.client.files import kept
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.kept import KeptFiles, kept_runs
from noria.jail.driver import terms
from noria.jail.driver.requests import list_changes
from noria.primitives.differences import Allowed
from tests.cli.command import noria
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
    listed = list_changes(state, {}, 1 << 20, lambda: None).files[-1].path
    assert Path(listed).match(f"{terms.UNPLACED}/*/1/model")


def test_ended_runs_give_way_before_a_call_fails_for_its_lost_files(monkeypatch):
    monkeypatch.setattr(kept, "BYTES_MAX", 3 * kept.FILE_BYTES_MIN)
    going, ended, run = KeptFiles(), KeptFiles(), KeptFiles()
    in_use, earlier = (each.keep({"a": b"earlier"})[0] for each in (going, ended))
    ended.close()
    first, _ = run.keep({"a": b"first"})
    assert earlier.exists()
    run.keep({"a": b"second", "b": b"third"})
    assert (in_use.exists(), earlier.exists()) == (True, False)
    with pytest.raises(FileNotWritten, match=r"'b' are lost.*--allow FileNotWritten"):
        run.keep({"b": b"fourth"})
    assert contents(first.parent) == {b"first", b"second", b"third"}


def test_a_call_whose_files_are_lost_still_delivers_the_others_and_may_be_allowed(monkeypatch):
    monkeypatch.setattr(kept, "BYTES_MAX", 0)
    with pytest.raises(FileNotWritten):
        ExecutorFiles(output="rest").call(None)[2].hand_over({".a": b"lost", "b": b"saved"}, bytes(32))
    assert contents("rest") == {b"saved"}
    with pytest.warns(FileNotWritten, match="are lost"):
        assert KeptFiles(Allowed.of("FileNotWritten")).keep({"a": b""}) == (None, {})


def test_a_deleted_or_unusable_state_folder_loses_no_new_file(state, tmp_path, monkeypatch):
    run = KeptFiles()
    run.keep({"a": b""})
    shutil.rmtree(state / "noria")
    assert run.keep({"a": b"again"})[1]["a"].read_bytes() == b"again"
    shutil.rmtree(state / "noria")
    (state / "noria").touch()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    assert KeptFiles().keep({"a": b"elsewhere"})[1]["a"].read_bytes() == b"elsewhere"


@pytest.mark.long
def test_the_sandbox_keeps_a_failed_calls_files_and_returns_those_of_the_projects_tmp(capsys):
    def train(log, fails):
        Path("tmp/inner").mkdir(parents=True)
        log.write_text(f"log {fails}")
        if fails:
            Path("model").write_text("weights")
            raise ValueError

    with LocalExecutor(1, output="rest") as executor, warnings.catch_warnings(action="error"):
        executor.submit(train, Path("tmp/inner/log"), fails=False).result()
        assert isinstance(executor.submit(train, Path("tmp/inner/log"), fails=True).exception(), ValueError)
    [run] = kept_runs()
    assert (Path("rest/tmp/inner/log").read_text(), contents(run)) == ("log False", {b"log True", b"weights"})
    assert f"failed calls, such as 'model', are kept in {run}" in capsys.readouterr().err


@pytest.mark.long
def test_a_command_keeps_the_files_of_a_failed_script():
    Path("train.py").write_text("def main():\n    open('model', 'w').write('weights')\n    raise ValueError")
    assert "failed calls, such as 'model'" in noria("run", "train.py").stderr
