"""A kept child whose nodes prune, so that only snapshots and archives lead past its old batches."""

import asyncio

import pytest

from noria.childchain.client.history.choice import HistoryChoice
from noria.childchain.client.history.replicas import open_replica
from noria.childchain.hub import calls
from noria.childchain.replica.pruning import KEEP_SECONDS
from noria.childchain.snapshots import download, offers
from noria.childchain.snapshots.download import try_snapshot
from noria.portal.client.leaving import leave
from noria.primitives.types import NOR
from tests.childchain.client.conftest import own_data_folder as own_data_folder
from tests.childchain.client.shop import FRIEND
from tests.childchain.keepers.conftest import lone as lone
from tests.childchain.keepers.market import market as market
from tests.childchain.keepers.shop import proposal_of, url_of
from tests.childchain.operator.shop import ALICE, BOB, HUB, OWNER
from tests.childchain.snapshots.nodes import Node

pytestmark = pytest.mark.slow


async def commit(market):
    """Commit a kept batch without asking the keeper, which signs nothing after a false root."""
    replica = market.operator.replica
    await replica.sync()
    proposal = proposal_of(*await market.operator.draft())
    for each in (replica, market.shop.keepers[0].replica):
        each.history.store_kept_blocks(proposal.batch, proposal.blocks)
    batch = await market.shop.commit_kept(proposal)
    await replica.sync()
    return batch


async def outlive_a_batch(market):
    """Add a kept batch, and wait until the keeper has pruned it."""
    old = await commit(market)
    await market.finalise()
    await commit(market)
    await market.parent.advance(KEEP_SECONDS)
    await market.finalise()
    assert market.shop.keepers[0].replica.kept.held(old.n, old.blocks_root) is None


@pytest.mark.parametrize(("skips", "is_slashed"), [(False, False), (True, False), (True, True)])
async def test_a_machine_that_has_seen_a_false_root_leaves_after_pruning(market, skips, is_slashed):
    parent = market.parent
    await market.finalise()
    history = market.operator.replica.history
    await market.operator.steal("outbox-root", FRIEND, NOR)
    async with open_replica(parent.access, market.child, print, HistoryChoice(skips)) as replica:
        false = replica.fault.batch
    if is_slashed:
        await parent.transact(BOB, calls.challenge_call(false, 1), 10 * NOR)
        await parent.advance(2 * HUB.answer_seconds)
        await parent.transact(BOB, calls.slash_call(false, 1, history.batch(false.n - 1)))
        await parent.transact(OWNER, calls.take_call(1), 2 * HUB.bond_min_wei)
    else:
        await market.finalise()
    await outlive_a_batch(market)
    before = await parent.access.balance(ALICE.address)
    async with market.customer() as customer:
        session = await customer.rebuilt()
        assert session.replica.missing is None
        fault = session.replica.first_fault
        assert (fault and fault.batch) == (None if is_slashed else false)
        await leave(session)
    assert await parent.access.balance(ALICE.address) > before + 99 * NOR


async def test_a_quick_node_cannot_strand_a_replica_before_pruned_blocks(market, monkeypatch):
    class Distant(Node):
        async def ask(self, *arguments, kind):
            if not self.asked:
                await asyncio.sleep(0.2)
            return await super().ask(*arguments, kind=kind)

    monkeypatch.setattr(offers, "GRACE_SECONDS", 0)
    shop = market.shop
    await market.finalise()
    shop.directory.given = [shop.directory.named(url_of(0))]
    stale = Node(await shop.replica("stale"), "http://stale.invalid")
    await outlive_a_batch(market)
    honest = shop.keepers[0].replica
    replica = await shop.replica("new")
    assert await download.load_snapshot(replica, [stale, Distant(honest)])
    await replica.sync()
    assert (replica.missing, replica.safe.hash) == (None, honest.safe.hash)


async def test_an_operators_archive_supplies_the_blocks_that_the_keeper_has_pruned(lone):
    async with lone.node(archive=True) as node:
        await lone.commit(node)
        await lone.parent.advance(HUB.window_seconds)
        await node.follower.settle()
        await lone.pay(node, ALICE, 0)
        await lone.commit(node)
        await lone.parent.advance(KEEP_SECONDS)
        await node.follower.settle()
        await lone.keepers[0].step()
        replica = await lone.replica("new")
        assert replica.missing.batch.n == 1
        lone.directory.nodes[url_of(0)] = node
        await replica.sync()
        assert (replica.safe.hash, replica.start_batch) == (node.safe(), 0)


async def test_a_folder_stays_an_archive_until_it_is_pruned(lone):
    async with lone.node(archive=True) as node:
        await lone.commit(node)
    async with lone.node() as node:
        warnings = []
        await try_snapshot(node.replica, [lone.directory.named(url_of(0))], warnings.append)
        assert "is an archive" in warnings[0]
    for prune in (True, False):
        async with lone.node(prune=prune) as node:
            assert not node.replica.is_archive
