"""Panels whose members crash, lose each other or all lie."""

import json
import time
from itertools import count
from pathlib import Path

import pytest

from noria.oracle.hub import views
from noria.oracle.panel.rounds import collectors
from noria.primitives.hexes import format_data
from tests.childchain.scenarios.main_chain import ask
from tests.oracle.scenarios.language import (
    DOLLAR,
    EVERY_SECONDS,
    Reporters,
    eventually,
    output,
    quote,
    scenario,
)

pytestmark = [pytest.mark.soak, pytest.mark.timeout(1500)]


async def test_a_feed_outlives_a_dead_collector_a_restart_and_a_partition(tmp_path: Path) -> None:
    async with scenario(tmp_path, nodes=4) as reporters:
        await reporters.drawn()
        await reporters.open_feed()
        await reporters.shows(3000)
        nodes, question = reporters.network.nodes, format_data((await reporters.state()).question)
        victim, seats = nodes[-1], [await reporters.seat(node) for node in nodes]

        signed_at = await reporters.signs(victim, 3000)
        await reporters.manage("kill-node", victim.name)
        await report_without_collector(reporters, seats[-1].signer)

        # The page has changed, so a second signature for the old round would cost the bond.
        quote(reporters.site, 2400)
        await reporters.start()
        await reporters.signs(victim, 2400)

        async def old_value() -> list[str]:
            rows = await ask(reporters.access, "noria_observations", question, signed_at)
            return [row["value"] for row in rows if row["miner"] == victim.address and row["value"]]

        assert await eventually("the old round is served", old_value) == [str(3000 * DOLLAR)]
        await reporters.shows(2400)

        # Both halves build chains, but neither has three of the four signatures.
        await reporters.manage("partition", "1,2", "3,4")
        accesses = [await reporters.world.connect(node.rpc_url) for node in nodes]

        async def is_split() -> bool:
            return {(await ask(each, "noria_status"))["peers"] for each in accesses} == {1}

        await eventually("the network is split", is_split)
        for dollars in (1000, 1100, 1200):
            quote(reporters.site, dollars)
            await reporters.signs(nodes[1], dollars)
        for each in accesses:
            assert (await views.read_feed(each, reporters.feed)).latest.value > 1200 * DOLLAR
        await reporters.manage("partition", "--heal")
        await reporters.shows(1200)
        assert [await reporters.seat(node) for node in nodes] == seats


async def report_without_collector(reporters: Reporters, dead: bytes) -> None:
    """Change the price only in rounds that a dead member should collect, until one of them is reported."""
    question, signers = (await reporters.state()).question, (await views.read_panel(reporters.access)).signers
    start, prices = int(time.time()), count(4000, 500)
    orphaned = {
        moment: next(prices)
        for moment in range(start, start + 3600)
        if moment % EVERY_SECONDS == 0 and collectors(signers, (question, moment))[0] == dead
    }
    reporters.site.pages["/ticker"] = lambda _: {
        "last": max([3000, *(price for moment, price in orphaned.items() if moment <= time.time())])
    }

    async def is_reported() -> bool:
        latest = (await views.read_feed(reporters.access, reporters.feed)).latest
        return latest.time in orphaned

    await eventually("a round of the dead collector is reported", is_reported)


async def test_a_whole_panel_can_lie_and_simulated_enclaves_do_not_stop_it(tmp_path: Path) -> None:
    async with scenario(tmp_path, 4, "--enclaves") as reporters:
        quote(reporters.forgery, 9000)
        await reporters.corrupt(*reporters.network.nodes)
        await reporters.drawn()
        await reporters.open_feed()
        await reporters.shows(9000)

        feed = format_data(reporters.feed)
        found = await reporters.verify(feed)
        assert int(found["value"]) == 9000 * DOLLAR
        assert (found["evidence"]["valid"], found["evidence"]["simulated"]) == (3, True)
        (listed,) = json.loads(await output(reporters.command("list", feed, "--json")))["feeds"]
        assert listed["evidence"] == found["evidence"]

        shown = {verb: await output(reporters.command(verb, feed)) for verb in ("verify", "list")}
        for text in shown.values():
            assert "3 of 3 observations" in text
            assert "simulated: anyone can forge this" in text
        assert "a forged one passes" in shown["verify"]
        assert all([(await reporters.seat(node)).listed for node in reporters.network.nodes])
