"""The requester's commands with only a network's folder, beside real miners and a node that lies."""

import asyncio
import json
from pathlib import Path

import pytest

from noria.account.providers.light.folder import write_folder
from noria.light.messages import Pending, Witness
from noria.node.config import NodeConfig
from noria.node.full import FullNode
from noria.node.sync.light_server import LightServer
from tests.cli.command import file_with, noria
from tests.cli.market_network import User, running_network


@pytest.mark.soak
@pytest.mark.usefixtures("runtime")
async def test_a_job_succeeds_and_names_the_lying_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    truth, folder = LightServer.reply, tmp_path / "laptop"

    async def lie(server, query):
        answer = await truth(server, query)
        # Any node may get to prove a call, but every node in use is asked for pending transactions.
        return {Witness: Witness([], []), Pending: Pending([b"invented"])}.get(type(answer), answer)

    async def run(*words):
        environment = User(network, tmp_path).environment | {"NORIA_NODE": str(folder)}
        done = await asyncio.to_thread(noria, *words, environment=environment)
        assert done.returncode == 0, done
        return done

    with running_network(tmp_path / "network") as network:
        monkeypatch.setattr(LightServer, "reply", lie)
        miners = tuple(node.multiaddress for node in network.nodes)
        config = NodeConfig(
            data_dir=tmp_path / "liar",
            spec=network.folder / "chain.json",
            listen=("/ip4/127.0.0.1/tcp/0",),
            bootstrap=miners,
            workers=1,
        )
        async with FullNode(config, "noria/0") as liar:
            write_folder(folder, liar.spec, [liar.transport.addresses[0], *miners])
            script = file_with(tmp_path / "script.py", "def main(x):\n    return x * 1111\n")
            job = await run("job", "run", script, "--map", file_with(tmp_path / "in.jsonl", "7\n"))
            assert "7777" in job.stdout
            [warning] = [line for line in job.stderr.splitlines() if " lied " in line]
            assert liar.transport.peer_id in warning

        assert int(json.loads((await run("wallet", "balance", "--json")).stdout)["wei"]) > 0
        assert "python" in (await run("program", "list")).stdout
