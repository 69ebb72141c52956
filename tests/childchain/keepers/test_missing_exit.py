"""A user leaves a kept child whose last batch is lost."""

import pytest

from noria.childchain.client import leaving
from noria.childchain.client.errors import ChildError, StateUnknown
from noria.childchain.client.session import BaseSession
from noria.childchain.hub import calls
from noria.childchain.hub.prices import challenge_deposit
from noria.portal.client.leaving import leave
from noria.primitives.times import format_time
from noria.primitives.types import NOR
from tests.childchain.client.conftest import own_data_folder as own_data_folder
from tests.childchain.client.shop import FRIEND
from tests.childchain.keepers.market import market as market
from tests.childchain.keepers.shop import proposal_of
from tests.childchain.operator.shop import ALICE, BOB, HUB, OWNER

pytestmark = pytest.mark.long

REWARD = HUB.bond_min_wei // 4


async def withhold(market):
    """Commit a batch that only the operator has."""
    operator = market.operator
    proposal = proposal_of(*await operator.draft([operator.sign(ALICE, FRIEND, NOR)], blocks=2))
    operator.replica.history.store_kept_blocks(proposal.batch, proposal.blocks)
    batch = await market.shop.commit_kept(proposal)
    await operator.replica.sync()
    return batch


async def gain_by(market, departure):
    before = await market.parent.access.balance(ALICE.address)
    await departure
    return round((await market.parent.access.balance(ALICE.address) - before) / NOR) * NOR


async def test_the_refusal_names_the_deadline_and_the_option_that_saves_the_money(market):
    await market.finalise()
    batch = await withhold(market)
    async with market.customer() as customer:
        session = await customer.rebuilt()
        assert session.replica.start_batch == 1
        with pytest.raises(StateUnknown, match=f"{format_time(batch.time + HUB.window_seconds)}.*-missing"):
            await leave(session)
        assert session.history.challenges_to(batch) == []
        assert await gain_by(market, leave(session, challenge_missing=True)) == 100 * NOR + REWARD
        assert not session.challenges_missing


async def test_without_the_option_it_waits_for_anothers_challenge(market):
    batch = await withhold(market)
    await market.parent.transact(BOB, calls.challenge_call(batch, 0), 10 * NOR)
    async with market.customer() as customer:
        assert await gain_by(market, leaving.leave(await customer.rebuilt())) == 100 * NOR


async def test_a_batch_that_is_lost_during_the_exit_is_challenged_with_a_watchers_patience(market):
    tick = market.tick
    lost = []

    async def commit_and_vanish():
        market.tick = tick
        proposal = proposal_of(*await market.operator.draft())
        lost.append(await market.shop.commit_kept(proposal))

    market.tick = commit_and_vanish
    async with market.customer() as customer:
        session = await customer.rebuilt()
        assert await gain_by(market, leave(session, challenge_missing=True)) == 100 * NOR + REWARD
        assert session.history.last_challenge_by(ALICE.address).time >= lost[0].time + HUB.window_seconds // 2


async def test_a_deposit_lost_on_one_batch_does_not_keep_the_user_from_challenging_the_next(market):
    """The user's watcher shares the account, and its challenge of the first batch is answered."""
    replica = market.operator.replica
    bait = replica.history.last_batch
    await withhold(market)
    await market.parent.transact(ALICE, calls.challenge_call(bait, 0), 10 * NOR)
    await market.parent.transact(OWNER, await replica.prove_call(bait, 0))
    async with market.customer() as customer:
        departure = leave(await customer.rebuilt(), challenge_missing=True)
        assert await gain_by(market, departure) == 100 * NOR + REWARD


async def test_repeating_it_against_an_operator_that_answers_costs_one_deposit(market, monkeypatch):
    batch = await withhold(market)
    replica = market.operator.replica

    async def answer(_):
        await replica.sync()
        for each in replica.history.open_challenges():
            await market.parent.transact(OWNER, await replica.prove_call(batch, each.index))
        await market.parent.advance(400)

    monkeypatch.setattr(BaseSession, "pause", answer)
    before = await market.parent.access.balance(ALICE.address)
    async with market.customer() as customer:
        session = await customer.rebuilt()
        with pytest.raises(ChildError, match="has answered a challenge"):
            await leave(session, challenge_missing=True)
        with pytest.raises(StateUnknown, match="risks no other deposit"):
            await leave(session, challenge_missing=True)
        await market.parent.advance(HUB.window_seconds)
        with pytest.raises(StateUnknown, match="No challenge can remove"):
            await leave(session, challenge_missing=True)
    assert before - await market.parent.access.balance(ALICE.address) < challenge_deposit(0) + NOR // 100
