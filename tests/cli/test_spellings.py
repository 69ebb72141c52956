"""One idea has one flag in the whole tree of commands, and every released spelling stays as an alias."""

import re
from typing import Any

import pytest

from noria.cli.main import COMMANDS
from tests.cli.command import assert_one_line_error, noria_here
from tests.cli.command_tree import flags, tree

pytestmark = pytest.mark.slow

RENAMED = {
    "--rpc": "--node",
    "--parent": "--node",
    "--wait-seconds": "--timeout",
    "--data-dir": "--dir",
    "--folder": "--dir",
    "--value": "--amount",
    "--recipient": "--to",
    "--seconds": "--time-limit",
    "--commit-seconds": "--commit-every",
    "--keep-blocks-days": "--keep-blocks",
    "--job-storage-mb": "--job-storage",
    "--work-storage-mb": "--work-storage",
    "--read-mb-per-second": "--read-rate",
    "--job-workers": "--cores",
    "--courier": "--message-relayer",
    "--no-courier": "--no-message-relayer",
    "--courier-money": "--message-relayer-money",
    ("app run", "--state"): "--dir",
    ("app exec", "--state"): "--dir",
    ("deploy", "--miners"): "--hosts",
    ("app restore", "--miners"): "--hosts",
    ("app rollback", "--to"): "--version",
    ("send", "--wait"): "--timeout",
    ("oracle ask", "--wait"): "--timeout",
    ("network up", "--wait"): "--timeout",
    ("network join", "--wait"): "--timeout",
    ("mine", "--ask"): "--ask-price",
    ("mine", "--chain"): "--network",
    ("price", "--ask"): "--load",
    ("price", "--no-ask"): "--no-load",
    ("oracle mirror", "--chain"): "--child",
    ("run", "--workers"): "--cores",
    ("evm statetest", "--jobs"): "--cores",
}
READ_BY_THE_COMMAND = {("config show", "--data-dir"), ("child withdraw", "--recipient")}
OLD = re.compile(r"--(rpc|parent|wait-seconds|job-workers|ask|no-ask|chain)(?![-\w])|NORIA_RPC\b|serve-model")


def parsed(command: Any, *words: str) -> dict[str, Any]:
    return dict(command.make_context("noria", list(words), resilient_parsing=True).params)


@pytest.mark.long
def test_an_old_flag_is_hidden_and_means_the_same_as_the_new_one() -> None:
    found = set()
    for path, command in tree().items():
        for old in flags(command, hidden=False):
            assert not {old, (path, old)} & set(RENAMED), path
        for old in flags(command, hidden=True):
            if (key := old if old in RENAMED else (path, old)) in RENAMED and (
                path,
                old,
            ) not in READ_BY_THE_COMMAND:
                found.add(key)
                assert RENAMED[key] in flags(command, hidden=False), path
                value = () if path == "price" or old.endswith("courier") else ("7",)
                assert parsed(command, old, *value) == parsed(command, RENAMED[key], *value), path
                is_default = old in ("--ask", "--courier")
                assert is_default or parsed(command, old, *value) != parsed(command), path
    assert found == set(RENAMED)


def test_an_option_shows_one_long_flag() -> None:
    for path, command in tree().items():
        for each in command.params:
            assert each.hidden or sum(flag.startswith("--") for flag in each.opts) <= 1, (path, each.opts)


def test_an_old_flag_satisfies_a_required_option_and_errors_name_the_new_one(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert (
        tree()["oracle mirror"].make_context("noria", ["FEED", "--chain", "shop"]).params["chain"] == "shop"
    )
    assert_one_line_error(noria_here(capsys, "oracle", "mirror", "FEED"), 2, "Missing option '--child'")
    assert_one_line_error(noria_here(capsys, "run", "x.py", "--workers", "257"), 2, "'--cores'", "256")


@pytest.mark.parametrize(("old", "new"), [("serve-model", "model serve"), ("job status", "job show")])
def test_a_second_name_is_hidden_and_runs_the_same_function(old: str, new: str) -> None:
    assert (tree()[old].hidden, tree()[new].hidden) == (True, False)
    assert tree()[old].callback.__wrapped__ is tree()[new].callback.__wrapped__


@pytest.mark.long
def test_no_help_shows_an_old_spelling_or_an_internal_type(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("typer.rich_utils.MAX_WIDTH", 400)
    for path, command in tree().items():
        if not command.hidden:
            command.get_help(command.context_class(command, info_name=path))
            text = capsys.readouterr().out
            assert "Usage:" in text
            assert not OLD.search(text), path
            assert not re.search(r"<[\w\[\]| ]+>|[<>]=|\{[A-Z]", text), path


@pytest.mark.long
def test_a_group_without_a_command_prints_only_its_help(capsys: pytest.CaptureFixture[str]) -> None:
    for path in (path for path, command in tree().items() if hasattr(command, "commands")):
        outcome = noria_here(capsys, *path.split())
        assert (outcome.stdout.count("Usage:"), outcome.stderr) == (1, ""), path


def test_the_main_help_has_panels_and_begins_with_a_job(capsys: pytest.CaptureFixture[str]) -> None:
    text = noria_here(capsys, "--help").stdout
    assert all(lazy.panel or lazy.is_alias for lazy in COMMANDS.values())
    panels = ["Options", "Compute", "Hosting", "Models", "Money", "Mining", "Nodes", "Contracts"]
    assert re.findall(r"╭─ (\w+)", text) == panels
    assert "noria network up" in text
    assert "noria job run" in text


def test_a_repeated_argument_has_one_ellipsis(capsys) -> None:
    assert "URL... " in noria_here(capsys, "oracle", "new", "--help").stdout
