"""Monitoring: clock warnings, the health check and the miner's metrics."""

from __future__ import annotations

import asyncio
import dataclasses
import json
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import httpx
import pytest
from structlog.testing import capture_logs
from websockets.asyncio.client import connect

from noria.chain.validator.duties import MinerStatus
from noria.chain.validator.slashing_protection import SlashingProtection
from noria.network.config import TransportConfig
from noria.network.messages import ForkId, PeerStatus, encode_status
from noria.network.topics import chain_topics, protocol_specs, topic_specs
from noria.network.transport import Request
from noria.node.full import FullNode
from noria.node.services import standing
from noria.node.view import BEHIND_MAX, FINALITY_LAG_MAX
from noria.primitives.times import format_time
from noria.primitives.types import Hash32
from tests.chain.harness import PARAMETERS
from tests.network.settings import eventually, transport
from tests.node.monitored import follower, get, metrics, specified
from tests.node.networked import Networked, NetworkedNode
from tests.node.served import served
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.slow

AHEAD_SECONDS = 0.7
"""More than half a slot."""


# ---------------------------------------------------------------- clocks


def logged(logs: list[Any]) -> list[float]:
    return [line["ahead_seconds"] for line in logs if line["event"] == "clock_differs"]


def test_delayed_answers_are_not_mistaken_for_a_wrong_clock(tmp_path: Path) -> None:
    async def story() -> None:
        network = Networked(tmp_path)
        for number in range(2):
            await network.join(number, mines=False)
        network.memory.delay = (0.0, 4.0)
        with capture_logs() as logs:
            await network.run_to(100)
        assert logged(logs) == []
        assert [node.sync.clocks.ahead_seconds for node in network.speakers] == [0, 0]
        await network.stop()

    run_virtually(story())


@pytest.mark.long
@pytest.mark.parametrize("ahead", [AHEAD_SECONDS, -AHEAD_SECONDS])
def test_a_clock_that_differs_from_most_peers_is_logged_once(tmp_path: Path, ahead: float) -> None:
    async def story() -> None:
        network = Networked(tmp_path)
        for number in range(3):
            await network.join(number, mines=False)
        await network.run_to(5)
        skewed = NetworkedNode(network, 3, False, "skewed", -ahead)
        network.nodes.append(skewed)
        network.speakers.append(skewed)
        with capture_logs() as logs:
            await skewed.start()
            await network.run_to(45)
            # The node polls its peers every ten seconds, but warns only once.
            (seen,) = logged(logs)
            assert seen == pytest.approx(ahead, abs=0.1)
            assert skewed.sync.clocks.ahead_seconds == pytest.approx(ahead, abs=0.1)
            # One skewed peer out of three does not move the median.
            for node in network.speakers[:3]:
                assert node.sync.clocks.ahead_seconds == pytest.approx(0, abs=0.1)
            # After the clock is corrected, a new offset triggers a new warning.
            skewed.lag = 0.0
            await network.run_to(65)
            assert skewed.sync.clocks.ahead_seconds == pytest.approx(0, abs=0.1)
            assert len(logged(logs)) == 1
            skewed.lag = -ahead
            await network.run_to(85)
            assert len(logged(logs)) == 2
        (line, _) = [line for line in logs if line["event"] == "clock_differs"]
        assert line["log_level"] == "warning"
        assert "synchronise" in line["advice"]
        await network.stop()

    run_virtually(story())


def test_a_clock_offset_below_half_a_slot_is_not_logged(tmp_path: Path) -> None:
    async def story() -> None:
        network = Networked(tmp_path)
        await network.join(0, mines=False)
        skewed = NetworkedNode(network, 1, False, "skewed", -0.3)
        network.nodes.append(skewed)
        with capture_logs() as logs:
            await skewed.start()
            await network.run_to(25)
        assert logged(logs) == []
        assert skewed.sync.clocks.ahead_seconds == pytest.approx(0.3, abs=0.1)
        await network.stop()

    run_virtually(story())


# ---------------------------------------------------------------- health and metrics


async def health(url: str) -> tuple[int, list[str]]:
    code, text = await get(f"{url}/health")
    report = json.loads(text)
    assert report["healthy"] is (code == 200)
    assert report["uptimeSeconds"] >= 0
    return code, report["problems"]


async def test_a_node_on_a_chain_that_stands_still_is_not_well(tmp_path: Path) -> None:
    slots = (FINALITY_LAG_MAX + 1) * PARAMETERS.epoch_slots + 2
    genesis = int(time.time()) - slots
    config = follower(specified(tmp_path / "one", genesis))
    async with served(config) as (_, url):
        code, problems = await health(url)
        assert code == 503
        assert len(problems) == 2
        silent, lag = problems
        slot = int(silent.removeprefix("no block for ").removesuffix(" slots"))
        assert slots <= slot <= time.time() - genesis
        assert lag == f"nothing final for {slot // PARAMETERS.epoch_slots} epochs"


async def test_a_node_that_expects_peers_and_has_none_is_unhealthy(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        bootstrap = (f"/ip4/127.0.0.1/tcp/{silent.getsockname()[1]}",)
        config = follower(specified(tmp_path / "one", int(time.time())), bootstrap=bootstrap)
        async with served(config) as (_, url):
            assert await health(url) == (503, ["no peers"])
    # A node without bootstrap peers does not report missing peers.
    async with served(dataclasses.replace(config, bootstrap=())) as (_, url):
        assert await health(url) == (200, [])


@asynccontextmanager
async def claimant(node: FullNode) -> AsyncIterator[Callable[[int], Awaitable[None]]]:
    """A peer that has no blocks and claims the height that the test chooses."""
    root, parameters = node.chain.rules.genesis_root, node.spec.parameters
    topics = chain_topics(root)
    height = 0

    def status() -> bytes:
        now = node.chain.clock.milliseconds()
        return encode_status(PeerStatus(root, 0, root, height, height, Hash32(bytes(32)), now, ForkId()))

    async def answer(request: Request) -> bytes:
        return status()

    config = TransportConfig(
        network=root.hex(),
        agent="claimant/1",
        topics=topic_specs(topics, parameters),
        protocols=protocol_specs(topics, parameters),
        listen=("/ip4/127.0.0.1/tcp/0",),
        bootstrap=(node.transport.addresses[0],),
    )

    async def think(request: Request) -> bytes:
        return await asyncio.get_running_loop().create_future()  # type: ignore[no-any-return]

    async with transport(7, config) as peer:
        peer.serve(topics.status, answer)
        peer.serve(topics.range, think)
        await eventually(lambda: any(info.agent for info in peer.peers()))
        # The answer to the node's first question could otherwise overwrite a later claim.
        await eventually(lambda: node.sync.has_peer_status)

        async def claim(wanted: int) -> None:
            nonlocal height
            height = wanted
            await peer.request(node.transport.peer_id, topics.status, status())

        yield claim


async def test_a_node_behind_its_peers_is_not_well(tmp_path: Path) -> None:
    config = follower(specified(tmp_path / "one", int(time.time())))
    async with served(config) as (node, url), claimant(node) as claim:
        await claim(BEHIND_MAX)
        assert await health(url) == (200, [])
        await claim(BEHIND_MAX + 1)
        assert await health(url) == (503, [f"{BEHIND_MAX + 1} blocks behind its peers"])


# ---------------------------------------------------------------- eth_syncing


async def call(url: str, method: str) -> Any:
    async with httpx.AsyncClient(trust_env=False, timeout=20) as http:
        answer = await http.post(url, json={"jsonrpc": "2.0", "id": 1, "method": method, "params": []})
    return answer.json()["result"]


@pytest.mark.long
async def test_a_node_that_catches_up_reports_syncing(tmp_path: Path) -> None:
    behind = {"startingBlock": "0x0", "currentBlock": "0x0", "highestBlock": "0x5"}
    config = follower(specified(tmp_path / "one", int(time.time())))
    async with served(config) as (node, url), connect(url.replace("http", "ws", 1), proxy=None) as client:
        await client.send('{"jsonrpc":"2.0","id":1,"method":"eth_subscribe","params":["syncing"]}')
        await client.recv()

        async def change() -> Any:
            async with asyncio.timeout(20):
                return json.loads(await client.recv())["params"]["result"]

        assert await change() is False
        async with claimant(node) as claim:
            # The newest block is on its way.
            await claim(1)
            assert await call(url, "eth_syncing") is False
            await claim(5)
            assert await call(url, "eth_syncing") == behind
            assert (await call(url, "noria_status"))["syncing"] is True
            assert (await metrics(url))["noria_syncing"] == 1
            assert await change() == {"syncing": True, "status": behind}
        assert await change() is False
        assert await call(url, "eth_syncing") is False


async def test_a_node_with_an_old_head_is_behind_until_it_has_heard_from_a_peer(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        bootstrap = (f"/ip4/127.0.0.1/tcp/{silent.getsockname()[1]}",)
        config = follower(specified(tmp_path / "one", int(time.time()) - 100), bootstrap=bootstrap)
        async with served(config) as (node, url):
            nothing = dict.fromkeys(("startingBlock", "currentBlock", "highestBlock"), "0x0")
            assert await call(url, "eth_syncing") == nothing
            async with claimant(node) as claim:
                await claim(0)
                assert await call(url, "eth_syncing") is False


def counted(status: MinerStatus) -> tuple[int, int, int]:
    return status.blocks, status.votes, status.lost


@pytest.mark.long
async def test_a_miners_metrics_count_what_it_does(tmp_path: Path) -> None:
    # With a new signing record the miner first votes in the next epoch, so start just before it.
    slots = PARAMETERS.epoch_slots - 2
    # The grant is about the weight of its work, so blocks and lost slots are equally frequent.
    config = specified(tmp_path / "one", int(time.time()) - slots, grant=3_400_000)
    async with served(config) as (node, url):
        assert node.miner is not None
        async with asyncio.timeout(60):
            # The work archive is empty, so the miner loses the slots that need a certificate.
            while not all(counted(node.miner.status)):
                await asyncio.sleep(0.1)
        before, found, after = node.miner.status, await metrics(url), node.miner.status
        names = ("blocks", "votes", "slots_lost")
        values = [found[f"noria_miner_{name}_total"] for name in names]
        for least, value, most in zip(counted(before), values, counted(after), strict=True):
            assert 0 < least <= value <= most
    async with served(follower(config)) as (_, url):
        assert not [name for name in await metrics(url) if "miner" in name]


async def test_a_slashed_miner_is_not_well_but_its_node_may_serve(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(standing, "PAUSE_SECONDS", 3_600)
    async with served(specified(tmp_path / "one", int(time.time()))) as (node, url):
        assert (await metrics(url))['noria_miner_standing{state="active"}'] == 1
        node.standing = dataclasses.replace(node.standing, bond=0, unbonding=1)
        assert await health(url) == (200, [])
        node.standing = dataclasses.replace(node.standing, unbonding=0, slashed_epoch=0)
        assert await health(url) == (503, [node.standing.line])
        assert (await get(f"{url}/health/node"))[0] == 200
        assert (await metrics(url))['noria_miner_standing{state="slashed"}'] == 1
        assert (await call(url, "noria_status"))["miner"]["standing"]["state"] == "slashed"


async def test_a_miner_that_has_signed_for_the_future_is_not_well(tmp_path: Path) -> None:
    genesis = int(time.time())
    config = specified(tmp_path / "one", genesis)
    async with served(config) as (node, url):
        assert (await metrics(url))["noria_miner_signing_held"] == 0
        record = node.folder.journal, node.chain.rules.genesis_root, node.miner_address
    SlashingProtection(*record).propose(600)
    async with served(config) as (_, url):
        code, (problem,) = await health(url)
        assert code == 503
        assert f"no block before {format_time(genesis + 601)}" in problem
        status = await call(url, "noria_status")
        assert problem == status["miner"]["held"]
        assert problem in status["problems"]
        assert (await metrics(url))["noria_miner_signing_held"] == 1


@pytest.mark.parametrize("trust_clock", [False, True])
async def test_an_old_chain_gets_no_record_while_the_witnesses_may_still_answer(
    tmp_path: Path, trust_clock: bool
) -> None:
    with socket.socket() as first, socket.socket() as second:
        for closed in (first, second):
            closed.bind(("127.0.0.1", 0))
        bootstrap = tuple(f"/ip4/127.0.0.1/tcp/{closed.getsockname()[1]}" for closed in (first, second))
        config = specified(tmp_path / "one", int(time.time()) - 100)
        async with FullNode(
            dataclasses.replace(config, bootstrap=bootstrap, trust_clock=trust_clock), "noria/0"
        ) as node:
            assert node.miner.holds.allow(node.chain.slot) == node.folder.journal.exists() == trust_clock
            assert node.miner.status.held == ""
