"""A reporter's commands, on real processes."""

import json

import pytest

from noria.account.providers.endpoint import Endpoint
from noria.node.devnet.layout import load_network
from noria.primitives.errors import OperationError
from tests.childchain.scenarios.processes import until
from tests.childchain.scenarios.worlds import empty_world

pytestmark = pytest.mark.soak
ZERO = "0x" + "00" * 32


async def test_a_new_miner_takes_a_seat_leaves_and_returns(tmp_path):
    async with empty_world(tmp_path) as world:
        user, folder = world.actor("user", funded=False), tmp_path / "network"

        async def run(*words):
            return await user.noria(*words).output()

        async def prints(text):
            async def is_printed():
                assert miner.is_running
                return text in miner.out.read_text()

            await until(text, is_printed, 200)

        try:
            await run("network", "up", "--nodes", 1, "--units", 1, "--dir", folder)
            miner = user.noria("mine", "--oracle", "--oracle-deny", "api.test", "--network", folder)
            await prints("a panel needs 4 seats, and the chain has 1")
            status = json.loads(await run("miner", "oracle", "status", "--json"))
            assert (status["state"], status["problems"]) == ("enlisted", [])
            assert "its bond of 100 NOR is free" in await run("miner", "oracle", "leave")
            await prints("oracle: retired")
            assert "from the next term" in await run("miner", "oracle", "join")
            assert "no bond" in await run("miner", "oracle", "leave", "--config", folder / "node-1.toml")

            node = Endpoint(load_network(folder).nodes[0].rpc_url)
            assert node.call("noria_oracle") is None
            assert node.call("noria_report", ZERO[:42]) is None
            assert node.call("noria_record", ZERO) is None
            assert node.call("noria_record", ZERO, status["signer"]) is None
            assert node.call("noria_observations", ZERO, 5) == []
            with pytest.raises(OperationError, match="too large"):
                node.call("noria_observations", ZERO, hex(2**63))

            await run("network", "up", "--oracle", "--dir", folder)
            await prints("the chain has 2")
            assert "oracle: waiting for more reporters" in await run("network", "status", "--dir", folder)
        finally:
            await run("network", "down", "--dir", folder)


async def test_the_founder_of_a_group_takes_a_seat(tmp_path):
    async with empty_world(tmp_path) as world:
        place = ("--host", "127.0.0.1", "--port", 0, "--rpc-port", 0, "--dir", tmp_path / "group")
        options = ("--machines", 1, "--no-service", "--foreground", "--oracle", "--oracle-deny", "api.test")
        node = world.actor("user", funded=False).noria("network", "create", "uni", *place, *options)

        async def has_seat():
            assert node.is_running
            return "the chain has 1" in node.out.read_text()

        await until("the founder has a seat", has_seat, 200)
