"""A group with finality that nobody uses."""

import asyncio
import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from noria.bindings.market.calls import update_call
from noria.bindings.market.views import read_miner_terms
from noria.bindings.sending import TransactionReverted
from noria.chain.group import idle_pace, last_use
from noria.chain.pruning import Retention
from noria.execution.accounts import dev_accounts
from noria.execution.consensus_state import CHILDREN_MAX, ConsensusState
from noria.execution.contract import ChainHub, Hosting
from noria.market.registry_changes import send_change
from noria.node.group.genesis import PARAMETERS
from noria.operate.miner.onboarding import HALTED_SLOTS
from noria.primitives.keys import PrivateKey
from tests.node.virtual_group import play

BUSY_BLOCKS = 20


async def rest(group, monkeypatch):
    monkeypatch.setattr(last_use, "BUSY_BLOCKS", BUSY_BLOCKS)
    await group.on(*range(len(group.nodes)))
    await busy_time(group)


async def busy_time(group):
    """Wait until the full pace has ended, and then for the last moment of an epoch."""
    chain = group.nodes[0].chain
    end = chain.head.node.height + BUSY_BLOCKS
    await group.run_until(lambda: chain.head.node.height >= end)
    await asyncio.sleep((group.genesis_seconds - group.wall() - 0.1) % group.epoch_slots)


async def blocks_in_an_epoch(group):
    chain = group.nodes[0].chain
    height = chain.head.node.height
    await group.epochs(1)
    return chain.head.node.height - height


def test_the_turns_of_an_epoch_keep_the_head_young():
    turns = {slot: idle_pace.latest_turn(PARAMETERS, slot) for slot in range(64)}
    assert set(turns.values()) == {0, 10, 20, 32, 42, 52}
    assert all(0 <= slot - turn < HALTED_SLOTS for slot, turn in turns.items())


def test_the_full_pace_outlasts_the_draw_of_a_jury():
    court = (Path(__file__).parents[3] / "contracts/Court.vy").read_text()
    assert int(re.search(r"^DRAW_WITHIN: .* = (\d+)", court, re.M)[1]) <= last_use.BUSY_BLOCKS


@pytest.mark.long
def test_a_resting_group_finalises_on_time_and_a_laptops_job_wakes_it(tmp_path, monkeypatch):
    async def story(group):
        await rest(group, monkeypatch)
        for _ in range(3):
            assert await blocks_in_an_epoch(group) == 3
            assert {node.final for node in group.nodes} == {group.epoch - 1}

        began = group.wall()
        assert await group.laptop_job() == "opened"
        assert group.wall() - began < 20
        assert not group.warnings
        assert await blocks_in_an_epoch(group) > 8
        await busy_time(group)
        assert await blocks_in_an_epoch(group) == 3

    play(tmp_path, story, 3)


@pytest.mark.long
def test_rent_does_not_end_the_rest_but_a_stall_does(tmp_path, monkeypatch):
    async def story(group):
        await rest(group, monkeypatch)
        call = Hosting.function("collect").selector
        with pytest.raises(TransactionReverted):
            await group.nodes[0].sender.send_call(Hosting.address, call, gas=100_000)
        assert await blocks_in_an_epoch(group) <= 4

        await group.on(0, 1)
        await group.epochs(2)
        assert await blocks_in_an_epoch(group) > 6

    play(tmp_path, story, 3)


@pytest.mark.long
def test_a_group_rests_without_a_founder_and_recovers_when_all_were_off(tmp_path, monkeypatch):
    async def story(group):
        await rest(group, monkeypatch)
        async with await group.laptop() as laptop:
            await group.on(0, 1, 2)
            await asyncio.sleep(group.epoch_slots - 1)  # The laptop has started as an epoch began.
            for _ in range(5):
                assert await blocks_in_an_epoch(group) <= 3
                assert group.nodes[0].final == group.epoch - 1
                assert group.wall() - (await laptop.head()).timestamp < 3 * group.epoch_slots
        assert not group.warnings

        await group.all_off(300)
        await group.on(1, 2, 3)
        assert await group.finality(6) is not None

    play(tmp_path, story, 4)


@pytest.mark.long
def test_a_change_in_the_registrys_closed_quarter_succeeds_despite_an_open_head(tmp_path, monkeypatch):
    async def story(group):
        await rest(group, monkeypatch)
        await asyncio.sleep(26)
        [node] = group.nodes
        assert node.chain.head.node.slot % 32 < 24 <= node.chain.slot % 32
        key = PrivateKey(dev_accounts()[0].private_key)
        await send_change(node.access, key, update_call(node.peer, 1_000, 7), epoch_seconds=32, say=print)
        assert (await read_miner_terms(node.access, key.address)).ask_price == 7

    play(tmp_path, story, 1)


@pytest.mark.long
def test_a_group_with_reporters_or_children_does_not_rest(tmp_path, monkeypatch):
    monkeypatch.setattr(ConsensusState, "has_reporters_or_children", True)

    async def story(group):
        await rest(group, monkeypatch)
        assert await blocks_in_an_epoch(group) > 8

    play(tmp_path, story, 1)


@pytest.mark.long
def test_a_child_keeps_a_group_awake_only_until_it_retires(tmp_path, monkeypatch):
    async def story(group):
        await rest(group, monkeypatch)
        sender = group.nodes[0].sender
        for _ in range(2):
            await sender.send_call(ChainHub.address, ChainHub.encode("create"), group.spec.hub.bond_min_wei)
        await sender.send_call(ChainHub.address, ChainHub.encode("halt", 1))
        await busy_time(group)
        assert await blocks_in_an_epoch(group) > 8
        await sender.send_call(ChainHub.address, ChainHub.encode("halt", 2))
        await busy_time(group)
        assert await blocks_in_an_epoch(group) == 3
        await sender.send_call(ChainHub.address, ChainHub.encode("take", 1), group.spec.hub.bond_min_wei)
        await busy_time(group)
        assert await blocks_in_an_epoch(group) > 8

    play(tmp_path, story, 1)


@pytest.mark.parametrize(
    ("children", "pending", "is_followed"), [(2, 0, False), (2, 1, True), (CHILDREN_MAX + 1, 0, True)]
)
def test_a_pending_batch_or_too_many_children_keep_a_group_awake(children, pending, is_followed):
    def call(block_hash, request, gas_cap):
        words = [0]
        if ChainHub.function("count").selector.hex().encode() in request:
            words = [children]
        elif ChainHub.function("children").selector.hex().encode() in request:
            words = [0] * 6 + [3 + pending, 3] + [0] * 6
        return SimpleNamespace(status="success", output=b"".join(each.to_bytes(32) for each in words))

    assert ConsensusState(SimpleNamespace(call=call), bytes(32), 1).has_reporters_or_children == is_followed


@pytest.mark.long
def test_a_miner_rests_after_its_longer_branch_has_lost(tmp_path, monkeypatch):
    monkeypatch.setattr(idle_pace, "QUIET_RATIO", 10**6)

    async def story(group):
        await rest(group, monkeypatch)
        group.cut_off(0)
        await group.epochs(25)
        loser, winner = group.nodes[:2]
        lost_height = loser.chain.head.node.height
        group.cut_off()
        await group.run_until(lambda: loser.final == winner.final)
        await busy_time(group)
        assert [await blocks_in_an_epoch(group) for _ in range(3)] == [3, 3, 3]
        assert loser.chain.head.node.height < lost_height

    play(tmp_path, story, 4)


@pytest.mark.long
def test_a_resting_group_prunes_many_epochs_at_once(tmp_path, monkeypatch):
    async def story(group):
        group.retention = {0: Retention(20, 1, 0)}
        await rest(group, monkeypatch)
        first_states = set()
        for _ in range(18):
            first_states.add(group.nodes[0].engine.first_state)
            await group.epochs(1)
        assert len(first_states) in (2, 3)

    play(tmp_path, story, 1)
