"""The check that `job run --native` and `job submit` share, and the copies of scripts that it makes."""

import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from noria.native.commands.checks import CommandCheck, check_words
from noria.native.commands.shell_scripts import adapted
from noria.primitives.errors import BadArgument
from tests.cli.command import NORIA
from tests.native.jails import require_jail

ACTIVATIONS = [
    "source ~/miniconda3/etc/profile.d/conda.sh\nconda activate study",
    '. "$(conda info --base)/etc/profile.d/conda.sh" && conda activate base && conda activate "study"',
    'eval "$(/opt/conda/bin/conda shell.bash hook)"; conda deactivate; conda activate ~/envs/study',
    "module load Anaconda3/2024.02\nsource activate study",
    "source $HOME/miniforge3/bin/activate study",
    "source ~/.bashrc\nif true; then mamba activate study; fi",
    'eval "$(micromamba shell hook --shell bash)"\nmicromamba activate study  # ours',
    "conda run --no-capture-output -n study true",
]


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def checked(command: str, files: dict[str, str], **options) -> CommandCheck:
    for name, text in files.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(text)
    check = CommandCheck(**options)
    check_words(words := shlex.split(command), check.base)
    check.run(words, is_own_python=True)
    return check


def run_adapted(code: str, shell: str = "bash", prefix: str = "/prefix") -> subprocess.CompletedProcess[str]:
    Path("copy").write_bytes(adapted(f"#!/bin/sh\nset -eu\n{code}\n".encode()))
    variables = {"PATH": os.defpath, "HOME": "/nowhere", "TMPDIR": ".", "CONDA_PREFIX": prefix}
    return subprocess.run([shell, "copy", "argument"], env=variables, capture_output=True, text=True)


@pytest.mark.parametrize(
    ("command", "data", "words"),
    [
        ("A=1 make", b"", "--env"),
        ("bash -euo pipefail", b"\n", "needs a script"),
        ("python3 -", b"", "needs a script"),
        ("python3", b"print(", "syntax error"),
        ("python3 -u broken.py", b"", "syntax error"),
        ("bash absent.sh", b"", "does not exist"),
        ("./absent", b"", "does not exist"),
        ("bash -s", b"echo $RATE", "--env RATE"),
        ("sh", b"conda activate a", "add --conda"),
        ("bash -lc 'conda activate a; make'", b"", "add --conda"),
    ],
)
def test_a_command_that_cannot_work_is_refused(command: str, data: bytes, words: str, monkeypatch) -> None:
    monkeypatch.setenv("RATE", "5")
    with pytest.raises(BadArgument, match=words):
        checked(command, {"broken.py": "print("}, input=data)


@pytest.mark.parametrize("lines", ACTIVATIONS)
def test_an_activation_works_with_conda_and_is_refused_without(lines: str) -> None:
    files = {"jobs/job.sh": 'source "$(dirname "$0")/setup"', "jobs/setup": lines}
    with pytest.raises(BadArgument, match=r"jobs/setup uses the conda environment 'study'.*--conda FILE"):
        checked("bash jobs/job.sh", files)
    assert list(checked("bash jobs/job.sh", files, has_conda=True).scripts) == ["jobs/setup"]
    for shell in "bash", "sh":
        done = run_adapted(f"{lines}\necho $1", shell)
        assert (done.stdout, done.stderr) == ("argument\n", "")
    assert run_adapted(lines, prefix="").returncode == 1


@pytest.mark.parametrize(
    "text",
    [
        "# conda activate a",
        "echo 'first run conda activate a'",
        "source .venv/bin/activate 2>&1",
        "source ~/conda-study/.venv/bin/activate",
        "source scripts/conda.sh",
    ],
)
def test_other_text_is_no_activation(text: str) -> None:
    assert checked("bash job.sh", {"job.sh": text}).scripts == {}


def test_a_file_that_only_begins_like_bashrc_is_still_read() -> None:
    assert adapted(b"conda activate a\n. ./.bashrc_lab\n").endswith(b"\n. ./.bashrc_lab\n")


@pytest.mark.parametrize(
    ("start", "piece", "count"),
    [("(", "-a/sh ", 30), ("source ", "conda/", 30_000), ("echo ", "{a", 100_000), ("echo ", "${", 100_000)],
)
def test_a_long_line_does_not_make_the_check_hang(start: str, piece: str, count: int) -> None:
    files = {"job.sh": f"conda activate a\n{start}{piece * count} z rows", "rows": ""}
    assert list(checked("bash job.sh", files, has_conda=True).scripts) == ["job.sh"]


@pytest.mark.parametrize("second", ["conda activate b", "conda activate base", "./other.sh"])
def test_two_environments_are_refused(second: str) -> None:
    files = {"job.sh": f"conda activate a\n{second}", "other.sh": "source activate b"}
    with pytest.raises(BadArgument, match=r"environments 'a' .* and 'b"):
        checked("bash job.sh", files, has_conda=True)


def test_the_steps_of_a_script_may_have_environments_of_their_own() -> None:
    steps = "".join(f"noria job run --native --conda {name}.yml \\\n -- bash {name}.sh\n" for name in "ab")
    files = {"job.sh": steps, "a.sh": "conda activate a", "b.sh": ". ./setup", "setup": "conda activate b"}
    assert checked("bash job.sh", files).scripts == {}


def test_a_computed_second_environment_ends_the_script() -> None:
    code = "set +e; for name in a a b; do conda activate $name; echo $name; done"
    assert checked("bash job.sh", {"job.sh": code}, has_conda=True).scripts
    done = run_adapted(code)
    assert (done.returncode, done.stdout) == (1, "a\na\n")
    assert "cannot activate b" in done.stderr


@pytest.mark.parametrize(
    ("command", "run"),
    [
        ("timeout 5 bash -e a.sh rows", ["a.sh"]),
        ("sh -c 'cd sub && nohup ./b.sh &'", ["sub/b.sh"]),
        ("sh -c 'for each in sub/*.sh; do . $each; done'", ["sub/b.sh"]),
        ("sh -c '. ./rows'", ["rows"]),
        ("python3 start.py", ["a.sh"]),
        ("sha256sum a.sh", []),
        ("jq . rows", []),
        ("grep source rows", []),
        ("""python3 -c 'settings.get("source", "rows")'""", []),
        ("sh -c 'echo cat | bash -s rows'", []),
        ("sh -c 'for each in rows; do wc $each; done'", []),
    ],
)
def test_only_a_file_that_is_run_gets_a_copy(command: str, run: list[str]) -> None:
    files = dict.fromkeys(["a.sh", "sub/b.sh", "rows"], "true\r\n") | {
        "start.py": 'run(["bash", "a.sh"])\r\n'
    }
    assert checked(command, files).scripts == dict.fromkeys(run, b"true\n")


@pytest.mark.parametrize(
    ("data", "copy"),
    [
        ("echo é\r\n".encode("utf-16"), "echo é\n".encode()),
        (b"\xef\xbb\xbf#!/bin/sh\necho \xff\n", b"#!/bin/sh\necho \xff\n"),
        (b"#!/usr/bin/perl\r\n__DATA__\r\n", b"#!/usr/bin/perl\n__DATA__\r\n"),
        (b"cat <<E\na\r\nE\n", None),
        (b"#!/bin/sh\r\nexit\r\n\0archive\r\n", None),
    ],
)
def test_a_copy_keeps_the_data_in_a_script(data: bytes, copy: bytes | None) -> None:
    assert adapted(data) == (copy or data)


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="jails need Linux")
@pytest.mark.parametrize("options", [[], ["--no-mirror", "--files", "job.sh", "--files", "lib"]])
def test_a_call_runs_the_copies_with_its_input_and_resumes(options: list[str], project_view) -> None:
    require_jail()
    Path("job.sh").write_bytes(b"#!/bin/bash\r\nsource lib\r\necho $WORD $(cat) $RANDOM$RANDOM\r\n")
    Path("lib").write_bytes(b"WORD=hello\r\n")
    command = [*NORIA, "job", "run", "--native", "--local", "--output-dir", "out", *options, "--", "./job.sh"]
    first, again, other = (
        subprocess.run(command, input=text, capture_output=True, text=True) for text in ("you", "you", "all")
    )
    assert first.stdout.startswith("hello you "), first
    assert again.stdout == first.stdout
    assert "another standard input" in " ".join(other.stderr.split())
