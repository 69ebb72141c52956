"""What `noria job submit` sends, and what it refuses before it asks anybody."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from noria import SlurmLinesIgnored
from noria.jail.usage import TOO_MUCH, disk_bytes
from noria.native.project.disk import ProjectDisk
from noria.operate.submitted.project import (
    BACKGROUND,
    LEVELS_MAX,
    NO_LEAVING,
    NO_RESUME,
    NO_SLURM,
    OWN_PYTHON,
    Project,
    read_project,
)
from noria.operate.submitted.sending import ScriptOptions
from noria.primitives.differences import Allowed
from noria.primitives.errors import BadArgument
from tests.client.files.repositories import repository, write
from tests.native.conda.channel import SUBDIR, Channel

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


def test_listed_files_stay_and_the_host_withholds_from_calls_what_this_machine_would(tmp_path: Path) -> None:
    write(tmp_path, {".noriaignore": "a *.txt"})
    content = {"sub/.noriaignore": "b.txt", "a [1].txt": "", "sub/b.txt": "", "b.txt": "", "a 1.csv": ""}
    (base := tmp_path / "study").mkdir()
    write(base, {"credentials.json": "", "a [2]": Path("credentials.json")})
    source = (found := project(base, content)).source
    assert sent(found) == {".noriaignore", "main.py", "sub/", "b.txt", "a 1.csv", "credentials.json", "a [2]"}
    assert "the entries of .noriaignore stay here: a [1].txt, sub/b.txt" in found.lines
    (host := tmp_path.parent / f"{tmp_path.name}-host").mkdir()
    write(host, {one.path: b"".join(map(source.read, one.chunks)).decode() for one in source.folder.entries})
    withheld = {name for name in sent(found) if ProjectDisk(host).standing(f"{host}/{name}") == "withheld"}
    assert withheld == {".noriaignore", "credentials.json", "a [2]"}
    with pytest.raises(BadArgument, match=r"'sub/b.txt': it is listed in .*sub/.noriaignore.*that list$"):
        project(base, {}, files=["sub/b.txt"])


def test_an_import_sends_no_listed_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(tmp_path, {"src/ward/__init__.py": "", "src/ward/a.csv": "", "src/ward_keys.py": ""})
    monkeypatch.syspath_prepend(tmp_path / "src")
    found = project(tmp_path, {".noriaignore": "*.csv\n*_keys.py", "main.py": "import ward"})
    assert sent(found) == {".noriaignore", "main.py", "src/ward/__init__.py"} | sent(found) & {
        "ward/__init__.py"
    }
    with pytest.raises(BadArgument, match=r"ward_keys.py: it is listed"):
        project(tmp_path, {"main.py": "import ward_keys"})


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


def test_git_decides_what_is_ignored(tmp_path: Path) -> None:
    repository(tmp_path, {".gitignore": "*.csv", "kept.csv": "", "other.csv": ""}, ["kept.csv"])
    assert sent(project(tmp_path, {})) == {"main.py", "kept.csv"}


def test_files_admits_a_link_and_a_secret(tmp_path: Path) -> None:
    write(tmp_path, {"store/a": "", "store/id": KEY, "study/data": tmp_path / "store"})
    with pytest.raises(BadArgument, match=r"data/id.*very file in --files"):
        project(tmp_path / "study", {}, files=["data"])
    assert sent(project(tmp_path / "study", {}, files=["data", "data/id"])) == {
        "main.py",
        "data/a",
        "data/id",
    }


@pytest.mark.parametrize(
    ("content", "argv", "words"),
    [
        ({"id": KEY}, ["main.py"], "private key"),
        ({"tmp/a": ""}, ["main.py"], "list it in .gitignore"),
        ({".gitignore": "main.py"}, ["main.py"], "--files main.py"),
        ({".gitignore": "own.py", "own.py": "", "main.py": "import own"}, ["main.py"], "ignored.*--files"),
        ({}, ["other.py"], "other.py does not exist in"),
        ({}, ["python", "-u", "other.py"], "other.py does not exist in"),
        ({".hidden/a.sh": ""}, [".hidden/a.sh"], "would not be sent"),
        ({}, ["sh main.py"], "separate its words"),
        ({}, ["SEED=1", "main.py"], "--env"),
        ({}, ["bash"], "needs a script"),
        ({}, ["echo", ":::", "a"], "GNU parallel"),
        ({"job.sh": "conda activate study"}, ["job.sh"], "add --conda"),
        ({"notes.txt": "a"}, ["./notes.txt"], "no #! line"),
        ({"main.py": 'print("a"'}, ["main.py"], "syntax error.*line 1"),
        ({"main.py": "return"}, ["python3", "-u", "main.py"], "syntax error"),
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
    found = project(
        tmp_path, {"main.py": "from noria import Executor\nimport helper\n", "helper.py": "import xlrd\n"}
    )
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


@pytest.mark.parametrize(
    ("name", "line", "start", "program"),
    [
        ("a.sh", "#!/bin/bash -e", ["/bin/bash", "-e"], ""),
        ("a.sh", "#!/usr/bin/env zsh", ["zsh"], "zsh"),
        ("a.sh", "", ["bash"], "bash"),
        ("my run.py", "", ["python3"], ""),
        ("a.py", "#!/home/ada/env/bin/python -O", ["python3", "-O"], ""),
        ("a.py", "#!/usr/bin/env -S python3 -W 'ignore:a b'", ["python3", "-W", "ignore:a b"], ""),
        ("analyse", "#!/usr/bin/env Rscript", ["Rscript"], "Rscript"),
    ],
)
def test_the_first_line_chooses_the_interpreter(
    tmp_path: Path, name: str, line: str, start: list[str], program: str
) -> None:
    for word in name, f"./{name}", str(tmp_path / name):
        found = project(tmp_path, {name: f"{line}\n"}, [word, "a b", "|", "new.py"])
        assert (found.command, found.program) == ((*start, name, "a b", "|", "new.py"), program)


@pytest.mark.parametrize("line", ["#!/bin/bash", "#!/usr/bin/env bash", ""])
def test_a_script_for_bash_prints_what_it_does_at_home(tmp_path: Path, line: str) -> None:
    found = project(tmp_path, {"loop.sh": f"{line}\necho {{1..3}}\n"}, ["./loop.sh"])
    assert subprocess.check_output(found.command, cwd=tmp_path) == b"1 2 3\n"
    assert found.warnings == []


def test_only_the_sent_copies_of_scripts_get_unix_line_ends(tmp_path: Path) -> None:
    content = {
        "job.sh": "\ufeff#!/bin/bash\r\n. ./settings\r\nwc -c a.csv sample.sh\r\nbash $STEP.sh\r\n./tool\r\n",
        "settings": "STEP=computed\r\n",
        "computed.sh": "echo one \\\r\n two\r\n",
        "tool": "#!/usr/bin/env python3\r\nprint(3)\r\n",
        "a.csv": "a\r\n",
        "sample.sh": "a\r\n",
    }
    found = project(home := tmp_path / "home", content, ["job.sh"])
    (host := tmp_path / "host").mkdir()
    for entry in found.source.folder.entries:
        (host / entry.path).write_bytes(b"".join(map(found.source.read, entry.chunks)))
        (host / entry.path).chmod(0o755)
    printed = subprocess.check_output(found.command, cwd=host, text=True)
    assert printed == "3 a.csv\n3 sample.sh\n6 total\none two\n3\n"
    assert {name: (home / name).read_bytes().decode() for name in content} == content


@pytest.mark.parametrize(("program", "code"), [("bash", "python -m xlrd\r\n"), ("python", "import xlrd\n")])
def test_a_script_on_standard_input_gets_its_packages(tmp_path: Path, program: str, code: str) -> None:
    found = read_project(tmp_path, [program], (), (), standard_input=code.encode())
    assert found.input.decode() == code.replace("\r", "")
    assert [pin.partition("==")[0] for pin in found.packages] == ["xlrd"]


def test_a_script_that_leaves_a_process_running_is_told_of_the_cost(tmp_path: Path) -> None:
    assert project(tmp_path, {"a.sh": "nohup make > log 2>&1 &\n"}, ["a.sh"]).warnings == [BACKGROUND]
    assert project(tmp_path, {"a.sh": "make &\nmake &&\nwait\n"}, ["a.sh"]).warnings == []


def test_a_project_is_refused_exactly_if_it_is_too_deep_for_a_host(tmp_path: Path) -> None:
    base = tmp_path / "project"
    assert len(sent(project(base, {"d/" * LEVELS_MAX + "x": ""}))) == 2
    assert disk_bytes([tmp_path]) < TOO_MUCH
    with pytest.raises(BadArgument, match="more than 127 levels"):
        project(base, {"d/" * LEVELS_MAX + "d/x": ""})
    assert disk_bytes([tmp_path]) == TOO_MUCH


def test_a_compiled_program_runs_by_itself(tmp_path: Path) -> None:
    shutil.copy("/bin/echo", tmp_path / "my tool")
    found = project(tmp_path, {}, ["./my tool", "a"])
    assert (found.command, found.program) == (("./my tool", "a"), "")


def test_a_python_script_without_a_suffix_gets_its_packages(tmp_path: Path) -> None:
    found = project(tmp_path, {"sweep": "#!/usr/bin/env python3\nimport xlrd\n"}, ["./sweep"])
    assert [pin.partition("==")[0] for pin in found.packages] == ["xlrd"]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.py", "import os\nos.environ.get('SEED', 'HOME'), os.getenv('UNSET')"),
        ("a.sh", "cd $PWD/${SEED:-0}"),
    ],
)
def test_a_variable_is_sent_or_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, text: str
) -> None:
    monkeypatch.setenv("SEED", "42")
    [warning] = project(tmp_path, {name: text}).warnings
    with pytest.raises(BadArgument, match="--env SEED"):
        project(tmp_path, {}, [name])
    assert warning.endswith("does not get: SEED. Send each that it needs, as with --env SEED")
    found = read_project(tmp_path, [name], (), (), ["SEED", "MODE=a=b", "EMPTY="])
    assert (found.variables, found.warnings) == ({"SEED": "42", "MODE": "a=b", "EMPTY": ""}, [])


@pytest.mark.parametrize("entry", ["NOT_SET_HERE", "PATH", "NORIA_NODE=secret", "=secret", "A=secret\udc80"])
def test_a_wrong_variable_is_refused_without_its_value(tmp_path: Path, entry: str) -> None:
    with pytest.raises(BadArgument, match="--env") as caught:
        read_project(tmp_path, ["true"], (), (), [entry])
    assert "secret" not in str(caught.value)


def test_slurm_s_lines_are_named_and_joblib_is_not_told_to_resume(tmp_path: Path) -> None:
    content = {"main.py": "import noria.joblib\n", "job.sh": "#!/bin/sh\n#SBATCH --time 10\n"}
    assert project(tmp_path, content, ["job.sh"]).warnings == [f"job.sh {NO_SLURM}"]


def test_a_slurm_array_needs_its_index(tmp_path: Path) -> None:
    with pytest.raises(SlurmLinesIgnored, match="--allow SlurmLinesIgnored"):
        project(tmp_path, {"job.sh": "#!/bin/sh\n#SBATCH --array 1-9\n"}, ["job.sh"])
    for env, allow in (["SLURM_ARRAY_TASK_ID=1"], []), ([], ["SlurmLinesIgnored"]):
        assert read_project(tmp_path, ["job.sh"], (), (), env, None, Allowed(allow)).warnings


def test_a_link_out_of_the_folder_has_a_remedy_for_scripts(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("/bin/sh")
    with pytest.raises(BadArgument, match="Remedy: name it in --files; or list"):
        project(tmp_path, {})


def test_a_conda_lock_travels_with_its_file_even_if_it_is_ignored(tmp_path: Path) -> None:
    files = ["a.yml", "envs/b.yml", "envs/c.yml", "private.yml"]
    locks = [f"{name}.linux-64.lock" for name in files] + ["a.yml.linux-64-cuda.lock", "poetry.lock"]
    content = dict.fromkeys(files + locks, "") | {".gitignore": "*.lock\nenvs/\nprivate.yml\n"}
    found = project(tmp_path, content, files=["envs/b.yml"])
    assert sent(found) == {"main.py", *files[:2], *locks[:2], "a.yml.linux-64-cuda.lock"}


@pytest.mark.long
def test_conda_makes_and_sends_the_lock_and_gives_its_variables(tmp_path: Path, monkeypatch) -> None:
    base = tmp_path / "project"
    text = "channels: [tiny]\ndependencies: [python]\nvariables: {A: file, B: file}\n"
    project(base, {"env.yml": text, ".gitignore": "*.lock"})
    monkeypatch.chdir(base)
    with Channel(tmp_path / "channel") as channel:
        line = channel.add("python")
        monkeypatch.setenv("NORIA_CONDA_CHANNELS", channel.option)
        monkeypatch.setenv("CONDA_SUBDIR", SUBDIR)
        found = read_project(base, ["main.py"], (), (), ["B=option"], "env.yml")
    assert (found.conda, found.variables) == ((line,), {"A": "file", "B": "option"})
    assert f"env.yml.{SUBDIR}.lock" in sent(found)
    assert found.warnings == [OWN_PYTHON]
    for name in "", "absent.yml":
        with pytest.raises(BadArgument, match="--conda"):
            read_project(base, ["main.py"], (), (), (), name)
