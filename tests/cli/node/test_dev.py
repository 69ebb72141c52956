"""``noria dev``: output, storage, shutdown and start-up errors."""

import os
import signal
import socket
import time
from pathlib import Path

import pytest

from noria.execution.accounts import dev_accounts
from tests.cli.command import READY, assert_one_line_error, file_with, hex_strings, noria, noria_dev, rpc
from tests.node.free_ports import free_port
from tests.rpc.dev.console_contracts import CONTRACT, FORWARDER, logging

pytestmark = pytest.mark.slow


@pytest.mark.long
def test_it_prints_accounts_endpoints_and_one_ready_line() -> None:
    with noria_dev("--accounts", "3") as node:
        addresses = [bytes.fromhex(text[2:]) for text in hex_strings(node.lines, 40)]
        keys = [bytes.fromhex(text[2:]) for text in hex_strings(node.lines, 64)[:3]]
        assert addresses == [account.address for account in dev_accounts(3)]
        assert keys == [account.private_key for account in dev_accounts(3)]
        text = "\n".join(node.lines)
        assert "never send real funds" in text
        assert "5132114" in text
        assert f"ws://127.0.0.1:{node.port}" in text
        assert sum(READY.search(line) is not None for line in node.lines) == 1
        assert int(rpc(node.url, "eth_chainId"), 16) == 5132114
        assert [bytes.fromhex(text[2:]) for text in rpc(node.url, "eth_accounts")] == addresses


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_it_stops_cleanly_on_a_signal(number: signal.Signals) -> None:
    with noria_dev(port=free_port()) as node:
        code, _, errors = node.stop(number)
        assert code == 0
        assert "Traceback" not in errors
        with pytest.raises(ConnectionError):
            socket.create_connection(("127.0.0.1", node.port), timeout=5)


@pytest.mark.long
def test_quiet_prints_the_ready_line_alone() -> None:
    with noria_dev("--quiet") as node:
        assert len(node.lines) == 1
        code, out, errors = node.stop()
        assert (code, out, errors) == (0, "", "")


def test_it_logs_blocks_transactions_and_console_messages() -> None:
    with noria_dev("--accounts", "1") as node:
        account = rpc(node.url, "eth_accounts")[0]
        sent = rpc(node.url, "eth_sendTransaction", {"from": account, "to": account, "value": "0x1"})
        rpc(node.url, "evm_mine")
        assert rpc(node.url, "eth_getTransactionReceipt", sent)["status"] == "0x1"
        rpc(node.url, "anvil_setCode", CONTRACT, FORWARDER)
        rpc(node.url, "eth_sendTransaction", logging("first\n\x1b[2Jsecond"))
        rpc(node.url, "anvil_setLoggingEnabled", False)
        rpc(node.url, "eth_call", logging("unwanted"))
        _, _, errors = node.stop()
        printed = [line for line in errors.splitlines() if line.startswith("console.log")]
        assert printed == ["console.log: first", "console.log: ?[2Jsecond"]
        assert sent in errors
        assert "block" in errors


@pytest.mark.long
def test_a_chain_in_a_data_dir_resumes_and_a_temporary_one_is_removed(tmp_path: Path) -> None:
    folder = tmp_path / "chain"
    with noria_dev("--dir", folder) as node:
        account = rpc(node.url, "eth_accounts")[0]
        rpc(node.url, "eth_sendTransaction", {"from": account, "to": account, "value": "0x1"})
        rpc(node.url, "evm_mine")
        head = rpc(node.url, "eth_getBlockByNumber", "latest", False)
        assert node.stop()[0] == 0
    with noria_dev("--dir", folder) as node:
        assert rpc(node.url, "eth_getBlockByNumber", "latest", False) == head


@pytest.mark.long
def test_a_killed_node_comes_back_with_every_block_it_reported(tmp_path: Path) -> None:
    folder = tmp_path / "chain"
    with noria_dev("--dir", folder) as node:
        account = rpc(node.url, "eth_accounts")[0]
        for _ in range(5):
            rpc(node.url, "eth_sendTransaction", {"from": account, "to": account, "value": "0x1"})
            rpc(node.url, "evm_mine")
        head = rpc(node.url, "eth_getBlockByNumber", "latest", False)
        assert node.stop(signal.SIGKILL)[0] == -signal.SIGKILL
    with noria_dev("--dir", folder) as node:
        assert rpc(node.url, "eth_getBlockByHash", head["hash"], False) == head


def test_a_taken_port_is_one_line() -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        assert_one_line_error(noria("dev", "--quiet", "--port", str(port)), 1, str(port), "taken")


@pytest.mark.long
def test_a_data_dir_in_use_is_one_line(tmp_path: Path) -> None:
    with noria_dev("--dir", tmp_path / "chain"):
        outcome = noria("dev", "--quiet", "--port", "0", "--dir", tmp_path / "chain")
        assert_one_line_error(outcome, 1)


def test_a_folder_with_other_things_is_left_alone(tmp_path: Path) -> None:
    letter = file_with(tmp_path / "letter.txt", "dear diary")
    outcome = noria("dev", "--quiet", "--port", "0", "--dir", tmp_path)
    assert_one_line_error(outcome, 1, str(tmp_path))
    assert [letter] == list(tmp_path.iterdir())


@pytest.mark.skipif(os.geteuid() == 0, reason="root may write everywhere")
def test_a_folder_that_cannot_be_written_is_one_line(tmp_path: Path) -> None:
    tmp_path.chmod(0o500)
    outcome = noria("dev", "--quiet", "--port", "0", "--dir", tmp_path / "chain")
    assert_one_line_error(outcome, 1, str(tmp_path))


@pytest.mark.long
def test_another_chain_id_than_the_stored_one_is_refused(tmp_path: Path) -> None:
    with noria_dev("--dir", tmp_path / "chain", "--chain-id", "77") as node:
        assert int(rpc(node.url, "eth_chainId"), 16) == 77
        node.stop()
    outcome = noria("dev", "--quiet", "--port", "0", "--dir", tmp_path / "chain", "--chain-id", "78")
    assert_one_line_error(outcome, 1, "77", "78")


@pytest.mark.long
def test_blocks_come_at_the_pace_that_was_asked_for() -> None:
    pace, count = 0.25, 4
    with noria_dev("--block-time", str(pace)) as node:
        began = time.monotonic()
        first = int(rpc(node.url, "eth_blockNumber"), 16)
        while (number := int(rpc(node.url, "eth_blockNumber"), 16)) < first + count:
            assert time.monotonic() < began + 60, "no blocks come"
            time.sleep(0.02)
        # A busy machine may delay blocks, and one of them may have been under way at the start.
        assert number - first <= (time.monotonic() - began) / pace + 2


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--mnemonic", "these are no words of it"], ["mnemonic"]),
        (["--host", "203.0.113.7"], ["203.0.113.7", "no such address"]),
    ],
)
def test_a_startup_error_is_one_line(arguments: list[str], words: list[str]) -> None:
    assert_one_line_error(noria("dev", "--quiet", "--port", "0", *arguments), 1, *words)


@pytest.mark.long
def test_a_fork_of_another_process_keeps_its_key_secret(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NORIA_CACHE", str(tmp_path))
    rich = "0x" + "99" * 20
    with noria_dev("-q", "--chain-id", "77") as origin:
        rpc(origin.url, "anvil_setBalance", rich, "0x5")
        rpc(origin.url, "anvil_mine", 3)
        with noria_dev(
            "--fork-url", f"{origin.url}/?key=secret", "--fork-block-number", "2", "--no-mining"
        ) as fork:
            answers = [
                rpc(fork.url, method) for method in ("eth_chainId", "eth_blockNumber", "anvil_getAutomine")
            ]
            assert (answers, rpc(fork.url, "eth_getBalance", rich)) == (["0x4d", "0x2", False], "0x5")
            assert rpc(fork.url, "web3_clientVersion").startswith("anvil-compatible/noria/")
            code, out, err = fork.stop()
    assert (code, f"Fork       block 2 of {origin.url}" in fork.lines) == (0, True)
    assert "secret" not in "".join([*fork.lines, out, err])
    assert_one_line_error(noria("dev", "--fork-url", origin.url), 1, f"cannot reach the node {origin.url}")
