"""Choosing and storing a schedule of forks, without running nodes."""

import io
import json
import re
import shutil
import subprocess
import sys
import tarfile
import time
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.cli.network.upgrade.commands import chain_app, confirm_resync, network_app, parse_time
from noria.execution.spec.chain_spec import ChainSpec, dev_spec
from noria.execution.spec.forks import DEFENCES, FORKS, FORKS_AT_GENESIS
from noria.execution.spec.upgrades import scheduled
from noria.node.dev.node import DevConfig, DevNode
from noria.node.storage.data_dir import save_spec
from noria.node.storage.node_folder import NodeFolder
from noria.node.storage.stored_chain import StoredChain
from noria.operate.network.upgrade.advice import coming_forks, fork_problems
from noria.operate.network.upgrade.choosing import agreed, with_time
from noria.operate.network.upgrade.group import default_seconds
from noria.operate.network.upgrade.single import upgrade_folder
from noria.primitives.errors import BadArgument, OperationError
from tests.cli.command import LIMIT_SECONDS, assert_one_line_error, noria, noria_here
from tests.fixtures import REPOSITORY

NOW = 1_800_000_000
OLD = replace(dev_spec([], NOW - 999), forks=FORKS_AT_GENESIS[:5])
SOON, LATER = scheduled(OLD, NOW + 60, NOW), scheduled(OLD, NOW + 120, NOW)


@pytest.mark.parametrize(
    "text", ["1800000000", "2027-01-15T08:00:00Z", "2027-01-15 09:00+01:00", " 2027-01-15 08:00:00 UTC"]
)
def test_the_forms_of_a_time(text: str) -> None:
    assert parse_time(text, NOW) == NOW


def test_the_examples_of_the_help_name_a_coming_time_that_is_accepted() -> None:
    for app in (network_app, chain_app):
        (text,) = re.findall(r"--at (\S+Z)", app.registered_commands[0].epilog or "")
        assert parse_time(text, time.time()) > time.time()


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("2027-01-15T08:00", "no time zone"),
        ("20270115", "no time zone"),
        ("1800000000000", "a year ahead"),
        ("0001-01-01T00:00Z", "between 1970"),
        ("tomorrow", "not a time"),
        ("-5", "not a time"),
    ],
)
def test_a_doubtful_time_is_refused(text: str, words: str) -> None:
    with pytest.raises(BadArgument, match=words):
        parse_time(text, NOW)


@pytest.mark.long
@given(
    st.text() | st.from_regex(r"[0-9]{4}-?[01][0-9]-?[0-3][0-9]T[0-9:]{2,8}[-+Z][0-9:]{0,5}", fullmatch=True)
)
def test_any_text_is_a_time_or_a_named_error(text: str) -> None:
    try:
        assert 0 < parse_time(text, NOW) < NOW + 400 * 86_400
    except BadArgument as error:
        assert str(error).startswith("--at ")  # noqa: PT017


def test_a_halted_chain_gets_its_forks_sooner() -> None:
    assert default_seconds(NOW - 3_599, NOW) == NOW + 86_400
    assert default_seconds(NOW - 3_600, NOW) == NOW + 600
    assert default_seconds(0, NOW + 1) == NOW + 660


def test_a_member_adopts_the_only_time_or_picks_one() -> None:
    assert agreed(OLD, {"a": OLD}, NOW + 120) == LATER
    assert agreed(OLD, {"a": OLD, "b": SOON}, NOW + 120) == SOON
    assert agreed(SOON, {"a": OLD}, NOW + 120) == SOON
    with pytest.raises(
        OperationError, match=r"this machine has wages.* at 2027-01-15T08:01:00Z; b has .*02:00Z"
    ):
        agreed(SOON, {"a": OLD, "b": LATER}, NOW)


def test_a_member_that_missed_two_upgrades_gets_both_times() -> None:
    oldest = replace(OLD, forks=())
    first = replace(oldest, forks=tuple((name, NOW - 5) for name, _ in OLD.forks))
    both = scheduled(first, NOW + 60, NOW)
    assert agreed(oldest, {"a": first, "b": both}, NOW) == both
    assert with_time(oldest, NOW, {"a": first, "b": both}, NOW + 60) == both
    assert agreed(oldest, {"a": first}, NOW + 60) == both


def test_a_given_time_moves_the_last_upgrade() -> None:
    for newest in (NOW, NOW + 90):
        assert with_time(SOON, newest, {"a": SOON}, NOW + 120) == LATER
    new = replace(OLD, forks=FORKS_AT_GENESIS)
    assert with_time(new, NOW, {}, NOW + 60) == new


def test_the_status_advises_the_upgrade() -> None:
    now, old, new = int(time.time()), dict(OLD.forks), dict(FORKS_AT_GENESIS)
    [twice] = fork_problems(old, now, "COMMAND")
    assert "paid twice" in twice
    assert twice.endswith("run COMMAND")
    assert fork_problems(old, now - 7_200, "COMMAND")[0].endswith("it has halted: run COMMAND")
    coming = dict.fromkeys(FORKS, now + 7_200) | old
    assert "Blocks resume" in fork_problems(coming, now - 7_200, "COMMAND")[0]
    [theft] = fork_problems({name: 0 for name in FORKS if name != DEFENCES}, now, "COMMAND")
    assert theft.endswith("can take all of its child's money: run COMMAND")
    assert coming_forks(coming, now)[0].startswith("Upgrade to wages")
    assert fork_problems(coming, now, "") == fork_problems(new, None, "") == coming_forks(new, now) == []


# ---------------------------------------------------------------- a node's folder


@pytest.fixture
def node(tmp_path: Path) -> Path:
    """The folder of a miner of 0.2.0, with final blocks."""
    with tarfile.open(REPOSITORY / "tests" / "compatibility/archives" / "state-2.tar.xz") as archive:
        wanted = [each for each in archive if "noria-network/node-1/" in each.name]
        archive.extractall(tmp_path, wanted, filter="tar")
    return tmp_path / "noria-network" / "node-1"


def precious(node: Path) -> dict[str, bytes]:
    files = [node / "identity", node / "journal", *node.glob("work/*/*"), node / "jobs" / "journal.sqlite"]
    return {str(file.relative_to(node)): file.read_bytes() for file in files}


def stores(node: Path) -> list[Path]:
    return [*node.glob("store/*"), *node.glob("*.sqlite*")]


@pytest.mark.long
def test_a_folder_schedules_moves_and_cancels_its_forks(node: Path) -> None:
    def upgrade(*words: object) -> subprocess.CompletedProcess[str]:
        return noria("chain", "upgrade", "--dir", node, *map(str, words))

    chain, released = StoredChain(node), (node / "chain.json").read_bytes()
    for seconds in (chain.newest_seconds + 99, chain.newest_seconds + 1):
        assert upgrade("--at", seconds).returncode == 0
        assert StoredChain(node).spec == scheduled(chain.spec, seconds, 0)
    assert_one_line_error(upgrade("--at", chain.newest_seconds), 2, "holds blocks from", "--yes")
    assert_one_line_error(upgrade("--at", chain.final_seconds), 2, "holds final blocks from", "--yes")
    assert_one_line_error(upgrade("--at", chain.spec.timestamp), 1, "not after the chain's start")
    assert_one_line_error(upgrade(), 2, "--at is missing")
    assert_one_line_error(upgrade("--at", NOW, "--cancel"), 2, "cannot be combined")
    chain.node.lock()
    assert_one_line_error(upgrade("--cancel"), 1, "is in use by process")
    chain.node.release()
    assert "no longer has the fork" in upgrade("--cancel").stdout
    assert "no fork to cancel" in upgrade("--cancel").stdout
    assert (node / "chain.json").read_bytes() == released
    assert StoredChain(node).newest_seconds == chain.newest_seconds


@pytest.mark.slow
def test_an_upgrade_and_a_compaction_as_json(node: Path, capsys: pytest.CaptureFixture[str]) -> None:
    def run(*words: str) -> Any:
        return json.loads(noria_here(capsys, "chain", *words, "--dir", node, "--json").stdout)

    chain = StoredChain(node)
    seconds = chain.newest_seconds + 1
    forks = dict(scheduled(chain.spec, seconds, 0).forks)
    for changed in (True, False):
        assert run("upgrade", "--at", str(seconds)) == {
            "name": chain.spec.name,
            "forks": forks,
            "changed": changed,
        }
    compacted = run("compact", "--archive")
    assert compacted["bytes_after"] > 0
    assert compacted["first_block"] <= 1


@pytest.mark.slow
def test_a_folder_without_a_chain_stays_empty(tmp_path: Path) -> None:
    assert_one_line_error(noria("chain", "upgrade", "--dir", tmp_path, "--cancel"), 2, "holds no chain")
    assert_one_line_error(noria("network", "upgrade", "--dir", tmp_path), 1, "found no network")
    assert not any(tmp_path.iterdir())


@pytest.mark.long
@pytest.mark.parametrize(("answer", "is_kept"), [("\n", True), ("y\n", False)])
def test_a_terminal_is_asked_before_blocks_are_deleted(
    node: Path, monkeypatch: pytest.MonkeyPatch, answer: str, is_kept: bool
) -> None:
    chain, before = StoredChain(node), precious(node)
    monkeypatch.setattr("sys.stdin", type("Terminal", (io.StringIO,), {"isatty": lambda _: True})(answer))
    with pytest.raises(OperationError, match="nothing was changed") if is_kept else nullcontext():
        upgrade_folder(node, chain.newest_seconds, print, confirm_resync)
    assert bool(stores(node)) == (chain.node.specification(None) == chain.spec) == is_kept
    assert precious(node) == before


def test_a_copy_beside_the_blocks_is_not_deleted(node: Path) -> None:
    (copy := node / "blocks.sqlite.bak").write_bytes(b"kept")
    upgrade_folder(node, StoredChain(node).newest_seconds, print, lambda _: None)
    assert stores(node) == [copy]


@pytest.mark.long
def test_of_two_commands_the_slower_one_changes_nothing(node: Path) -> None:
    slower = StoredChain(node)
    upgrade_folder(node, slower.newest_seconds + 1, print, confirm_resync)
    with pytest.raises(OperationError, match="another command"):
        slower.store(scheduled(slower.spec, slower.newest_seconds, 0), lambda: None)
    assert StoredChain(node).newest_seconds == slower.newest_seconds


async def test_a_development_chain_upgrades_but_never_loses_its_blocks(
    spec: ChainSpec, tmp_path: Path
) -> None:
    save_spec(tmp_path, spec)
    async with DevNode(DevConfig(data_dir=tmp_path)) as node:
        head = await node.chain.mine()
    with pytest.raises(BadArgument, match="pass a later time"):
        upgrade_folder(tmp_path, head.timestamp, print, lambda _: None)
    upgrade_folder(tmp_path, head.timestamp + 1, print, confirm_resync)
    async with DevNode(DevConfig(data_dir=tmp_path)) as node:
        assert node.chain.spec.is_active("wages", (await node.chain.mine()).timestamp)


KILLED = """
import itertools, os, shutil, signal, sys
from pathlib import Path
from noria.operate.network.upgrade.single import upgrade_folder

node, seconds = Path(sys.argv[1]), int(sys.argv[2])
for step in itertools.count():
    copy = shutil.copytree(node, node.with_name(f"killed-{step}"))
    if os.fork() == 0:
        steps = itertools.count()

        def hook(event, arguments):
            if event in ("os.remove", "os.rename", "os.rmdir", "os.mkdir") and str(copy) in str(arguments[0]):
                if next(steps) == step:
                    os.kill(os.getpid(), signal.SIGKILL)

        sys.addaudithook(hook)
        upgrade_folder(copy, seconds, print, lambda _: None)
        os._exit(0)
    if (status := os.wait()[1]) != signal.SIGKILL:
        sys.exit(status != 0)
"""
"""Kills the command before its first change to the folder, in another copy before the second, and so on."""


@pytest.mark.long
@pytest.mark.parametrize("is_late", [False, True])
def test_a_killed_command_leaves_the_old_folder_or_the_new_one(node: Path, is_late: bool) -> None:
    chain, before = StoredChain(node), precious(node)
    seconds = chain.newest_seconds + (not is_late)
    wanted = scheduled(chain.spec, seconds, 0)
    subprocess.run([sys.executable, "-c", KILLED, node, str(seconds)], check=True, timeout=LIMIT_SECONDS)
    seen = set()
    for copy in node.parent.glob("killed-*"):
        # A node begins like this.
        folder = NodeFolder(copy)
        folder.lock()
        seen.add(spec := folder.specification(None))
        folder.release()
        if is_late and spec == wanted:
            assert stores(copy) == []
        else:
            assert StoredChain(copy).newest_seconds == chain.newest_seconds
            assert (copy / "store" / "data.mdb").exists()
        upgrade_folder(copy, seconds, print, lambda _: None)
        assert (folder.specification(None), precious(copy)) == (wanted, before)
        shutil.rmtree(copy)
    assert seen == {chain.spec, wanted}


def test_scheduling_warns_to_update_the_other_machines(node: Path) -> None:
    def warnings(seconds: int | None) -> list[str]:
        lines = list[tuple[str, str]]()
        upgrade_folder(node, seconds, lambda *line: lines.append(line), confirm_resync)
        return [text for kind, text in lines if kind == "warning"]

    seconds = int(time.time()) + 3_600
    [warning] = warnings(seconds)
    assert "laptops and child chains' nodes" in warning
    assert warnings(seconds) == warnings(None) == []
