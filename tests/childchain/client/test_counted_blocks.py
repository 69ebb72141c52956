"""An operator and a leaving user on a slow main chain, where blocks and not seconds end each period."""

from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

from noria.childchain.client.leaving import RESERVE_WEI, leave
from noria.childchain.hub.calls import create_call
from noria.childchain.hub.views import read_child
from noria.childchain.operator import sequencer
from noria.primitives.types import NOR
from tests.childchain.client.shop import PromptFollower, Shop
from tests.childchain.operator import shop as operating
from tests.childchain.operator.shop import ALICE, OWNER, settle
from tests.childchain.parent import local_parent

HUB = replace(operating.HUB, block_seconds=400)
WINDOW_BLOCKS = HUB.window_seconds // HUB.block_seconds
HALT_BLOCKS = 2 * HUB.force_seconds // HUB.block_seconds


@pytest.mark.long
@pytest.mark.parametrize("is_alive", [True, False])
async def test_leaving_waits_for_the_blocks_of_each_period(tmp_path, monkeypatch, is_alive):
    monkeypatch.setattr(sequencer, "ANSWER_SECONDS", 120)
    monkeypatch.setattr("noria.childchain.client.session.Follower", PromptFollower)
    monkeypatch.setattr("noria.childchain.node.service.Follower", PromptFollower)
    monkeypatch.setattr("tests.childchain.client.shop.TICK_SECONDS", 4 * HUB.block_seconds)
    async with local_parent(tmp_path / "parent", HUB) as parent, AsyncExitStack() as stack:
        await parent.transact(OWNER, create_call(), HUB.bond_min_wei)
        child, users = operating.Shop(parent, tmp_path), Shop(parent, tmp_path, stack)
        await child.deposit(ALICE, 5 * NOR)
        node = await stack.enter_async_context(child.node())
        await child.pay(node, ALICE, 0, value=NOR)
        await child.commit(node)
        users.turn = (lambda: settle(node)) if is_alive else None
        alice = await users.user(1)
        before, first_block = await alice.main_balance(), parent.chain.head.number

        left = await leave(alice)

        assert (left.problems, left.remaining <= RESERVE_WEI) == ((), True)
        assert await alice.main_balance() - before == pytest.approx(4 * NOR, abs=NOR // 20)
        assert parent.chain.head.number - first_block >= (WINDOW_BLOCKS if is_alive else HALT_BLOCKS)
        assert (await read_child(parent.access, 1)).operator == (OWNER.address if is_alive else None)
