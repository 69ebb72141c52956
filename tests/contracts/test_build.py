"""The committed artefacts match the pinned compiler's output for the sources."""

import hashlib
import io
import json
import runpy
import shutil
import subprocess
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from typing import Any

import pytest
from vyper.compiler.input_bundle import FileInput
from vyper.exceptions import SyntaxException

from noria.execution.system_contracts import artifact
from tests.contracts.compiler import compiled

# With an empty cache, the first test compiles every contract, which takes minutes on a busy machine.
pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

REPOSITORY = Path(__file__).resolve().parents[2]
SOURCES = sorted((REPOSITORY / "contracts").glob("*.vy"))


def build(root: Path, *arguments: str) -> "subprocess.CompletedProcess[str]":
    """Run the build script in this process, so that the tests compile each source only once."""

    def compile_once(source: FileInput, output_formats: list[str]) -> dict[str, Any]:
        output = compiled(source.resolved_path, source.contents)
        return {name: output[name] for name in output_formats}

    command = [str(root / "contracts" / "build.py"), *arguments]
    with (
        pytest.MonkeyPatch.context() as patch,
        redirect_stdout(io.StringIO()) as printed,
        redirect_stderr(io.StringIO()) as errors,
    ):
        patch.setattr("vyper.compiler.compile_from_file_input", compile_once)
        patch.setattr("sys.argv", command)
        with pytest.raises(SystemExit) as ended:
            runpy.run_path(command[0], run_name="__main__")
    return subprocess.CompletedProcess(command, ended.value.code, printed.getvalue(), errors.getvalue())


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    """The sources and artefacts in another folder, under another name."""
    root = tmp_path / "elsewhere"
    shutil.copytree(REPOSITORY / "contracts", root / "contracts")
    artifacts = Path("src", "noria", "execution", "artifacts")
    shutil.copytree(REPOSITORY / artifacts, root / artifacts)
    return root


def test_there_are_contracts() -> None:
    assert "Consensus" in [source.stem for source in SOURCES]


def test_artifacts_match_their_sources_wherever_they_are_compiled(copy: Path) -> None:
    shutil.rmtree(copy / "src")
    assert build(copy).returncode == 0
    for source in SOURCES:
        made = copy / "src" / "noria" / "execution" / "artifacts" / f"{source.stem}.json"
        committed = REPOSITORY / made.relative_to(copy)
        assert made.read_text() == committed.read_text()
        assert json.loads(made.read_text())["runtime_bytecode"] == artifact(source.stem).runtime_bytecode


def test_check_passes_on_what_is_committed(copy: Path) -> None:
    result = build(copy, "--check")
    assert (result.returncode, result.stderr) == (0, "")


def test_check_finds_a_changed_source(copy: Path) -> None:
    source = copy / "contracts" / "Consensus.vy"
    source.write_text(source.read_text().replace("8192\n", "4096\n"))
    result = build(copy, "--check")
    assert result.returncode == 1
    assert result.stderr == "Consensus.vy: its artefact is out of date: make contracts\n"


def test_check_finds_an_artefact_without_source(copy: Path) -> None:
    (copy / "src" / "noria" / "execution" / "artifacts" / "Gone.json").write_text("{}")
    result = build(copy, "--check")
    assert result.returncode == 1
    assert result.stderr == "artefact Gone.json has no contract: delete it\n"


def test_a_contract_that_does_not_compile_changes_nothing(copy: Path) -> None:
    (copy / "contracts" / "Consensus.vy").write_text("nonsense(")
    target = copy / "src" / "noria" / "execution" / "artifacts" / "Consensus.json"
    before = target.read_text()
    with pytest.raises(SyntaxException):
        build(copy)
    assert target.read_text() == before


@pytest.mark.parametrize("marker", ["# fork enclaves", "# until wages"])
def test_a_block_of_an_unknown_fork_is_refused(copy: Path, marker: str) -> None:
    source = copy / "contracts" / "JobMarket.vy"
    source.write_text(source.read_text().replace(marker, marker[:-1], 1))
    assert f"JobMarket.vy: unknown fork {marker.split()[-1][:-1]}:" in str(build(copy).returncode)


MARKED = """always
    # until court
    first
    # end until
# fork enclaves
added
# until wages
removed again
# end until
# end fork
"""


@pytest.mark.parametrize(
    ("version", "lines"),
    [
        ("Marked", ["always", "    first"]),
        (
            "Marked.enclaves",
            ["always", "    first", "# fork enclaves", "added", "removed again", "# end fork"],
        ),
        ("Marked.court", ["always", "# fork enclaves", "added", "removed again", "# end fork"]),
        ("Marked.wages", ["always", "# fork enclaves", "added", "# end fork"]),
    ],
)
def test_show_prints_the_lines_of_one_version(copy: Path, version: str, lines: list[str]) -> None:
    (copy / "contracts" / "Marked.vy").write_text(MARKED)
    result = build(copy, "--show", version)
    assert (result.returncode, result.stdout.splitlines()) == (0, lines)
    assert not (copy / "src" / "noria" / "execution" / "artifacts" / "Marked.json").exists()


@pytest.mark.parametrize("version", ["Settlement", "Settlement.wages"])
def test_show_prints_what_was_compiled(version: str) -> None:
    printed = build(REPOSITORY, "--show", version).stdout
    assert hashlib.sha256(printed.encode()).hexdigest() == artifact(version).source_sha256


def test_show_lists_the_versions_if_it_lacks_one() -> None:
    message = str(build(REPOSITORY, "--show", "Settlement.court").returncode)
    assert message.startswith("no version Settlement.court: choose from ")
    assert "Settlement.wages" in message
