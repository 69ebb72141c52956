"""``writes=["."]`` leaves out what could be run as code, and the user's own Python files keep their names."""

import sys
from pathlib import Path

import pytest

from noria import FileNotWritten, NativeExecutor
from noria.client.files.delivery.differences import PROTECTED, UNSAFE
from noria.client.files.executor_files import ExecutorFiles
from tests.cli.native.folders import opened
from tests.client.files.differential import named
from tests.client.files.forged import answer, deliver, executor_files, line, state
from tests.native.jails import require_jail


def create(*names, text=""):
    for name in names:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def test_the_current_folder_needs_mirror_and_is_neither_home_nor_an_environment(monkeypatch, project):
    with pytest.raises(ValueError, match="mirror=True"):
        executor_files(writes=["."], mirror=False)
    create("pyvenv.cfg")
    with pytest.raises(ValueError, match="Python environment"):
        executor_files(writes=["."])
    for home in project, project / "data":
        monkeypatch.setenv("HOME", str(home))
        with pytest.raises(ValueError, match="home folder"):
            executor_files(writes=["."])


@pytest.mark.parametrize("action", ["write", "remove", "chmod"])
def test_no_report_changes_a_protected_path(action, monkeypatch, project):
    kept = ["lib/deep/a", "bin/a", "envs/v/bin/a", "conda/a", "prefix/a", "out/a", "script"]
    create(*kept, "envs/v/pyvenv.cfg", "conda/conda-meta/history", text="mine")
    monkeypatch.setattr(sys, "prefix", str(project / "prefix"))
    monkeypatch.setattr(sys.modules["__main__"], "__file__", "script", raising=False)
    files = ExecutorFiles([".", "envs/v", "conda"], "out", ["."], keeps_tmp=True, mirror=True)
    monkeypatch.syspath_prepend("lib")
    monkeypatch.setenv("PATH", str(project / "bin"), prepend=":")
    before = state(project)
    new = ["LIB/b", "bin/new/", "other/pyvenv.cfg"] if action == "write" else []
    notes = {"write": [], "remove": [f"r{name}" for name in kept], "chmod": [f"x{name}" for name in kept]}
    returned = [*kept, *new] if new else []
    assert answer(files.call(None)[2], line(*notes[action]), *returned) is None
    assert state(project) == before
    assert named().keys() == {name.rstrip("/") for name in (*kept, *new)}
    assert action == "chmod" or set(named().values()) == {PROTECTED}


def test_a_command_protects_its_own_files():
    create("job.txt")
    with opened("true", files=["data"], writes=["."], mirror=True) as store:
        assert list(store._places.saved(["out/a", "job.txt"])) == ["job.txt"]


def test_only_a_copy_of_sent_code_keeps_its_name_and_not_where_it_could_shadow_a_module(monkeypatch, capsys):
    create("data/a.py", "data/__init__.py")
    create("data/full.py", text="pass")
    monkeypatch.syspath_prepend(".")
    own = ["new/a.py", "new/__init__.py"]
    others = ["a.py", "json/__init__.py", "new/b.py", "new/full.py"]
    with pytest.warns(FileNotWritten, match="'a.py.txt'") as warned:
        deliver(line(), *own, *others, writes=["."])
    arrived = {str(path) for path in Path().rglob("*.py*") if path.parts[0] != "data"}
    assert arrived == {*own, *(f"{name}.txt" for name in others)}
    assert named() == dict.fromkeys(others, UNSAFE)
    assert len(warned) == 1
    assert ".py" not in capsys.readouterr().err


@pytest.mark.long
def test_a_shell_script_works_in_its_current_folder_twice():
    require_jail()
    create("a.txt", "log", "old/pkg/run.py", text="1\n")
    Path("old/pkg/run.py").chmod(0o755)
    for source, target in ("old", "new"), ("new", "newer"):
        script = f"gzip *.txt && echo 2 >> log && mv {source} {target}"
        with NativeExecutor.local(files=["."], writes=["."], mirror=True) as executor:
            future = executor.submit_command(["sh", "-c", script])
            future.result()
        assert future.paths[f"{target}/pkg/run.py"].stat().st_mode & 0o100
        create("b.txt")
    assert {path.name for path in Path().iterdir()} == {
        "a.txt.gz",
        "b.txt.gz",
        "b.txt",
        "data",
        "log",
        "newer",
    }
    assert (Path("log").read_text(), Path("newer/pkg/run.py").read_text()) == ("1\n2\n2\n", "1\n")
    assert not named()


@pytest.mark.long
def test_a_resumed_run_reuses_a_copy_of_code_and_protects_its_folder():
    require_jail()
    create("data/a.py")
    script = "mkdir -p new sweep; cp data/a.py new; date +%N > sweep/planted; date +%N > stamp"
    stamps = set()
    for _ in range(2):
        with NativeExecutor.local(files=["data"], writes=["."], mirror=True, resume="sweep") as executor:
            executor.submit_command(["sh", "-c", script]).result()
        stamps.add(Path("stamp").read_text())
    assert (len(stamps), Path("new/a.py").exists(), Path("sweep/planted").exists()) == (1, True, False)
