"""A restart sets a script's files aside, and its saved calls get theirs back instead of running again."""

import shutil
from pathlib import Path

import msgspec
import pytest

from noria import LocalExecutor, NativeExecutor
from noria.jail.driver import terms
from noria.jail.driver.store import DriverFolder
from noria.jail.project.mounting import project_problem
from noria.work.folders import CACHE_VARIABLE, cache_folder
from tests.cli.command import noria
from tests.native.jails import require_jail

pytestmark = pytest.mark.filterwarnings("ignore:an earlier executor has made")


@pytest.fixture
def folder(tmp_path, monkeypatch):
    """The folder of a script that was sent no files. The test runs in its project."""
    made = DriverFolder(tmp_path)
    for name in terms.PROJECT, terms.HOME:
        (made.kept / name).mkdir(parents=True)
    (tmp_path / terms.SENT_FILE).write_text("{}")
    monkeypatch.chdir(made.kept / terms.PROJECT)
    monkeypatch.setattr(Path, "home", lambda: made.kept / terms.HOME)
    monkeypatch.setenv(terms.PROJECT_VARIABLE, str(Path.cwd()))
    return made


def append(name, text):
    with Path(name).open("a") as file:
        file.write(text)


def work(number, table):
    Path(f"out/{number}").parent.mkdir(exist_ok=True)
    Path(f"out/{number}").write_text("work")
    if table:
        append(table, f"{number}\n")
    return number


def sweep(make, count, table, *, interferes=False, **options):
    """Be a script whose calls write files, and which appends to its own table. Return the reused calls."""
    append("shared", "head\n")
    reused = []
    with make(1, resume="sweep", **options) as executor:
        for number in range(count):
            future = executor.submit(work, number, table)
            append("shared" if interferes else "own", f"got {future.result()}\n")
            reused += [number] * future.is_reused
    return reused


@pytest.mark.long
@pytest.mark.parametrize("way", ["view", "output", "writes", "sandbox"])
def test_saved_calls_do_not_run_again_and_no_row_is_doubled(folder, way, request):
    require_jail()
    if way == "view":
        request.getfixturevalue("project_view")
        if problem := project_problem():
            pytest.skip(problem)
    make = LocalExecutor if way == "sandbox" else NativeExecutor.local
    table = "" if way == "output" else "shared"
    options = {"view": {}, "output": {"output": "results"}}.get(
        way, {"files": ["shared"], "writes": ["shared", "out/"]}
    )
    for start, count in enumerate([2, 1, 3], 1):
        reused = sweep(make, count, table, **options)
        assert reused == {1: [], 2: [0], 3: [0, 1]}[start]
        if start < 3:
            folder.set_aside(start, 1 << 20)
    assert Path("own").read_text() == "got 0\ngot 1\ngot 2\n"
    assert Path("shared").read_text() == "head\n" + "0\n1\n2\n" * bool(table)
    assert sorted(path.name for path in Path().rglob("out/*")) == ["0", "1", "2"]


@pytest.mark.long
@pytest.mark.usefixtures("project_view")
def test_calls_run_again_if_the_script_has_added_rows_between_theirs(folder):
    require_jail()
    sweep(NativeExecutor.local, 2, "shared", interferes=True)
    folder.set_aside(1, 1 << 20)
    assert sweep(NativeExecutor.local, 2, "shared", interferes=True) == []
    assert Path("shared").read_text() == "head\n0\ngot 0\n1\ngot 1\n"


@pytest.mark.long
@pytest.mark.parametrize("is_native", [False, True])
def test_a_command_resumes(folder, is_native):
    require_jail()
    words = ["--native", "--", "touch", "{}"] if is_native else ["--output", "all.jsonl", "touch.py"]
    # With a new cache, the sandbox would compile its runtime for a minute.
    variables = {"HOME": str(Path.home()), CACHE_VARIABLE: str(cache_folder())}
    for start in 1, 2:
        folder.set_aside(start - 1, 1 << 20)
        Path("lines").write_text("1\n2\n")
        Path("touch.py").write_text("def main(name):\n    open(str(name), 'w').close()")
        options = "--local", "--map", "lines", "--output-dir", "out"
        done = noria("job", "run", *options, *words, environment=variables)
    assert "2 done before" in done.stderr
    assert [Path("out", name).exists() for name in "12"] == [True, True]


def test_a_workflow_keeps_its_files_and_no_link_is_followed(folder, tmp_path):
    (outside := tmp_path / "outside").mkdir()
    (outside / "a").write_text("theirs")
    sent = {"linked/": b"", "linked/a": b"sent", "flow/": b"", "flow/used up": b"sent"}
    (tmp_path / terms.SENT_FILE).write_bytes(msgspec.json.encode(sent))
    Path("linked").symlink_to(outside)
    Path("flow/.snakemake/locks").mkdir(parents=True)
    Path("flow/result").touch()
    Path("closed").mkdir(0)
    assert folder.set_aside(1, 1 << 20) == {"linked/", "linked/a"}
    assert sorted(map(str, Path().rglob("*"))) == ["flow", "flow/.snakemake", "flow/result"]
    assert (folder.interrupted(1) / "project/linked").is_symlink()

    shutil.rmtree("flow")
    Path("a").write_text("mine")
    folder.interrupted(2).symlink_to(outside)
    folder.set_aside(2, 1 << 20)
    shutil.rmtree(folder.interrupted(1))
    (Path.home() / terms.UNPLACED / "1").mkdir(parents=True)
    assert folder.make_room(1 << 20, 3) == 0 < folder.make_room(1, 3)
    assert [path.read_text() for path in outside.iterdir()] == ["theirs"]
