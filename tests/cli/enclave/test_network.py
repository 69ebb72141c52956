"""Confidential jobs on `noria network up --enclaves`, with real processes that crash."""

from __future__ import annotations

import json
import os
import secrets
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from noria import EnclaveRule, Executor
from noria.attestation.quotes import SIMULATED_NOTICE
from noria.market.requester.journal import JobJournal
from noria.node.devnet.layout import Network, has_network, load_network
from noria.node.devnet.processes import read_pid_file, stop_nodes, write_pid_file
from tests.cli.command import NORIA, assert_one_line_error, noria_here, rpc
from tests.cli.enclave.diagnosing import diagnose
from tests.cli.market_network import User
from tests.client.runtime import python_runtime
from tests.market.processes import has_blocks
from tests.node.networks import call, wait_for

SECONDS = 300


@pytest.fixture
def run(capsys: pytest.CaptureFixture[str]) -> Any:
    def run(*arguments: str | Path) -> str:
        done = noria_here(capsys, *arguments)
        assert done.returncode == 0, done
        assert done.stderr.count(SIMULATED_NOTICE) == 1, done
        return done.stdout

    return run


@pytest.fixture
def network(tmp_path: Path, run: Any, monkeypatch: pytest.MonkeyPatch) -> Iterator[Network]:
    python_runtime()
    folder = tmp_path / "miners" / "net"
    for name, value in User(Network(folder, ()), tmp_path).environment.items():
        monkeypatch.setenv(name, value)
    try:
        run("network", "up", "--enclaves", "--nodes", "2", "--units", "1", "--dir", folder)
        yield load_network(folder)
    finally:
        if has_network(folder):
            stop_nodes(load_network(folder), load_network(folder).nodes)


@contextmanager
def unbonded_miner(network: Network, output: Path) -> Iterator[None]:
    command = [*NORIA, "mine", "--enclave", "--no-bond", "--json", "--cores", "1", "--ask-price", "0.002gwei"]
    command += ["--network", network.folder, "--dir", output.with_suffix(""), "--log-level", "debug"]
    with output.open("wb") as file, subprocess.Popen(command, stdout=file, stderr=file) as process:
        try:
            yield
            process.send_signal(signal.SIGINT)
            assert process.wait(SECONDS) == 0
        finally:
            process.kill()


def event(output: Path, name: str) -> dict[str, Any]:
    def find() -> dict[str, Any]:
        lines = output.read_text().splitlines()
        found = [line for line in lines if line.startswith(f'{{"event": "{name}"')]
        assert found, lines
        return json.loads(found[0])

    return wait_for(name, find, SECONDS)


def assert_absent(secret: str, folder: Path) -> None:
    searched = set()
    for path in folder.rglob("*"):
        try:
            data = path.read_bytes() if path.is_file() else b""
        except FileNotFoundError:
            continue
        searched.add(path.name)
        assert not any(form.encode() in data for form in (secret, secret.encode().hex())), path
    assert {"journal.sqlite", "node-2.log", "node.log"} <= searched


@pytest.mark.soak
@pytest.mark.filterwarnings("ignore::UserWarning")  # the notice, and slow or absent miners
@pytest.mark.timeout(1_800)
def test_confidential_jobs_survive_crashes_and_leave_no_plaintext(
    network: Network, run: Any, tmp_path: Path
) -> None:
    first, victim = network.nodes
    secret, output = f"patient-{secrets.token_hex(12)}", tmp_path / "miners" / "unbonded.out"
    rows = json.loads(run("network", "status", "--json", "--dir", network.folder))["nodes"]
    assert len({row["enclave"]["platform"] for row in rows}) == 2

    def job_for(miner: str) -> Executor:
        rule = EnclaveRule(simulated=True, miners=[miner])
        return Executor(node=first.rpc_url, confidential=rule, sample=0, patience=2 * SECONDS, progress=False)

    def exchange_secrets(executor: Executor) -> None:
        # Input and output are large enough to become files, and the work pays for its gas.
        assert executor.submit(diagnose, secret * 10_000, 500_000).result(SECONDS) == secret * 10_000
        with pytest.raises(ValueError, match=secret):
            executor.submit(diagnose, secret, copies=0).result(SECONDS)
        assert_absent(secret, tmp_path / "miners")

    def receipts() -> int:
        return sum(job["receipts"] for job in call(victim, "noria_earnings")["jobs"])

    def crash_enclave(pid: int) -> None:
        os.kill(pid, signal.SIGKILL)

    def crash_node(pid: int) -> None:
        write_pid_file(tmp_path / "enclave.pid", pid)
        run("network", "kill-node", victim.name, "--dir", network.folder)
        wait_for("no orphan", lambda: read_pid_file(tmp_path / "enclave.pid") is None, SECONDS)
        run("network", "up", "--dir", network.folder)

    with unbonded_miner(network, output):
        assert event(output, "registered")["ask_price_wei"] == "2000000"
        unbonded, url = event(output, "miner")["address"], event(output, "node")["rpc"]
        assert wait_for("contact", lambda: call(first, "noria_contact", unbonded)["addresses"], SECONDS)
        assert call(first, "noria_miner", unbonded) is None
        settled = int(rpc(url, "eth_blockNumber"), 16) + 3
        wait_for("blocks on top of the registration", lambda: has_blocks(first, settled), SECONDS)

        with job_for(unbonded) as executor:
            exchange_secrets(executor)
        with job_for(victim.address) as executor:
            exchange_secrets(executor)
            for crash in (crash_enclave, crash_node):
                # A suspended enclave keeps the units in flight, however slow this test is.
                pid, before = call(victim, "noria_market")["enclave"]["pid"], receipts()
                os.kill(pid, signal.SIGSTOP)
                futures = [executor.submit(diagnose, secret, copies=copies) for copies in (1, 2, 3)]
                wait_for("running units", lambda: call(victim, "noria_market")["running"], SECONDS)
                crash(pid)
                assert [future.result(SECONDS) for future in futures] == [secret, 2 * secret, 3 * secret]
                assert receipts() >= before + len(futures)

        assert int(event(output, "paid")["wei"]) > 0
        for miner in (url, victim.rpc_url):
            assert {job["weight"] for job in rpc(miner, "noria_earnings")["jobs"]} == {0}
        wait_for(
            "the new signer", lambda: call(victim, "noria_market")["enclave"]["registeredUntil"], SECONDS
        )
        assert json.loads(run("miner", "status", "--node", url))["enclave"]["askPriceWei"] == "2000000"
        assert "lottery" not in run("miner", "earnings", "--node", url)
        assert "block lottery" in run("miner", "earnings", "--node", victim.rpc_url)

    with closing(JobJournal(tmp_path / "jobs.sqlite")) as journal:
        assert journal.bans(bytes.fromhex(call(first, "noria_status")["genesisRoot"][2:])) == {}
    text = output.read_text()
    assert text.index(SIMULATED_NOTICE) < text.index("PPID") < text.index('"event": "registered"')
    assert "Traceback" not in text
    assert '"event": "credited"' not in text
    run("network", "down", "--dir", network.folder)
    assert_absent(secret, tmp_path / "miners")


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("mine --no-bond --dir", "needs --enclave"),
        ("mine --pccs http://127.0.0.1:1 --dir", "add --enclave"),
        ("mine --enclave --pccs localhost --dir", "is not a URL"),
        ("mine --enclave --no-bond --no-register-enclave --dir", "registered enclave"),
        ("mine --enclave --no-bond --capacity 1 --dir", "only to a bonded miner"),
        ("network create uni --pccs http://127.0.0.1:1 --dir", "add --enclave"),
        ("node --enclave --dir", "needs a miner"),
        ("node --unbonded-ask cheap --dir", "unbonded_ask"),
    ],
)
def test_contradictory_options_create_nothing(
    command: str, words: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert_one_line_error(noria_here(capsys, *command.split(), tmp_path / "new"), 2, words)
    assert not (tmp_path / "new").exists()
