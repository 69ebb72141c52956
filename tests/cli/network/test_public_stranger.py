"""A stranger gets from a public network's URL to a result and a registered miner, on real processes."""

import json
import signal
import subprocess
import sys
from dataclasses import replace

import pytest

from noria.account.providers.endpoint import Endpoint
from noria.execution.accounts import Keystore
from noria.execution.spec.chain_spec import ChainSpec, GenesisAccount
from noria.light.genesis import genesis_root_of
from noria.node.devnet.creation import ACCOUNTS
from noria.node.devnet.layout import PASSWORD
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from tests.cli.command import NORIA, file_with, noria
from tests.cli.market_network import User
from tests.network.public_files import as_public, signed_file, web_server
from tests.node.networks import call, make_quick_network, started, wait_for

EXECUTOR = "from noria import Executor\nwith Executor() as e:\n    print(e.submit(pow, 2, 20).result())"


@pytest.mark.soak
@pytest.mark.timeout(600)
@pytest.mark.usefixtures("runtime")
def test_a_url_is_all_that_a_stranger_needs(tmp_path, monkeypatch):
    pages = {}

    def found():
        """A network whose only money is its founder's."""
        network = make_quick_network(tmp_path / "network", 1)
        [node] = network.nodes
        spec = as_public(ChainSpec.load(network.spec))
        [founder] = spec.miners
        spec = replace(spec, alloc={founder.address: GenesisAccount(balance=10**6 * NOR)})
        network.spec.write_bytes(spec.to_json())
        password = (network.folder / PASSWORD).read_text().strip()
        key = PrivateKey(Keystore(network.folder / ACCOUNTS).unlock(founder.address, password))
        seed = node.multiaddress.replace("ip4/127.0.0.1", "dns4/localhost")
        pages["/n.json"] = signed_file(
            spec, [key], seeds=[seed], urls=[f"{url}/n.json"], rpc_urls=[node.rpc_url]
        )
        with network.config(node).open("a") as config:
            config.write("faucet = true\n")
        return network

    def run(*words):
        done = noria(*words)
        assert done.returncode == 0, done
        return done.stdout

    with web_server(pages) as url, started(found) as network:
        for name, value in User(network, tmp_path).environment.items():
            monkeypatch.setenv(name, value)
        monkeypatch.delenv("NORIA_NODE")
        monkeypatch.chdir(tmp_path)
        line = f"{url}/n.json#0x{genesis_root_of(ChainSpec.load(network.spec)).hex()}"
        wait_for("a block", lambda: int(call(network.nodes[0], "eth_blockNumber"), 16), 60)

        assert "1 miner answers, 1 core. The faucet has paid 10 NOR." in run("network", "use", line)
        script = file_with(tmp_path / "script.py", "def main(x):\n    return x * 1111\n")
        assert "7777" in run("job", "run", script, "--map", file_with(tmp_path / "in.jsonl", "7\n"))
        assert json.loads(run("network", "status", "--json"))["network"] == line

        assert subprocess.check_output([sys.executable, "-c", EXECUTOR], timeout=200) == b"1048576\n"
        for words in (["--network", line], []):
            command = [*NORIA, "mine", "--json", "--cores", "1", "--listen", "/ip4/127.0.0.1/tcp/0", *words]
            with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as miner:
                try:
                    events = {}
                    for event in map(json.loads, miner.stdout):
                        events[event["event"]] = event
                        if "registered" in events:
                            break
                    assert "registered" in events, events
                    overview = Endpoint(events["node"]["rpc"]).call("noria_overview")
                    assert overview["join"]["network"] == line
                finally:
                    miner.send_signal(signal.SIGINT)
                    miner.communicate()
            pages.clear()
