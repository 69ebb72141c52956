"""The sources and the archived texts compile to the artefacts, and only a fork changes released code."""

import hashlib
import json
import shutil
import tarfile
from pathlib import Path

import pytest
from vyper.exceptions import SyntaxException

from contracts import build
from noria.execution.spec.forks import Fork
from noria.primitives.types import ZERO_ADDRESS
from tests.contracts.compiler import compiled

# With an empty cache, compiling every contract takes minutes on a busy machine.
pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

COUNTER = """# pragma evm-version prague
# pragma optimize gas
count: uint256

@deploy
def __init__():
    self.count = 7

@external
def add(step: uint256):
    # A comment.
    self.count += step
"""


@pytest.fixture(autouse=True)
def cached_compiler(monkeypatch):
    def compile_once(source, output_formats):
        output = compiled(source.resolved_path, source.contents)
        return {name: output[name] for name in output_formats}

    monkeypatch.setattr("vyper.compiler.compile_from_file_input", compile_once)


@pytest.fixture
def run(monkeypatch, capsys):
    """Run the script, require its exit status, and return its output or its error."""

    def run(*arguments: str, status: int = 0) -> str:
        monkeypatch.setattr("sys.argv", ["build.py", *arguments])
        assert build.main() == status
        printed = capsys.readouterr()
        return printed.err if status else printed.out

    return run


@pytest.fixture
def source(tmp_path, monkeypatch, run) -> Path:
    """The file of a released contract, in a project that has no other one and no fork."""
    monkeypatch.setattr(build, "CONTRACTS", tmp_path)
    monkeypatch.setattr(build, "ARTIFACTS", tmp_path)
    monkeypatch.setattr(build, "ARCHIVE", tmp_path / "contracts.tar.xz")
    monkeypatch.setattr(build, "FORKS", {})
    monkeypatch.setattr(build, "DEPLOYED_BY_USERS", {"Counter"})
    tarfile.open(build.ARCHIVE, "w:xz").close()
    source = tmp_path / "Counter.vy"
    source.write_text(COUNTER)
    run()
    run("--release")
    return source


def outputs() -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in (build.ARCHIVE, *build.ARTIFACTS.glob("*.json"))}


def add_fork(name: str) -> None:
    build.FORKS[name] = Fork({ZERO_ADDRESS: f"Counter.{name}"})


def test_each_file_compiles_as_it_stands_to_its_newest_artefact(run):
    assert "ChildPortal: as released\n" in run("--check")


def test_each_released_text_is_the_source_that_its_artefact_names():
    for name, text in build.released_texts().items():
        artefact = json.loads((build.ARTIFACTS / f"{name}.json").read_text())
        assert artefact["source_sha256"] == hashlib.sha256(text.encode()).hexdigest(), name


@pytest.mark.soak  # Hashes pin both the texts and the artefacts, and the compiler's version is fixed.
def test_each_released_text_compiles_to_its_artefact_byte_for_byte():
    for name, text in build.released_texts().items():
        made = build.encode(build.compile_contract(name, text))
        assert made.encode() == (build.ARTIFACTS / f"{name}.json").read_bytes(), name


def test_a_corrected_comment_changes_nothing_that_is_released(source, run):
    before = outputs()
    source.write_text(COUNTER.replace("A comment", "A better comment"))
    assert run() == run("--check") == "Counter: as released\n"
    run("--release")
    assert outputs() == before
    assert run("--show", "Counter") == COUNTER


@pytest.mark.parametrize(
    ("old", "new", "field"),
    [
        ("+=", "-=", "runtime_bytecode"),
        ("step", "amount", "abi"),
        ("count", "total", "storage"),
        ("7", "8", "creation_bytecode"),
    ],
)
def test_released_code_does_not_change_without_a_fork(source, run, old, new, field):
    before = outputs()
    source.write_text(COUNTER.replace(old, new))
    for arguments in ([], ["--check"], ["--release"]):
        assert f"Counter.vy differs from the released Counter.json in {field}" in run(*arguments, status=1)
    assert outputs() == before


def test_a_forks_artefact_follows_the_source_until_its_release(source, run):
    first = outputs()["Counter.json"]
    add_fork("next")
    for operator in ("*=", "-="):
        source.write_text(COUNTER.replace("+=", operator))
        for mode in ("--check", "--release"):
            assert run(mode, status=1) == "Counter.vy: its artefact is out of date: make contracts\n"
        assert run() == "Counter.next: compiled\n"
        assert run("--check") == "Counter.next: up to date\n"
    run("--release")
    assert build.released_texts() == {"Counter": COUNTER, "Counter.next": source.read_text()}
    assert outputs()["Counter.json"] == first
    source.write_text(COUNTER)
    assert "differs from the released Counter.next.json" in run(status=1)


def test_a_further_fork_cannot_lose_the_text_of_an_unreleased_one(source, run):
    add_fork("next")
    run()
    add_fork("further")
    assert run(status=1).startswith("a fork installs Counter.next, which is neither released nor")


def test_an_artefact_without_source_is_refused(source, run):
    shutil.copy(source.with_suffix(".json"), source.with_name("Gone.json"))
    assert run("--check", status=1) == "artefact Gone.json has no contract: delete it\n"


@pytest.mark.parametrize("name", ["Counter.vy", "Counter.json"])
def test_a_missing_released_file_is_named(source, run, name):
    source.with_name(name).unlink()
    assert f"{name} is missing: restore it" in run(status=1)


def test_a_contract_that_does_not_compile_changes_nothing(source, run):
    add_fork("next")
    run()
    before = outputs()
    source.write_text("nonsense(")
    with pytest.raises(SyntaxException):
        run()
    assert outputs() == before


def test_show_lists_the_versions_if_it_lacks_one(source, run):
    add_fork("next")
    assert run("--show", "Other", status=1) == "no version Other: choose from Counter, Counter.next\n"
