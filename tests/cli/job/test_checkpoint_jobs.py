"""Real miners that started at a checkpoint serve requesters and work for them."""

import shutil
import time

import pytest

from noria.account.providers.endpoint import Endpoint
from noria.account.providers.light.folder import write_folder
from noria.execution.spec.chain_spec import ChainSpec
from noria.node.devnet.processes import start_nodes, stop_nodes
from noria.primitives.errors import OperationError
from tests.cli.command import file_with, noria
from tests.cli.job.market_events import command, events_until
from tests.cli.market_network import User, running_network

pytestmark = [pytest.mark.soak, pytest.mark.timeout(600), pytest.mark.usefixtures("runtime")]


def status_when(url, condition):
    while True:
        try:
            if condition(status := Endpoint(url).call("noria_status")):
                return status
        except OperationError:
            pass  # The node is starting.
        time.sleep(0.2)


def test_jobs_run_on_a_miner_that_started_at_a_checkpoint(tmp_path):
    script = file_with(tmp_path / "script.py", "def main(x):\n    return x * 1111\n")
    job = ("job", "run", script, "--map", file_with(tmp_path / "in.jsonl", "7\n"), "--replicas", "2")
    with running_network(tmp_path / "network") as network:
        (old, new), user, folder = network.nodes, User(network, tmp_path), tmp_path / "published"
        status_when(old.rpc_url, lambda status: status["finalised"]["root"] != status["genesisRoot"])
        stop_nodes(network, [new])
        checkpoint = noria("chain", "checkpoint", "--node", old.rpc_url).stdout.strip()
        shutil.rmtree(network.folder / new.name / "store")
        for path in (network.folder / new.name).glob("blocks.sqlite*"):
            path.unlink()
        network.config(new).write_text(f'checkpoint = "{checkpoint}"\n{network.config(new).read_text()}')
        start_nodes(network, [new])
        assert status_when(new.rpc_url, lambda status: not status["syncing"])["history"]["startBlock"] > 0

        write_folder(folder, ChainSpec.load(network.spec), [new.multiaddress])
        file_with(folder / "checkpoint", checkpoint)
        for node in (new.rpc_url, folder):
            done = noria(*job, "--node", node, environment=user.environment)
            assert done.returncode == 0, done
            assert "7777" in done.stdout
            assert "by 2 miners" in done.stderr

        with command(user, "mine", "--network", folder, "--dir", tmp_path / "miner", "--json") as miner:
            events = events_until(miner, "synced")
            [node] = [event for event in events if event["event"] == "node"]
            assert Endpoint(node["rpc"]).call("noria_status")["history"]["startBlock"] > 0
