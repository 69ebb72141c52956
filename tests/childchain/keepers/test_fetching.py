"""Followers find a kept batch's blocks, prove them, and do not take missing ones for false."""

import asyncio
import os
from functools import partial

import pytest
from structlog.testing import capture_logs

from noria._core import StoreTruncated, split_blocks
from noria.childchain.follower.waits import entry_wait
from noria.childchain.hub import calls
from noria.childchain.keepers.proposals import KeeperRefusal
from noria.childchain.node import view
from noria.childchain.operator.errors import OperatorError
from noria.childchain.operator.succession import take_over
from noria.childchain.replica import kept_blocks
from noria.childchain.replica.pruning import KEEP_SECONDS
from noria.childchain.replica.store import ReplicaError
from noria.childchain.rules import MAX_KEPT_BYTES
from noria.network.state import sources
from noria.primitives.hexes import format_data
from noria.primitives.types import NOR
from tests.childchain.keepers.shop import KEEPERS, answering, call_method, proposal_of, silent, url_of
from tests.childchain.operator.shop import ALICE, BOB, CAROL, HUB, settle


async def test_missing_or_other_bytes_raise_the_alarm_but_are_no_fault(lone):
    thief = await lone.thief()
    batch, posted = await thief.draft(blocks=2)
    proposal = proposal_of(batch, posted)
    await lone.commit_kept(proposal)
    node = lone.keepers[0]
    lone.directory.given = [lone.directory.named("secret")]
    with capture_logs() as logs:
        for answer, cause in (
            (None, "secret lacks them"),
            ("0x", "do not match"),
            ("junk", "malformed"),
            (format_data(posted[0]), "do not match"),
            (format_data(proposal.blocks[:-1] + b"\x01"), "do not match"),
            (format_data(bytes(MAX_KEPT_BYTES + 1)), "too long"),
        ):
            lone.directory.nodes["secret"] = answering(answer)
            await node.step()
            await node.follower.settle()
            assert cause in str(node.replica.missing)
    assert [each["event"] for each in logs] == ["child_at_risk"]
    status = view.status(node)
    assert (status["role"], status["fault"], status["safe"]) == ("keeper", None, 0)
    assert "kept batch 1 are missing" in status["warning"]
    assert "secret" not in status["warning"]
    assert "kept batch 1" in entry_wait(node.replica, 0).reason
    assert await lone.parent.access.nonce(KEEPERS[0].address) == 0
    with pytest.raises(KeeperRefusal, match="are missing"):
        await lone.ask_to_sign(0, proposal_of(*await thief.draft()))

    lone.directory.nodes["secret"] = answering(format_data(proposal.blocks))
    await node.step()
    assert (node.replica.missing, node.safe()) == (None, batch.last_hash)


async def test_true_blocks_under_a_false_summary_are_no_fault(lone):
    """A proof ignores the signed work, so it would answer the challenge."""
    proposal = proposal_of(*await (await lone.thief()).draft())
    await lone.ask_to_sign(0, proposal)
    fork = lone.parent.chain.head
    await lone.commit_kept(proposal, work=1)
    node = lone.keepers[0]
    await node.follower.settle()
    assert "do not match" in str(node.replica.missing)
    assert await lone.parent.access.nonce(KEEPERS[0].address) == 0
    await lone.parent.revert_to(fork.hash)
    await node.step()
    assert node.replica.missing is None


async def test_a_keeper_that_signs_on_top_of_a_withheld_batch_still_challenges_a_later_theft(lone):
    thief = await lone.thief()
    batch, posted = await thief.draft([thief.sign(ALICE, BOB.address, 1)], blocks=3)
    await lone.ask_to_sign(0, proposal_of(batch, posted))
    border = split_blocks(posted[1])[0][1]
    withheld = proposal_of(batch, posted[:2], last=2, last_hash=border)
    on_top = proposal_of(batch, posted[2:], n=2, first=3, before=border)
    signature = await lone.ask_to_sign(0, on_top)
    lone.directory.nodes.clear()
    await lone.commit_kept(withheld)
    await lone.commit_kept(on_top, [signature])
    loot = await thief.steal("mint", BOB.address, NOR)
    node = lone.keepers[0]
    await node.follower.settle()
    assert node.replica.history.challenge(loot.batch, 1).challenger == KEEPERS[0].address


async def test_one_honest_node_suffices_beside_a_silent_one_and_a_liar(shop, monkeypatch):
    proposal = proposal_of(*await (await shop.thief()).draft())
    await shop.ask_to_sign(2, proposal)
    await shop.commit_kept(proposal)
    shop.directory.nodes |= {url_of(0): silent, url_of(1): answering("0xc0")}
    monkeypatch.setattr(sources, "QUICK_SECONDS", 0.02)
    async with shop.follower() as follower:
        root = format_data(proposal.batch.blocks_root)
        served = await call_method(follower, "noria_keptBlocks", 1, root, kind=str)
    assert served == format_data(proposal.blocks)
    assert await call_method(shop.keepers[2], "noria_keptBlocks", 2**64 - 1, root, kind=None) is None


async def test_a_slow_node_leaves_time_for_the_other_duties(lone, monkeypatch):
    times = [0]
    monkeypatch.setattr(kept_blocks, "loop_time", lambda: sum(times))
    await lone.commit_kept(proposal_of(*await (await lone.thief()).draft()))
    lone.directory.nodes[url_of(0)] = lambda *_, kind: asyncio.sleep(0, times.append(1_000))
    replica = await lone.replica("watcher")
    await replica.sync()
    assert times == [0, 1_000]
    times[0] = 1_000
    await replica.sync()
    assert len(times) == 3


@pytest.mark.parametrize("prover", ["keeper", "operator"])
async def test_a_kept_block_is_proven_without_any_other_node(lone, prover):
    async with lone.node() as node:
        await lone.commit(node)
        for nonce in range(3):
            await lone.pay(node, ALICE, nonce)
        await lone.commit(node)
        batch = node.replica.history.last_batch
        assert node.replica.history.summary(batch).count == 3
    await lone.parent.transact(BOB, calls.challenge_call(batch, 1), 10 * NOR)
    await lone.parent.advance(HUB.answer_seconds * 3 // 4)
    await lone.stop_keeper(0)
    for file in lone.folder.glob("*/history.*"):
        file.unlink()
    opening = lone.node() if prover == "operator" else lone.node("keeper-0", key=KEEPERS[0], policy=None)
    async with opening as node:
        await node.follower.settle()
        assert node.replica.history.open_challenge_count() == 0
        assert node.replica.history.last_batch == batch


async def test_a_keeper_on_a_new_disk_gets_past_pruned_batches_as_advised(lone):
    async with lone.node() as node:
        await lone.commit(node)
        await lone.parent.advance(HUB.window_seconds)
        await node.follower.settle()
        await lone.pay(node, ALICE, 0)
        await lone.commit(node)
        await lone.parent.advance(KEEP_SECONDS)
        await node.follower.settle()
        await lone.stop_keeper(0)
        lone.directory.nodes["operator"] = node
        lone.directory.given = [lone.directory.named("operator")]
        replacement = partial(lone.node, "new disk", key=KEEPERS[0], policy=None, keeps=True)
        async with replacement() as keeper:
            assert "--skip-history" in str(keeper.replica.missing)
        async with replacement(snapshot_nodes=lone.directory.given) as keeper:
            lone.directory.nodes[url_of(0)] = keeper
            await settle(node)
            await lone.pay(node, ALICE, 1)
            await node.flush()
            assert node.replica.history.summary(node.replica.history.last_batch)


async def test_a_damaged_folder_is_moved_away_and_not_deleted(lone):
    async with lone.node() as node:
        await lone.commit(node)
    await lone.stop_keeper(0)
    folder = lone.folder / "keeper-0"
    for name in ("history.sqlite", "chain/data.mdb", "signed.sqlite"):
        os.truncate(folder / name, (folder / name).stat().st_size // 2)
        with pytest.raises((ReplicaError, StoreTruncated), match="the last copy"):
            await lone.start_keeper(0)
        damaged = folder / name.partition("/")[0]
        damaged.rename(lone.folder / damaged.name)
        assert (await lone.start_keeper(0)).safe() == node.safe()
        await lone.stop_keeper(0)


async def test_a_machine_without_the_blocks_neither_builds_nor_pays_a_bond(lone):
    async with lone.node() as node:
        await lone.commit(node)
    await lone.stop_keeper(0)
    async with lone.node("heir", key=CAROL, policy=None) as heir:
        with pytest.raises(OperatorError, match="are missing"):
            await take_over(heir.follower, heir.sender, HUB.bond_min_wei, print)
    async with lone.node("second") as node:
        assert "are missing" in node.operator.sequencer.paused
        await lone.deposit(BOB)
        await lone.parent.advance(2 * HUB.force_seconds - 10)
        await settle(node)
        assert node.chain.head.number == 0
        assert (node.state.operator, node.state.bond) == (None, HUB.bond_min_wei)
