"""What `noria job submit` sends, and what it refuses before it asks anybody."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from noria.operate.submitted.project import NO_LEAVING, NO_RESUME, Project, read_project
from noria.operate.submitted.sending import ScriptOptions
from noria.primitives.errors import BadArgument

SCRIPT = "from noria import NativeExecutor\nNativeExecutor(resume='sweep')\n"
KEY = "-----BEGIN " + "PRIVATE KEY-----\nMIIE\n"


def project(
    base: Path, content: dict[str, str], argv: Sequence[str] = ("main.py",), files: Sequence[str] = ()
) -> Project:
    for name, text in ({"main.py": SCRIPT} | content).items():
        (base / name).parent.mkdir(parents=True, exist_ok=True)
        (base / name).write_text(text)
    return read_project(base, argv, files, ())


def sent(found: Project) -> set[str]:
    return {entry.path for entry in found.source.folder.entries}


def test_ignored_and_hidden_files_stay_and_are_named(tmp_path: Path) -> None:
    content = {
        ".gitignore": "*.log\ndata/\nserver.pem\n",
        ".env": "",
        "a.log": "",
        "data/big": "",
        "server.pem": KEY,
        "env/pyvenv.cfg": "",
        "docs/.gitignore": "!kept.log\n",
        "docs/kept.log": "",
        "docs/other.log": "",
    }
    found = project(tmp_path, content)
    assert sent(found) == {"main.py", "docs/kept.log"}
    assert found.lines[1].endswith("a.log, data, docs/other.log, env, server.pem")
    assert ".env" in found.lines[2]
    assert found.command == ("python3", "main.py")
    assert found.warnings == []


def test_files_sends_only_the_named_part_of_an_ignored_folder(tmp_path: Path) -> None:
    content = {".gitignore": "data/\n", "data/a/one": "", "data/b": ""}
    assert sent(project(tmp_path, content, files=["data/a"])) == {"main.py", "data/a/one"}


def test_the_repository_s_rules_count_unless_they_list_the_whole_folder(tmp_path: Path) -> None:
    (tmp_path / ".git").mkdir()
    (tmp_path / ".gitignore").write_text("runs/\n*.tmp\n")
    assert sent(project(tmp_path / "runs/one", {"a.tmp": ""})) == {"main.py"}


@pytest.mark.parametrize(
    ("content", "argv", "words"),
    [
        ({"id": KEY}, ["main.py"], "private key"),
        ({"tmp/a": ""}, ["main.py"], "list it in .gitignore"),
        ({".gitignore": "main.py"}, ["main.py"], "--files main.py"),
        ({}, ["other.py"], "other.py"),
        ({"main.py": "import no_such_package"}, ["main.py"], "no_such_package"),
    ],
)
def test_a_folder_that_cannot_work_is_refused(
    tmp_path: Path, content: dict[str, str], argv: list[str], words: str
) -> None:
    with pytest.raises(BadArgument, match=words):
        project(tmp_path, content, argv)


def test_the_home_folder_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    with pytest.raises(BadArgument, match="home folder"):
        project(tmp_path, {})


def test_imports_become_packages_and_a_missing_resume_warns(tmp_path: Path) -> None:
    found = project(tmp_path, {"main.py": "import noria\nimport helper\n", "helper.py": "import xlrd\n"})
    assert [pin.partition("==")[0] for pin in found.packages] == ["xlrd"]
    assert found.warnings == [NO_RESUME]


def test_a_command_needs_its_program_on_the_host(tmp_path: Path) -> None:
    found = project(tmp_path, {}, ["make", "all"])
    assert (found.command, found.program) == (("make", "all"), "make")


@pytest.mark.parametrize(
    ("budget", "time_limit", "memory", "flag"),
    [
        ("0 NOR", "1h", "1 GiB", "--budget"),
        (None, "15d", "1 GiB", "--time-limit"),
        (None, "1h", "x", "--memory"),
    ],
)
def test_a_wrong_option_is_named(budget: str | None, time_limit: str, memory: str, flag: str) -> None:
    with pytest.raises(BadArgument, match=flag):
        ScriptOptions.parse(None, budget, time_limit, memory)


def test_a_script_that_leaves_its_calls_is_warned(tmp_path: Path) -> None:
    code = "from noria import NativeExecutor\nNativeExecutor(resume='sweep', detach='1d').leave()\n"
    assert project(tmp_path, {"main.py": code}).warnings == [NO_LEAVING]
