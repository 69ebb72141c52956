"""Recorded stories. Most end with the calm weather and the checks of all stories, and add their own."""

import pytest

from noria.bindings.portal.events import Closed, Forwarded, Relayed, Written
from noria.bindings.portal.letters import MAIN
from noria.childchain.hub.calls import send_call
from noria.execution.system_contracts import GATEWAY
from noria.portal.relayer.account import WITHDRAWAL_MIN_WEI
from noria.primitives.types import GWEI
from tests.simulation.kernel.client import simulate
from tests.simulation.portal.scenario import play
from tests.simulation.portal.shared_stories import (
    COPY_COMES_FIRST,
    RIVAL_FORWARDS_AFTER_A_FALL,
    SPIKE_AFTER_A_RIVALS_RELAY,
    SPIKE_WHILE_IT_CLAIMS,
    TOKEN_CHARGES_ON_TOP,
)
from tests.simulation.portal.stage import CHILD, Stage
from tests.simulation.portal.steps import Ask, Blocks, Call, Congest, Price, Send, Silence

pytestmark = pytest.mark.long


def check(story, *arguments):
    outcome = simulate(story, *arguments)
    assert not outcome.invariant, str(outcome)


async def begin(world, *steps) -> Stage:
    """Play steps without the calm weather and the checks of all stories."""
    stage = Stage(world)
    await stage.prepare(has_heavy=False)
    for step in steps:
        await step.play(stage)
    return stage


async def fees_of_the_relayer(stage) -> list[tuple[int, int]]:
    """Return the gas and the fee of each of its transactions on the main chain."""
    engine = stage.dev.engine
    blocks = map(engine.canonical_hash, range(stage.first_block + 1, stage.dev.head.number + 1))
    sent = [each for block in blocks for each in engine.transactions(block) if each.sender == stage.relayer]
    results = [await stage.farm.access.result(each.hash) for each in sent]
    return [(each.gas_used, each.fee) for each in results]


@pytest.mark.parametrize(
    "steps",
    [
        COPY_COMES_FIRST,
        RIVAL_FORWARDS_AFTER_A_FALL,
        SPIKE_WHILE_IT_CLAIMS,
        SPIKE_AFTER_A_RIVALS_RELAY,
        TOKEN_CHARGES_ON_TOP,
    ],
)
def test_a_story_that_broke_an_earlier_version_holds(steps):
    check(play, steps)


@pytest.mark.sampled(7)
@pytest.mark.parametrize("gwei", [2, 20, 200])
@pytest.mark.parametrize("blocks", range(9))
def test_a_spike_between_any_two_steps_stays_within_the_bounds(gwei, blocks):
    """Attack: cheap work drains the relayer in a spike of the base fee.

    No transaction offers more than its step earns. One that is priced out is cancelled.
    """
    work = [Ask(1), Ask(20), Send("up", 1), Send("tokens"), Call("ask", CHILD, 4), Call("relay")]
    check(play, [*work, Blocks(blocks), Price(gwei), Blocks(8)])


async def a_step_that_is_priced_out_holds_up_none_that_pays(world):
    steps = [Ask(1), Congest(2), Blocks(), Price(20), Ask(), Blocks(16)]
    stage = await play(world, steps)
    closed = [each.id for each, _ in await stage.events(Closed, CHILD)]
    assert closed == [each.id for each in await stage.requests()]
    [cancellation] = [fee for gas, fee in await fees_of_the_relayer(stage) if gas == 21_000]
    assert cancellation < 21_000 * 25 * GWEI


async def a_rival_that_takes_the_reward_costs_it_the_claim(world):
    race = [Call("deliver", MAIN), Blocks()]
    stage = await play(world, [Send("up"), Blocks(3), *race * 6])
    [(claim_gas, _)] = await fees_of_the_relayer(stage)
    assert claim_gas < 150_000


async def it_expires_a_rivals_relay_while_gas_is_cheap(world):
    stage = await play(world, [Call("ask", CHILD, 4), Call("relay"), Silence(1), Blocks(2)])
    [(_, expiry), _] = await fees_of_the_relayer(stage)
    assert expiry < 500_000 * GWEI


async def it_expires_nothing_that_costs_more_than_it_can_earn(world):
    stage = await begin(world, Ask(1), Call("ask", CHILD, 4), Call("relay"))
    stage.farm.is_silent = True
    await stage.rounds(3)
    assert len(await stage.events(Relayed)) == 2
    relays = await fees_of_the_relayer(stage)
    stage.base_fee = 200 * GWEI
    await Silence(1).play(stage)
    # Neither an expiry, nor the cancellation of one.
    assert await fees_of_the_relayer(stage) == relays
    stage.farm.is_silent = True
    stage.base_fee = GWEI
    await stage.rounds(12, seconds=20)
    answers = [each.letter.answer for each, _ in await stage.events(Written) if each.letter.answer]
    assert [each.error for each in answers] == [b"expired"] * 2


async def a_rivals_answer_waits_for_the_first_fall_of_the_base_fee(world):
    stage = await begin(world, Call("ask", CHILD, 4), Call("relay"), Blocks())
    stage.base_fee = GWEI * 5 // 4
    await stage.rounds(6, seconds=600)
    [request] = await stage.requests()
    assert not await stage.events(Forwarded)
    assert "more than the reward" in (await stage.farm.status(request.id)).reason
    stage.base_fee = GWEI
    await stage.rounds(5, seconds=20)
    assert await stage.events(Forwarded)


async def small_earnings_wait_for_cheap_gas_and_hold_up_no_larger_ones(world):
    stage = await begin(world, Price(30))
    for amount in (WITHDRAWAL_MIN_WEI, 4 * WITHDRAWAL_MIN_WEI):
        await stage.child.account.child.send_call(GATEWAY, send_call(0, stage.relayer), amount)
    for gwei, left in ((30, [WITHDRAWAL_MIN_WEI]), (1, [])):
        stage.base_fee = gwei * GWEI
        await stage.rounds(16)
        unclaimed = stage.child.node.replica.messages(sender=stage.relayer, unclaimed=True)
        assert [each.value for each in unclaimed] == left
    assert len(await fees_of_the_relayer(stage)) == 2


@pytest.mark.parametrize(
    "story",
    [
        a_step_that_is_priced_out_holds_up_none_that_pays,
        a_rival_that_takes_the_reward_costs_it_the_claim,
        it_expires_a_rivals_relay_while_gas_is_cheap,
        it_expires_nothing_that_costs_more_than_it_can_earn,
        a_rivals_answer_waits_for_the_first_fall_of_the_base_fee,
        small_earnings_wait_for_cheap_gas_and_hold_up_no_larger_ones,
    ],
)
def test_that(story):
    check(story)
