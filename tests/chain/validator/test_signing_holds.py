"""Holding a miner's votes and blocks."""

from __future__ import annotations

from pathlib import Path

from structlog.testing import capture_logs

from noria.primitives.times import format_time
from tests.chain.harness import GENESIS_SECONDS, PARAMETERS, fast_network, running
from tests.virtual_time import run_virtually

EPOCH = PARAMETERS.epoch_slots


def test_a_held_miner_signs_nothing_and_resumes_by_itself(tmp_path: Path) -> None:
    async def story() -> None:
        network = await running(fast_network(tmp_path, 1))
        (node,) = network.nodes
        assert node.miner is not None
        node.miner.holds.add(lambda slot: "wait" if slot < 2 * EPOCH else None)
        with capture_logs() as logs:
            await network.run_to(2 * EPOCH - 1)
            assert await node.miner.vote(node.chain.slot) is None
            assert (node.said, node.miner.status.held) == ([], "wait")
            await network.run_until(lambda: {kind for kind, _ in node.said} == {"vote", "block"})
        assert node.miner.status.held == ""
        events = [line["event"] for line in logs if line["event"].startswith("signing")]
        assert events == ["signing_held", "signing_resumed"]
        await network.stop()

    run_virtually(story())


def test_a_head_from_the_future_is_named(tmp_path: Path) -> None:
    async def story() -> None:
        network = await running(fast_network(tmp_path, 2))
        node, other = network.nodes
        assert node.miner is not None
        node.miner.holds.add_wait(lambda slot: True)
        await network.run_until(lambda: node.chain.head.node.slot > 4)
        await other.stop()
        assert node.miner.status.held == ""
        node.lag = 1_000.0
        dated = format_time(GENESIS_SECONDS + node.chain.head.node.slot)
        assert f"the head block is dated {dated}" in node.miner.status.held
        await network.stop()

    run_virtually(story())
