"""Child nodes and reporters of the previous release work beside today's."""

import pytest

from noria.childchain.hub.events import Challenged, Committed, Kept
from noria.primitives.types import NOR
from tests.childchain.scenarios import worlds
from tests.compatibility.released_code import COMMIT_8, unpack_release
from tests.oracle.scenarios import language as oracle

pytestmark = [pytest.mark.soak, pytest.mark.timeout(1500)]


@pytest.fixture(scope="module")
def previous(tmp_path_factory):
    return unpack_release(COMMIT_8, tmp_path_factory.mktemp("release"))


@pytest.mark.parametrize("old", ["shop-operator", "alice"])
async def test_a_customer_uses_and_leaves_a_child_whose_keepers_have_both_releases(
    tmp_path, monkeypatch, previous, old
):
    monkeypatch.setenv("NORIA_KEEPER_NETWORKS", "127.0.0.0/8")
    async with worlds.scenario(tmp_path) as world:
        # Four of five must sign, so each batch needs both releases.
        world.sources = dict.fromkeys([old, "shop-keeper0", "shop-keeper1"], previous)
        shop = await world.start_kept("shop")
        alice, till = world.actor("alice"), world.actor("till", funded=False)
        await shop.command(alice, "deposit", "10 NOR", *await shop.consent(alice)).output()
        await shop.pay(alice, till.address, NOR)
        await shop.withdraw(alice, 2 * NOR)
        await shop.finalise()
        await shop.credited(till, NOR)
        assert await shop.events(Kept)
        assert await shop.events(Committed) == []

        # The customer's new machine has only the keepers of the other release.
        shop.vanish()
        for keeper in shop.keepers:
            if keeper.source == alice.source:
                shop.kill_keeper(keeper)
        assert 8.9 * NOR < await shop.leave(alice) < 9 * NOR
        assert await shop.events(Challenged) == []


async def test_a_feed_goes_on_when_half_of_its_panel_has_updated(tmp_path, previous):
    async with oracle.scenario(tmp_path, nodes=4, source=previous) as reporters:
        await reporters.drawn()
        await reporters.open_feed()
        await reporters.shows(3000)
        nodes = reporters.network.nodes
        seats = [await reporters.seat(node) for node in nodes]

        reporters.host.source = None
        for node in nodes[2:]:
            await reporters.manage("kill-node", node.name)
            await reporters.start()
        # Three of four must sign, so this report needs both releases.
        oracle.quote(reporters.site, 2400)
        await reporters.shows(2400)
        assert [await reporters.seat(node) for node in nodes] == seats
