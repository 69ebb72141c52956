"""Local nodes are forked from a process that has imported their modules."""

from __future__ import annotations

import subprocess
import sys
import threading
from pathlib import Path

import pytest

from noria.node.devnet.layout import Network, NetworkError, NodeEntry
from noria.node.devnet.processes import NodeLauncher, running, start_nodes

pytestmark = pytest.mark.long

IMPORT = """
import sys
from pathlib import Path
from noria.cli.network.launcher import preload
limit = sys.getrecursionlimit()
preload()
assert "eth_keyfile" not in sys.modules
print(Path("/proc/self/status").read_text().split("Threads:")[1].split()[0], sys.getrecursionlimit() - limit)
"""
REPORTER = """
oracle = true
mine_jobs = true
miner_keystore = "file"
miner_account_keystore = "file"
password_file = "file"
miner_address = "0x1111111111111111111111111111111111111111"
"""


def network(folder: Path, *names: str) -> Network:
    nodes = tuple(NodeEntry(name, "peer", "0x" + "00" * 20, 1, 2) for name in names)
    return Network(folder, nodes)


def wait_for_exit(made: Network, node: NodeEntry) -> None:
    ended = threading.Event()
    for _ in range(4_000):
        if running(made, node) is None:
            break
        ended.wait(0.03)


def test_node_imports_start_no_thread_and_keep_the_recursion_limit() -> None:
    found = subprocess.run(
        [sys.executable, "-W", "error", "-c", IMPORT], capture_output=True, text=True, timeout=120
    )
    assert found.stdout.split() == ["1", "0"], found.stderr


def test_each_node_gets_its_own_log_and_pid_file(tmp_path: Path) -> None:
    made = network(tmp_path, "node-1", "node-2")
    start_nodes(made, made.nodes)
    # Neither node has a configuration, so each logs an error and exits.
    pids = {int(made.pid_file(node).read_text().split()[0]) for node in made.nodes}
    assert len(pids) == 2
    for node in made.nodes:
        wait_for_exit(made, node)
        assert f"error: {made.config(node)}" in made.log(node).read_text()


def test_a_saved_option_for_fetching_overrides_the_shells_variable(tmp_path: Path, monkeypatch) -> None:
    made = network(tmp_path, "node-1", "node-2")
    # Both values are invalid, so each node names the one that it took, and exits.
    monkeypatch.setenv("NORIA_ORACLE_HOSTS", "of-the-shell")
    made.config(made.nodes[0]).write_text(REPORTER + 'oracle_hosts = ["of-the-option"]')
    made.config(made.nodes[1]).write_text(REPORTER)
    start_nodes(made, made.nodes)
    for node, taken in zip(made.nodes, ("of-the-option", "of-the-shell"), strict=True):
        wait_for_exit(made, node)
        assert taken in made.log(node).read_text()


def test_a_launcher_that_starts_nothing_leaves_nothing(tmp_path: Path) -> None:
    with NodeLauncher() as launcher:
        process = launcher._process
    assert process.returncode is not None
    made = network(tmp_path, "node-1")
    with NodeLauncher() as launcher:
        launcher.start(made, [])
    assert not made.pid_file(made.nodes[0]).exists()


def test_why_nodes_cannot_be_started_is_reported(tmp_path: Path) -> None:
    made = network(tmp_path / "gone", "node-1")
    with pytest.raises(NetworkError, match="cannot be started"):
        start_nodes(made, made.nodes)
