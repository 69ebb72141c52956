"""The networks that the releases have stored adopt the newer forks, and go on with real processes."""

import json
import os
import re
import shutil
import subprocess
import tarfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.forks import FORKS
from noria.light.anchors import anchor_epoch
from noria.node.devnet.layout import Network, load_network
from noria.node.devnet.processes import stop_nodes
from tests.cli.command import NORIA, file_with, noria, unwrapped
from tests.cli.market_network import User
from tests.client.runtime import python_runtime
from tests.compatibility.released_code import COMMIT_5, unpack_release
from tests.fixtures import require_released
from tests.native.jails import require_jail
from tests.node.free_ports import free_port
from tests.node.networks import assert_no_offences, assert_same_final_history, call, wait_for

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

WAIT_SECONDS = 400


def on_free_ports(folder: Path) -> Network:
    network = load_network(folder)
    ports = {str(port): str(free_port()) for node in network.nodes for port in (node.p2p_port, node.rpc_port)}
    pattern = rf"(?<=[/ ])({'|'.join(ports)})\b"
    for node in network.nodes:
        (network.node_folder(node) / "known-peers").unlink(missing_ok=True)
        text = network.config(node).read_text()
        text = re.sub(r"(?m)^gateway = \d+", "gateway = 0", text)
        network.config(node).write_text(re.sub(pattern, lambda found: ports[found[1]], text))
    return load_network(folder)


def run(network: Network, *words: str | Path) -> str:
    done = noria(*words, environment=User(network, network.folder.parent / "user").environment)
    assert done.returncode == 0, done
    return done.stdout + done.stderr


def start_upgraded(network: Network) -> None:
    """Schedule the forks for the middle of a coming epoch, and start the nodes."""
    assert "lacks the fork" in unwrapped(run(network, "network", "status", "--dir", network.folder))
    released = ChainSpec.load(network.spec)
    epoch = released.parameters.epoch_slots * released.parameters.slot_seconds
    seconds = released.timestamp + (int(time.time() - released.timestamp) // epoch + 2) * epoch + epoch // 2
    run(network, "network", "upgrade", "--dir", network.folder, "--at", str(seconds))
    upgraded = ChainSpec.load(network.spec)
    assert list(dict(upgraded.forks)) == list(FORKS)
    assert upgraded.forks[-1][1] == seconds
    assert upgraded.is_same_chain(released)
    run(network, "network", "up", "--dir", network.folder, "--until", "nothing")


@contextmanager
def upgraded_network(archive_path: Path, folder: Path) -> Iterator[Network]:
    with tarfile.open(archive_path) as archive:
        archive.extractall(folder, filter="tar")
    network = on_free_ports(folder / "noria-network")
    try:
        start_upgraded(network)
        yield network
    finally:
        stop_nodes(network, network.nodes)


def await_final_forks(network: Network) -> None:
    _, seconds = ChainSpec.load(network.spec).forks[-1]

    def is_final() -> bool:
        blocks = [call(node, "eth_getBlockByNumber", "finalized", False) for node in network.nodes]
        return all(int(block["timestamp"], 16) >= seconds for block in blocks)

    wait_for("a final block with the forks", is_final, WAIT_SECONDS, pause=1)
    assert "lacks the fork" not in unwrapped(run(network, "network", "status", "--dir", network.folder))


@pytest.fixture(params=["0.2.0", pytest.param("0.1.0", marks=pytest.mark.soak)])
def network(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Network]:
    python_runtime()
    if request.param == "0.1.0":
        archive = require_released("state.tar.gz")
    else:
        archive = Path(__file__).with_name("archives") / "state-2.tar.xz"
    with upgraded_network(archive, tmp_path) as upgraded:
        yield upgraded


def test_a_stored_network_finalises_and_settles_a_job_with_the_forks(
    network: Network, tmp_path: Path
) -> None:
    def paid_wei() -> int:
        return sum(int(call(node, "noria_earnings", 0)["totals"]["paidWei"]) for node in network.nodes)

    await_final_forks(network)
    before = paid_wei()
    script = file_with(tmp_path / "times.py", "def main(x):\n    return x * 1111\n")
    assert "7777" in run(network, "job", "run", script, "--map", file_with(tmp_path / "seven.jsonl", "7\n"))
    wait_for("the miners' payment", lambda: paid_wei() > before, WAIT_SECONDS, pause=1)
    assert_same_final_history(network.nodes)
    assert_no_offences(network)
    stop_nodes(network, network.nodes)
    assert "are valid" in run(network, "chain", "verify", "--dir", network.folder)


def assert_the_child_pays_out(network: Network) -> None:
    """Take the stored user's money out of its child, whose operator is gone."""
    stored = network.folder.parent / "home" / ".local" / "share"
    environment = os.environ | User(network, network.folder.parent / "user").environment
    environment |= {"NORIA_WALLET": str(stored / "noria" / "wallet"), "XDG_DATA_HOME": str(stored)}

    def child(verb: str) -> dict:
        # Leaving can take longer than `noria` lets a command run.
        words = [*NORIA, "child", verb, "shop", "--json"]
        done = subprocess.run(words, env=environment, capture_output=True, text=True, timeout=WAIT_SECONDS)
        assert done.returncode == 0, done
        assert "lacks the fork" not in done.stderr
        return json.loads(done.stdout)

    before = child("status")
    child("leave")
    after = child("status")
    paid_wei = int(before["locked_wei"]) - int(after["locked_wei"])
    assert paid_wei > 0.99 * int(before["balance_wei"]) > 0
    assert (after["fault"], after["withdrawals"]) == (None, [])


@pytest.mark.soak
@pytest.mark.parametrize("is_whole", [False, True])
def test_the_third_network_keeps_its_application_and_child_and_retires_a_founder(
    tmp_path: Path, is_whole: bool
) -> None:
    archive = (
        require_released("state-3.tar.gz")
        if is_whole
        else Path(__file__).with_name("archives") / "state-3.tar.xz"
    )
    python_runtime()
    with upgraded_network(archive, tmp_path) as network:
        await_final_forks(network)
        login = "app", "get", "notes", "/login", "-d", "name=ada&password=secret", "-i"
        answer = wait_for("the stored user logs in", lambda: run(network, *login), WAIT_SECONDS, pause=3)
        assert "HTTP/1.1 303" in answer
        assert_the_child_pays_out(network)
        first = network.nodes[0].address
        assert "has retired." in run(network, "network", "retire", first, "--yes", "--dir", network.folder)
        assert "is a member" in run(network, "network", "admit", "0x" + "11" * 20, "--dir", network.folder)
        assert_same_final_history(network.nodes)
        assert_no_offences(network)
        stop_nodes(network, network.nodes)
        assert "are valid" in run(network, "chain", "verify", "--dir", network.folder)


def light_folder(network: Network, folder: Path) -> Path:
    folder.mkdir(exist_ok=True)
    shutil.copy(network.spec, folder / "chain.json")
    peers = re.findall(r'/ip4/[^"]*/p2p/[^"]*', network.config(network.nodes[0]).read_text())
    (folder / "peers").write_text("\n".join(peers))
    return folder


@pytest.mark.soak
def test_light_clients_cross_the_fork_on_the_fifth_network(tmp_path: Path) -> None:
    with tarfile.open(require_released("state-5.tar.gz")) as archive:
        archive.extractall(tmp_path, filter="tar")
    python_runtime()
    released = {"PYTHONPATH": str(unpack_release(COMMIT_5, tmp_path / "release"))}
    network = on_free_ports(tmp_path / "noria-network")
    folder = light_folder(network, tmp_path / "light")

    def price(user: str, **variables: str) -> subprocess.CompletedProcess[str]:
        environment = os.environ | {"XDG_STATE_HOME": str(tmp_path / user)} | variables
        words = [*NORIA, "price", "--node", str(folder)]
        return subprocess.run(words, env=environment, capture_output=True, text=True, timeout=WAIT_SECONDS)

    def await_final(epoch: int) -> None:
        def is_final() -> bool:
            return all(call(node, "noria_finality")["finalised"]["epoch"] >= epoch for node in network.nodes)

        wait_for(f"the finality of epoch {epoch}", is_final, WAIT_SECONDS, pause=1)

    try:
        spec = ChainSpec.load(network.spec)
        epoch_seconds = spec.parameters.epoch_slots * spec.parameters.slot_seconds
        fork = int(time.time() - spec.timestamp) // epoch_seconds + 10
        seconds = spec.timestamp + fork * epoch_seconds - epoch_seconds // 2
        run(network, "network", "upgrade", "--dir", network.folder, "--at", str(seconds))
        run(network, "network", "up", "--dir", network.folder, "--until", "nothing")
        await_final(fork - 6)
        assert "floor price" in price("regular", **released).stdout
        [saved] = (tmp_path / "regular").rglob("anchor")
        assert anchor_epoch(saved.read_bytes()) < fork
        await_final(fork)
        for user in ("regular", "newcomer"):
            updated = price(user)
            assert (updated.returncode, updated.stderr) == (0, "")
            light_folder(network, folder)  # The first user has updated only Noria.
        assert anchor_epoch(saved.read_bytes()) >= fork
    finally:
        stop_nodes(network, network.nodes)


@pytest.mark.parametrize(
    "name", [*(pytest.param(f"state-{number}", marks=pytest.mark.soak) for number in range(4, 8)), "state-8"]
)
def test_the_service_of_a_stored_network_answers_with_its_three_visits(tmp_path: Path, name: str) -> None:
    with tarfile.open(require_released(f"{name}.tar.gz")) as archive:
        archive.extractall(tmp_path, filter="tar")
    require_jail()
    python_runtime()
    network = on_free_ports(tmp_path / "noria-network")
    try:
        run(network, "network", "up", "--dir", network.folder)
        answer = wait_for("the service", lambda: run(network, "app", "get", "counter"), 120, pause=2)
        assert answer.partition("warning: ")[0] == "visits=3"
    finally:
        stop_nodes(network, network.nodes)
