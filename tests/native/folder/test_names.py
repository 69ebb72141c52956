"""With ``mirror``, paths keep the user's names. Without it, Noria says if a call's own name returns."""

import os
import pickle
import subprocess
from pathlib import Path

import pytest
from joblib import Parallel, delayed, parallel_config

import noria.joblib  # noqa: F401
from noria import LocalExecutor, NativeExecutor, Pool, RunChanged
from noria.client.files.diagnostics.working_names import WorkingNameSearch
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.renaming import UNCHANGED
from noria.primitives.voice import Once
from noria.work.files.manifest import Entry, Folder
from tests.cli import command
from tests.native.jails import require_jail

SENT = Folder([Entry("data/a.csv", 0, ()), Entry("my notes/b", 0, ())])


@pytest.fixture(autouse=True)
def _files(project):
    for name in "data/a.csv", "tmp/b.csv", "../raw/c.csv", "../other/d.csv":
        Path(name).parent.mkdir()
        Path(name).write_text(name[-5])


def describe(path):
    return str(path).encode(), bytes(path.resolve()), path.read_text()


def write_name(path):
    path.write_text(str(path))
    return os.getcwd()  # noqa: PTH109 - a string


@pytest.mark.long
def test_with_mirror_paths_keep_their_names_inside_and_outside_the_project(project, capsys):
    require_jail()
    paths = [Path("data/a.csv"), project / "data/a.csv", Path("../raw/c.csv"), project.parent / "other/d.csv"]
    with Pool(1, local=True, native=True, mirror=True, writes=["out/"]) as pool:
        assert pool.map(describe, paths) == list(map(describe, paths))
        assert pool.apply(write_name, [project / "out/name"]) == str(project)
        # No manifest has a top-level tmp, so such a path has an alias, which the result loses again.
        hidden = project / "tmp/b.csv"
        assert pool.apply(lambda path: (str(path), path.read_text()), [hidden]) == (str(hidden), "b")
        view = pool.executor.options(time_limit=60)
        assert view.submit_command(["pwd"]).result() == f"{project}\n".encode()
    assert Path("out/name").read_text() == f"{project}/out/name"
    assert [line for line in capsys.readouterr().err.splitlines() if "the calls get" not in line] == []
    with parallel_config("noria", local=True, native=True, mirror=True, max_workers=1):
        assert Parallel()([delayed(os.getcwd)()]) == [str(project)]


def test_with_mirror_a_relative_path_from_another_folder_has_an_alias(project, monkeypatch):
    files = ExecutorFiles(keeps_tmp=True, mirror=True)
    monkeypatch.chdir("data")
    names = files.call(None, [Path("a.csv"), project / "data/a.csv"])[0]
    assert names == (Path("/.noria/current-folder/data/a.csv"), project / "data/a.csv")


@pytest.mark.long
def test_a_resume_folder_does_not_mix_calls_with_and_without_mirror(project):
    require_jail()
    with NativeExecutor.local(1, resume="run") as executor:
        assert executor.submit_command(["pwd"]).result() == b"/job\n"
    with (
        NativeExecutor.local(1, resume="run", mirror=True) as other,
        pytest.raises(RunChanged, match="mirror"),
    ):
        other.submit_command(["pwd"])


def test_mirror_is_refused_where_it_cannot_work(monkeypatch):
    with pytest.raises(TypeError, match="'mirror', which needs NativeExecutor"):
        LocalExecutor(mirror=True)
    with pytest.raises(TypeError, match="mirror must be True or False"):
        NativeExecutor(mirror="yes")
    monkeypatch.chdir("/")
    with pytest.raises(ValueError, match="mirror needs an ordinary folder"):
        NativeExecutor(mirror=True)


@pytest.mark.parametrize(
    ("folder", "content", "is_named"),
    [
        ("/job", b"<path>/job/data/a.csv</path>", True),
        ("/job", b'{"in": "/job/my notes/b"}', True),
        ("/job", b"file:///job/list", True),
        ("/job", b"/job\n", True),
        ("/job", pickle.dumps(["/job/data", "x"]), True),
        ("/job", b"GET /job/12 and GET /job HTTP", False),
        ("/job", b"/home/ada/job/data/a.csv", False),
        ("/.noria-work/.noria-work", b"/.noria-work/.noria-work/data/a.csv", True),
        ("", b"/data/a.csv,1", True),
        ("", b"<list></list> /data/raw old/data/a.csv", False),
    ],
)
def test_a_written_file_is_named_only_for_the_calls_own_names(folder, content, is_named, capsys):
    told = Once()
    for _ in range(2):
        WorkingNameSearch(folder, SENT, UNCHANGED, told).conclude({"list": content})
    assert capsys.readouterr().err.count("the written file 'list' holds") == is_named


@pytest.mark.long
def test_a_jails_name_in_a_result_is_named_unless_it_is_restored(project, capsys):
    require_jail()
    with NativeExecutor.local(1, files=["data"], writes=["new.txt"]) as executor:
        names = executor.submit(lambda path: [path.touch(), str(path), "x"], project / "new.txt").result()
        assert names == [None, f"{project}/new.txt", "x"]
        assert "holds" not in capsys.readouterr().err
        executor.submit(lambda: [str(Path("data/a.csv").absolute()), "x"]).result()
    assert "a result holds '/job/data/a.csv', which is wrong" in capsys.readouterr().err


@pytest.mark.long
@pytest.mark.parametrize(
    ("files", "name"),
    [(["data"], "/data/a.csv"), (["data", "../raw"], "/.noria-work/.noria-work/data/a.csv")],
)
def test_the_sandbox_names_an_absolute_path_in_a_result(files, name, project, capsys):
    with LocalExecutor(1, files=files) as executor:
        assert executor.submit(str, project / "data/a.csv").result() == f"{project}/data/a.csv"
        assert "holds" not in capsys.readouterr().err
        assert executor.submit(os.path.abspath, "data/a.csv").result() == name
    assert f"a result holds {name!r}" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("name", "mirror", "text", "words"),
    [
        ("../raw", False, "sh script.sh", "'../raw/*', or pass mirror=True"),
        ("../raw", False, "tar cf - ../raw/", "may be a link"),
        ("../raw", False, "cat ../raw/c.csv ../raw/*", ""),
        ("../raw/c.csv", False, "du ../raw/c.csv", ""),
        ("../raw", True, "find ../raw", ""),
    ],
)
def test_a_command_that_may_meet_a_link_is_told(name, mirror, text, words, capsys):
    outside = ExecutorFiles([name], keeps_tmp=True, mirror=mirror).outside
    for _ in range(2):
        outside.tell_of_links(text)
    assert [words in line for line in capsys.readouterr().err.splitlines()] == [True] * bool(words)


def test_a_function_is_told_of_a_link_only_if_it_runs_programs(capsys):
    def read():
        return list(Path("../raw").iterdir())

    def find():
        return subprocess.check_output(["find", "../raw"])

    files = ExecutorFiles(["../raw"], keeps_tmp=True)
    for function in read, find:
        files.submitted(function, (), {})[1].note_code([function])
        assert ("may be a link" in capsys.readouterr().err) == (function is find)


@pytest.mark.long
def test_a_script_of_the_command_line_is_told_of_an_absolute_name():
    Path("list.py").write_text("import os\ndef main(): return os.path.abspath('data/a.csv')")
    assert "a result holds '/data/a.csv'" in command.noria("run", "list.py", "--files", "data").stderr
