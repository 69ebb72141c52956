"""One idea has one flag in the whole tree of commands, and stored systemd units keep their spellings."""

import re
from typing import Any

import pytest

from noria.cli.main import COMMANDS
from tests.cli.command import assert_one_line_error, noria_here
from tests.cli.command_tree import flags, tree

pytestmark = pytest.mark.slow

SHARING = {"--read-mb-per-second": "--read-rate", "--label": "--labels"}
IN_UNITS = {
    "mine": SHARING | {"--ask": "--ask-price", "--chain": "--network"},
    "node": SHARING
    | {
        "--data-dir": "--dir",
        "--job-workers": "--cores",
        "--job-storage-mb": "--job-storage",
        "--work-storage-mb": "--work-storage",
        "--keep-blocks-days": "--keep-blocks",
    },
}
"""The former flags that a unit from ``noria service print`` may contain."""
IN_GLOSSARY = {"--courier", "--no-courier", "--courier-money"}
IN_HELP = {"--item", "--call"}
"""`noria job show` calls a row a line, an item or a call, and the help of ``--line`` names the other two."""


def parsed(command: Any, *words: str) -> dict[str, Any]:
    return dict(command.make_context("noria", list(words), resilient_parsing=True).params)


@pytest.mark.parametrize(("path", "old"), [(path, old) for path in IN_UNITS for old in IN_UNITS[path]])
def test_a_flag_of_a_stored_unit_means_the_same_as_the_new_one(path: str, old: str) -> None:
    command = tree()[path]
    assert parsed(command, old, "7") == parsed(command, IN_UNITS[path][old], "7") != parsed(command)


def test_only_stored_units_the_glossary_and_anvil_have_hidden_flags() -> None:
    for path, command in tree().items():
        allowed = {*IN_UNITS.get(path, SHARING), *IN_GLOSSARY, *IN_HELP, "--owner-pid"}
        assert path == "dev" or flags(command, hidden=True) <= allowed, path


def test_an_option_shows_one_long_flag() -> None:
    for path, command in tree().items():
        for each in command.params:
            assert each.hidden or sum(flag.startswith("--") for flag in each.opts) <= 1, (path, each.opts)


def test_an_error_names_the_visible_flag(capsys: pytest.CaptureFixture[str]) -> None:
    outcome = noria_here(capsys, "service", "print", "node", "--job-storage-mb", "much")
    assert_one_line_error(outcome, 2, "'--job-storage'")


@pytest.mark.long
def test_no_help_shows_an_internal_type(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("typer.rich_utils.MAX_WIDTH", 400)
    for path, command in tree().items():
        if not command.hidden:
            command.get_help(command.context_class(command, info_name=path))
            text = capsys.readouterr().out
            assert "Usage:" in text
            assert not re.search(r"<[\w\[\]| ]+>|[<>]=|\{[A-Z]", text), path


@pytest.mark.long
def test_a_group_without_a_command_prints_only_its_help(capsys: pytest.CaptureFixture[str]) -> None:
    for path in (path for path, command in tree().items() if hasattr(command, "commands")):
        outcome = noria_here(capsys, *path.split())
        assert (outcome.stdout.count("Usage:"), outcome.stderr) == (1, ""), path


def test_the_main_help_has_panels_and_begins_with_a_job(capsys: pytest.CaptureFixture[str]) -> None:
    text = noria_here(capsys, "--help").stdout
    assert all(lazy.panel for lazy in COMMANDS.values())
    panels = ["Options", "Compute", "Hosting", "Models", "Money", "Mining", "Nodes", "Contracts"]
    assert re.findall(r"╭─ (\w+)", text) == panels
    assert "noria network up" in text
    assert "noria job run" in text


def test_a_repeated_argument_has_one_ellipsis(capsys) -> None:
    assert "URL... " in noria_here(capsys, "oracle", "new", "--help").stdout
