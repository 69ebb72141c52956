"""The Makefile and its scripts need no more than macOS has: make 3.81, bash 3.2 and BSD's tools."""

import re
import shutil
import subprocess

import pytest

from tests.fixtures import REPOSITORY

MAKEFILE = (REPOSITORY / "Makefile").read_text()
TARGETS = {name.replace("%", "rpc") for name in re.findall(r"^([a-z%-]+):(?!=)", MAKEFILE, re.MULTILINE)}
LINUX_ONLY = set(re.findall(r"^LINUX_ONLY := (.*)", MAKEFILE, re.MULTILINE)[0].split())

NEWER_MAKE = [
    r"\.(SHELLFLAGS|ONESHELL|RECIPEPREFIX|WAIT|EXTRA_PREREQS)\b",
    r"\$\((file|let|intcmp|guile) ",
    r"^(export |override )?\w+ *(!=|::=)",
    r"^(undefine|private) |: private |^define \w+ *[:+?]?=|&:",
]
NEWER_SHELL = [
    r"\b(mapfile|readarray|coproc|globstar|inherit_errexit|lastpipe|BASHPID|EPOCHSECONDS)\b",
    r"\b(declare|local) -[a-z]*[Agnlux]|\bwait -n|\[ -v ",
    r"\$\{!?\w*(@\w?|,,?|\^\^?|\[-\d+\])\}|\|&|&>>|;;?&",
    r"\w=\(\)",  # With `set -u`, bash 3.2 takes an empty array for an unset one.
]
GNU_TOOLS = [
    r"(?<![\w-])(nproc|realpath|readlink|timeout|flock|tac|stat|sha256sum|md5sum) ",
    r"/proc/",
    r"\b(cp|cut|du|grep|head|ln|ls|mkdir|mktemp|mv|rm|sed|sort|tail|touch|xargs)( -\w+)* --\w",
    r"\b(sort( -\w+)* -\w*[VC]|grep( -\w+)* -\w*P|(cp|ln|mv)( -\w+)* -\w*[rtTu])",
    r"\b((date|touch) -d|mktemp -\w*[pt])",
    r"\bsed( -\w+)* (-\w*[irz]|'[^']*\\[tnswb+?|])",
    r"\bfind (-|.* -(printf|regextype)\b)",
]


def matches(patterns, text):
    lines = [line for line in text.splitlines() if not line.lstrip().startswith("#")]
    return [line for line in lines if any(re.search(pattern, line) for pattern in patterns)]


@pytest.fixture
def make_on_macos(tmp_path):
    """Run make in an empty folder, on a Mac that has only Apple's old Python and a stub for cc."""
    programs = tmp_path / "bin"
    programs.mkdir()
    for name in ("awk", "find", "getconf", "make", "mkdir", "touch"):
        (programs / name).symlink_to(shutil.which(name))
    for name in ("Makefile", "Cargo.toml", "Cargo.lock", ".cargo", "crates", "pyproject.toml", "tests"):
        (tmp_path / name).symlink_to(REPOSITORY / name)
    (tmp_path / "requirements").symlink_to(REPOSITORY / "requirements")

    def make(*arguments, **scripts):
        for name, script in {
            "uname": "echo Darwin arm64",
            "python3": "exit 1",
            "cc": "exit 1",
            **scripts,
        }.items():
            (programs / name).write_text(f"#!/bin/sh\n{script}\n")
            (programs / name).chmod(0o755)
        variables = {"PATH": str(programs)}
        return subprocess.run(
            ["make", *arguments], cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=60
        )

    return make


def test_the_makefile_needs_no_newer_make():
    assert matches(NEWER_MAKE, MAKEFILE) == []


@pytest.mark.parametrize("name", ["check-wheel", "fetch-rust"])
def test_a_script_needs_no_newer_bash_and_no_gnu_tool(name):
    assert matches(NEWER_SHELL + GNU_TOOLS, (REPOSITORY / "scripts" / name).read_text()) == []


@pytest.mark.slow
def test_the_recipes_for_macos_need_no_newer_bash_and_no_gnu_tool(make_on_macos):
    done = make_on_macos("--dry-run", *sorted(TARGETS - LINUX_ONLY))
    assert (done.returncode, done.stderr) == (0, "")
    assert "maturin build" in done.stdout
    assert "--zig" not in done.stdout
    assert matches(NEWER_SHELL + GNU_TOOLS, done.stdout) == []


@pytest.mark.parametrize("command", ["false; true", "false | true", "echo $$unset"])
def test_a_failure_within_a_recipe_stops_make(make_on_macos, tmp_path, command):
    (tmp_path / "trial").write_text(f"include Makefile\ntrial-recipe:\n\t{command}\n")
    assert "trial-recipe] Error" in make_on_macos("-f", "trial", "trial-recipe").stderr


def test_a_target_for_linux_refuses_before_anything_is_built(make_on_macos, tmp_path):
    done = make_on_macos("build", "enclave")
    assert done.returncode == 2
    assert re.fullmatch(r".*`make enclave` runs only on Linux.*\n", done.stderr)
    assert not (tmp_path / "build").exists()


@pytest.mark.slow
def test_a_new_mac_learns_what_to_install(make_on_macos):
    step = "build/stamps/prerequisites"
    assert "xcode-select --install" in make_on_macos(step).stderr
    assert "older than 3.11: install a newer Python (brew" in make_on_macos(step, cc="").stderr
    assert make_on_macos(step, cc="", **{"python3.12": ""}).returncode == 0
