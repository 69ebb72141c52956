"""The imports of the commands: only those of the invoked one, and no cycles."""

import subprocess
import sys
from graphlib import TopologicalSorter
from pathlib import Path
from typing import Any

import grimp
import pytest
import typer

from noria.cli.main import app
from tests.cli.command import assert_one_line_error, noria, noria_here

HELP = """
import sys
from noria.cli.main import _run
_run(["--help"])
print(*(name for name in sys.modules if name.startswith("noria.cli.")), file=sys.stderr)
"""
STATUS = """
import sys
from noria.cli.main import _run
_run(sys.argv[1:])
print(*sys.modules)
"""
NOT_FOR_STATUS = (
    "cloudpickle",
    "noria.client.job.setup",
    "noria.hosting.client",
    "noria.jail.machine",
    "noria.native.executor",
    "noria.functions",
    "structlog",
)
"""Jobs, hosted applications and a node's log, which together would double the time of a status."""


@pytest.mark.long
def test_each_summary_is_the_first_paragraph_of_the_command_s_help() -> None:
    def check(group: Any) -> int:
        for name, command in getattr(group, "commands", {}).items():
            listed = group.get_command(None, name).help
            assert listed.split("\n\n")[0].split() == command.help.split("\n\n")[0].split(), name
        return 1 + sum(map(check, getattr(group, "commands", {}).values()))

    assert check(typer.main.get_command(app)) > 100


@pytest.mark.long
def test_the_main_help_imports_no_command() -> None:
    done = subprocess.run([sys.executable, "-c", HELP], capture_output=True, text=True, timeout=60)
    assert "Run a full node." in done.stdout
    assert {name.split(".")[2] for name in done.stderr.split()} == {"main", "shared"}


@pytest.mark.long
@pytest.mark.parametrize("words", ["status --node", "network status --dir", "job list --node"])
def test_a_report_loads_no_code_that_runs_jobs_or_applications(words: str, tmp_path: Path) -> None:
    command = [sys.executable, "-c", STATUS, *words.split(), str(tmp_path)]
    loaded = subprocess.run(command, capture_output=True, text=True, timeout=60).stdout.split()
    assert "noria.account.machines.asking" in loaded
    assert [name for name in NOT_FOR_STATUS if name in loaded] == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("docter", "doctor"),
        ("help job run", "noria job run --help"),
        ("miner oracle help", "noria miner oracle --help"),
        ("version", "noria --version"),
        ("app deploy", "noria deploy"),
        ("app delete", "close"),
        ("network stop", "down"),
        ("wallet transfer", "noria send"),
        ("balance", "noria wallet balance"),
    ],
)
def test_a_near_miss_gets_a_suggestion(typed: str, meant: str, capsys: Any) -> None:
    assert_one_line_error(noria_here(capsys, *typed.split()), 2, f"Did you mean '{meant}'?")


@pytest.mark.long
def test_a_shell_completes_the_name_of_an_example() -> None:
    shell = {"_NORIA_COMPLETE": "complete_bash", "COMP_WORDS": "noria example ray", "COMP_CWORD": "2"}
    assert noria(environment=shell).stdout.split() == ["raytrace"]


@pytest.mark.long
def test_no_files_import_each_other_even_inside_functions() -> None:
    graph = grimp.build_graph("noria", cache_dir=None)
    files = graph.find_descendants("noria.cli")
    imports = {name: graph.find_modules_directly_imported_by(name) & files for name in files}
    order = list(TopologicalSorter(imports).static_order())  # The error names the files of a cycle.
    assert order.index("noria.cli.node.dev_banner") < order.index("noria.cli.node.dev")
