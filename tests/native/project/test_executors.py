"""How executors, views, pools and commands give their calls the project."""

import os
import subprocess
from pathlib import Path

import joblib
import pytest

import noria.joblib  # noqa: F401 - it registers the backend
from noria import CannotTravel, NativeExecutor, Pool, ProgramFailed
from noria.client.files.inputs import trees
from noria.client.files.turns import CallLine
from noria.jail.project.mounting import project_problem
from noria.native import local
from noria.native.project.choice import ONLY_NAMED
from tests.cli.command import NORIA
from tests.native.jails import require_jail

pytestmark = pytest.mark.long
FILES = {"a.txt": "a", "data/b.txt": "b", "data/c.txt": "c", "sub/d.txt": "d", "../store/e.txt": "e"}


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch, project_view):
    require_jail()
    if problem := project_problem():
        pytest.skip(problem)
    root = tmp_path / "lab" / "study"
    for name, text in {".noriaignore": "private.txt", "data/private.txt": "private", **FILES}.items():
        Path(os.path.normpath(root / name)).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    monkeypatch.chdir(root)
    return root


def read(*names):
    return "".join(Path(name).read_text() for name in names)


def write(name, text):
    Path(name).write_text(text)


def opened(**options):
    return NativeExecutor.local(1, memory="256 MiB", progress=False, **options)


def test_calls_and_commands_read_and_write_with_no_option_and_no_word(project, monkeypatch, capsys):
    monkeypatch.chdir("sub")
    with opened() as executor:
        assert executor.submit(read, "d.txt", "../a.txt", project / "data/b.txt").result() == "dab"
        write("../a.txt", "new")
        assert executor.options(time_limit=50).submit_command(["cat", "../a.txt"]).result() == b"new"
        executor.submit(write, Path("made.txt"), "made").result()
        assert list(executor.map(read, ["made.txt", Path("../data/c.txt")] * 20)) == ["made", "c"] * 20
        assert executor.submit(os.path.samefile, Path(), Path("..") / "sub").result()
    assert (read("made.txt"), capsys.readouterr().err) == ("made", "")


def test_short_calls_still_share_units_after_one_has_read_a_file():
    with opened() as executor:
        assert executor.submit(read, "a.txt").result() == "a"
        assert [one.result() for one in [executor.submit(abs, -n) for n in range(300)]] == list(range(300))
        assert executor.stats().units < 150


def test_naming_files_hides_no_other_and_sends_nothing_that_is_withheld():
    Path("link").symlink_to("data")
    Path("data/latest").symlink_to("b.txt")
    with opened(files=["data", "link/b.txt"]) as executor:
        unit = executor._backend.native.files.call(None, [Path("data/private.txt")])[2]
        assert {entry.path for entry in unit.source.folder.entries} == {"data/b.txt", "data/c.txt"}
        assert executor.submit(read, "a.txt", Path("link/b.txt"), "link/c.txt").result() == "abc"
        assert executor.submit(os.readlink, "data/latest").result() == "b.txt"
        with pytest.warns(UserWarning, match="!/data/private.txt"), pytest.raises(PermissionError):
            executor.submit(read, Path("data/private.txt")).result()


@pytest.mark.parametrize("spelled", ["{}/home/study/data", "../../home/study/data", "{}/shortcut"])
def test_a_path_through_an_outside_link_keeps_its_spelling(spelled, tmp_path):
    def extend(folder):
        (folder / "new.txt").write_text((folder / "b.txt").read_text())
        return str(folder), {folder: folder.resolve()}, sorted(folder.glob("[bc].txt"))

    (tmp_path / "home").symlink_to("lab")
    (tmp_path / "shortcut").symlink_to("lab/study/data")
    folder = Path(spelled.format(tmp_path))
    with opened() as executor:
        assert executor.submit(read, "a.txt").result() == "a"
        found = executor.submit(extend, folder).result()
        with pytest.raises((FileNotFoundError, UserWarning)):
            executor.submit(lambda path: read(path.parent / "../store/e.txt"), folder).result()
    assert (read("data/new.txt"), found) == ("b", extend(folder))


def test_a_listed_path_cannot_be_named_and_does_not_leave_without_the_view():
    write("../.noriaignore", "store")
    for name in "data/private.txt", "../store":
        with pytest.raises(CannotTravel, match="is listed in"):
            opened(files=[name])
    with opened(files=["data"], mirror=False) as executor:
        assert sorted(executor.submit(os.listdir, "data").result()) == ["b.txt", "c.txt"]


def test_a_program_of_an_environment_fails_with_a_remedy():
    with opened() as executor, pytest.raises(ProgramFailed, match="write only 'python'"):
        executor.submit_command([".venv/bin/python", "a.txt"]).result()


def test_a_path_argument_is_fixed_at_submit():
    with opened() as executor:
        unit = executor._backend.native.files.call(None, [Path("a.txt"), Path("data")])[2]
    assert [entry.path for entry in unit.source.folder.entries] == ["a.txt"]


def test_an_outside_folder_is_seen_only_once_it_is_named(project):
    with opened() as executor:
        with pytest.raises(UserWarning, match="store', which lies outside"):
            executor.submit(os.path.exists, "../store/e.txt").result()
        assert executor.submit(os.listdir, Path("../store")).result() == ["e.txt"]
        assert executor.submit(read, project.parent / "store/e.txt").result() == "e"
        executor.options(files=["../store"]).submit(write, "../store/f.txt", "f").result()
    assert read("../store/f.txt") == "f"


def test_a_named_folder_that_is_too_large_to_send_is_served(monkeypatch):
    monkeypatch.setattr(trees, "FILES_MAX", 0)
    Path("big").symlink_to(Path("../store").resolve())
    with opened(files=["big"]) as executor:
        assert executor.submit(read, "big/e.txt").result() == "e"


def test_calls_may_replace_the_files_that_their_neighbours_were_sent():
    def count(path):
        path.write_text(str(int(path.read_text()) + 1))

    write("count", "0")
    with opened(files=["data"]) as executor:
        changes = [
            executor.submit(write, "data/b.txt", "B"),
            *(executor.submit(count, Path("count")) for _ in "123"),
        ]
        assert [future.result() for future in changes] == [None] * 4
    assert read("count", "data/b.txt") == "3B"


def test_with_writes_nothing_else_enters_the_project():
    with opened(writes=["out/"]) as executor, pytest.warns(UserWarning, match="stray"):
        executor.submit_command(["sh", "-c", "cp a.txt out/a; cp a.txt stray"]).result()
    assert (read("out/a"), Path("stray").exists()) == ("a", False)


def test_a_comparison_sees_the_project_and_changes_nothing():
    def note(name):
        with Path("noted").open("a") as file:
            file.write("x")
        return read(name)

    write("noted", "")
    with opened() as executor:
        assert executor.estimate(note, ["a.txt"], compare=True).calls == 1
    assert read("noted") == "x"  # That is the run outside the jail.


def test_after_a_comparison_a_shutdown_still_cancels_the_calls_that_wait_for_their_turn(monkeypatch):
    cancelled = []
    monkeypatch.setattr(CallLine, "cancel", lambda line, **_: cancelled.append(line))
    with opened() as executor:
        executor.estimate(read, ["a.txt"], compare=True)
        executor.shutdown(cancel_futures=True)
    assert executor._backend.project_return.line in cancelled


def test_pools_and_joblib_see_the_project():
    with Pool(1, native=True, local=True, progress=False) as pool:
        assert pool.map(read, ["a.txt", "data/b.txt"]) == ["a", "b"]
    with joblib.parallel_config(backend="noria", native=True, local=True, progress=False):
        joblib.Parallel()(joblib.delayed(write)(f"out-{n}", str(n)) for n in range(4))
    assert read(*(f"out-{n}" for n in range(4))) == "0123"


@pytest.mark.parametrize("cause", ["mirror", "variable", "home", "no FUSE"])
def test_without_the_view_a_program_is_told_once_unless_the_user_chose_that(
    cause, project, monkeypatch, capsys
):
    if cause == "variable":
        monkeypatch.setenv("NORIA_PROJECT", "off")
    elif cause == "home":
        monkeypatch.setenv("HOME", str(project))
    elif cause == "no FUSE":
        monkeypatch.setattr(local.LocalJob, "project_problem", lambda *_: "it has no FUSE")
    with opened(mirror=cause != "mirror") as executor:
        assert [executor.submit_command(["ls"]).result() for _ in range(2)] == [b"", b""]
    assert capsys.readouterr().err.count(ONLY_NAMED) == (cause in ("home", "no FUSE"))


def test_the_command_line_sees_the_project():
    def run(*words):
        command = [*NORIA, "job", "run", "--native", "--local", *words]
        return subprocess.run(command, capture_output=True, text=True, timeout=100, stdin=subprocess.DEVNULL)

    write("lines", "a.txt\ndata/b.txt\n")
    done = run("--files", "sub", "--map", "lines", "--", "sh", "-c", 'tee "$0.copy" < "$0"', "{}")
    assert (done.stdout, read("a.txt.copy", "data/b.txt.copy")) == ("ab", "ab"), done
    assert run("--no-mirror", "--", "ls").stdout == ""
    assert "--files names 'missing'" in run("--files", "missing", "--", "ls").stderr
