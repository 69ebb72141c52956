"""From evidence to money, against the real contracts."""

import asyncio
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from noria.bindings.access import ChainAccessError, TransactionRefused
from noria.bindings.court import views
from noria.bindings.court.values import DRAW_GAS, SEATS, Stage
from noria.bindings.market.calls import close_call
from noria.client.disputes.report import story
from noria.client.disputes.values import DisputeError, State
from noria.market.requester.verification.evidence import LOCAL, MAJORITY, UNDECIDED
from noria.primitives.types import NOR
from tests.client.disputes.world import CHARGED, HONEST, LIAR, WALLET
from tests.contracts.court import COVER, FALSE, FIXED, FUEL_LIMIT, TRUE
from tests.contracts.market import PROGRAM, STRANGER
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.slow
FORK_SLOT = 500


def told(dispute):
    return " ".join(story(dispute))


def full_gain(dispute):
    """The refund, the reward, and the fee for the draw."""
    return CHARGED + FIXED // 2 + DRAW_GAS * dispute.case.gas_price


def test_a_conviction_pays_the_exact_refund_and_the_reward_once(world):
    world.accuse()
    world.accuse(b"spare")
    started = world.court.market.block
    [dispute] = world.pursue()
    assert dispute.is_finished
    assert dispute.case.asked_block > started + world.chain.final_lag
    assert "got back 3 NOR of the 3 NOR" in told(dispute)
    assert dispute.reward == world.gain - CHARGED + SEATS * dispute.case.seat_fee(TRUE.fuel)
    assert world.pursue() == [dispute]
    assert (world.gain, world.cases, len(world.asked)) == (full_gain(dispute), 1, 1)


def test_without_consent_the_input_never_reaches_the_node(world):
    world.accuse(milliseconds=4_000, is_public=False)
    world.chain.estimate_gas = world.chain.send = None
    [dispute] = world.pursue(consents=0)
    for words in ("publishes", "refund of 3 NOR", "take 1000 NOR", "took 4.0 s", "was private"):
        assert words in told(dispute)


def test_the_terms_warn_of_evidence_that_rests_on_other_miners(world):
    world.accuse()
    [dispute] = world.pursue(consents=0)
    for basis in (LOCAL, MAJORITY, UNDECIDED):
        terms = told(replace(dispute, evidence=replace(dispute.evidence, basis=basis)))
        assert ("they may be the ones that lie" in terms) == (basis != LOCAL)


def test_the_terms_warn_of_a_unit_that_a_juror_cannot_run_twice_in_a_phase(world):
    world.accuse(milliseconds=13_000)
    [dispute] = world.pursue(consents=0)
    longest = replace(dispute.evidence, fuel_limit=dispute.stakes.rules.fuel_limit_max)
    assert "took 13.0 s, and jurors give up after 24.0 s" in told(replace(dispute, evidence=longest))


@pytest.mark.long
def test_a_client_that_dies_around_every_step_reaches_the_same_end(world):
    class Killed(BaseException):
        pass

    unit, deaths = world.accuse(), set()

    def die(name):
        case = world.court.case(unit)
        if (moment := (name, case and case.stage)) not in deaths:
            deaths.add(moment)
            raise Killed

    world.chain.event = die
    while not (dispute := world.disputes()[0]).is_finished:
        with pytest.raises(Killed):
            world.pursue()
    assert len(deaths) == 10
    assert (world.gain, world.cases) == (full_gain(dispute), 1)


@pytest.mark.long
@pytest.mark.parametrize("verdict", [TRUE, None])
def test_two_clients_at_once_pay_for_one_case(world, verdict):
    world.accuse()
    world.chain.verdict = verdict

    async def both():
        return await asyncio.gather(world.pursuit(), world.pursuit())

    [first], [second] = run_virtually(both())
    assert first.state is second.state is (State.CONVICTED if verdict else State.READY)
    assert world.cases == 1
    assert sum(result.ok for result in world.chain.results.values()) == (3 if verdict else 2)


@pytest.mark.long
def test_a_silent_jury_costs_one_deposit_and_the_next_case_takes_a_spare_unit(world):
    world.accuse()
    spare = world.accuse(b"spare")
    world.chain.verdict = None
    [dispute] = world.pursue()
    assert world.gain == DRAW_GAS * dispute.failed.gas_price - dispute.failed.deposit
    assert "is lost" in told(dispute)
    world.chain.verdict = TRUE
    [dispute] = world.pursue()
    assert (dispute.state, dispute.case.unit_id) == (State.CONVICTED, spare)


def test_an_acquittal_costs_the_fees_and_ends_the_dispute(world):
    world.accuse()
    world.accuse(b"spare")
    world.chain.verdict = FALSE
    [dispute] = world.pursue()
    assert (dispute.state, dispute.case.stage) == (State.ACQUITTED, Stage.SETTLED)
    assert world.gain == -SEATS * dispute.case.seat_fee(FALSE.fuel)
    assert "confirmed this miner's result" in told(dispute)


@pytest.mark.long
def test_one_case_decides_between_miners_that_differ(world):
    for data, honest in (b"one", HONEST), (b"two", 3):
        world.accuse(data, miner=honest, answer=TRUE, basis=UNDECIDED)
        world.accuse(data, basis=UNDECIDED)
    honest, liar = world.pursue()
    assert (honest.state, liar.state) == (State.ACQUITTED, State.CONVICTED)
    assert (world.gain, world.cases, len(world.asked)) == (full_gain(liar), 1, 1)


def test_an_accomplice_that_asks_first_gains_nothing(world):
    world.accuse()
    world.chain.event = lambda name: (
        name == "sending" and not world.cases and world.court.ask(sender=STRANGER)
    )
    [dispute] = world.pursue()
    assert world.gain == full_gain(dispute)
    assert "also received a reward of 20 NOR" in told(dispute)


def convict_itself_after_the_victims_ask(world):
    old = world.court.decide(input=b"old", sender=STRANGER)

    def convict(name):
        if name == "waiting" and world.cases == 2 and not world.disputes()[0].conviction:
            world.court.convict(world.job, LIAR, old)

    world.chain.event = convict


def test_a_liar_that_convicts_itself_first_still_repays_the_case(world):
    """Attack: a liar convicts itself first, or has a poor accomplice use its victim's case.

    A case's costs stay due until a miner has repaid them. A convicted assignment repays one further case of
    the requester's own choice.
    """
    unit = world.accuse()
    convict_itself_after_the_victims_ask(world)
    [dispute] = world.pursue()
    assert (dispute.conviction.case, dispute.is_finished, dispute.own_cases) == (1, True, ())
    assert world.gain == full_gain(replace(dispute, case=world.court.case(unit)))


@pytest.mark.long
@pytest.mark.parametrize("court_genesis", [FORK_SLOT], indirect=True)
def test_before_defences_the_lost_fees_are_named_and_afterwards_recovered(world):
    world.accuse()
    convict_itself_after_the_victims_ask(world)
    [dispute] = world.pursue()
    [own] = dispute.own_cases
    assert (own.case.stage, dispute.is_finished) == (Stage.SETTLED, True)
    assert world.gain == full_gain(own) - own.unpaid
    assert "Your case 2 has cost you 2.08 NOR in fees, which the court cannot take" in told(dispute)

    world.court.network.extend(slot=FORK_SLOT)
    assert not world.disputes()[0].is_finished
    assert world.pursue()[0].is_finished
    assert world.gain == full_gain(own)


@pytest.mark.long
def test_the_terms_warn_of_a_flood_of_cases(world):
    world.accuse()
    for number in range(5):
        assert "delay the verdict" not in told(world.disputes()[0])
        world.court.draw(world.court.ask(b"%d" % number, fuel_limit=16 * FUEL_LIMIT, sender=STRANGER))
    assert "earlier cases delay the verdict by about" in told(world.disputes()[0])


def test_no_deposit_is_paid_before_a_block_that_showed_the_assignment_is_final(world):
    """The number of the first such block becomes final, but on another branch."""
    world.accuse()
    network, chain = world.court.network, world.chain
    fork = network.engine.head.hash
    seen = network.extend().number
    replaced = []

    def reorganise(name):
        if name == "waiting" and not replaced:
            network.engine.set_head(fork)
            replaced.append(network.extend(slot=network.slot + 2))

    chain.event = reorganise
    [dispute] = world.pursue()
    assert dispute.case.asked_block > seen + 2 * chain.final_lag


def test_what_the_miner_charges_after_its_conviction_is_collected(world):
    world.accuse()
    world.court.decide(sender=STRANGER)
    world.court.market.request(close_call(world.job))
    world.start = world.court.network.balance(WALLET.address)
    late = [NOR]
    world.chain.event = lambda name: (
        name == "waiting" and late and world.court.commit(world.job, LIAR, late.pop())
    )
    assert world.pursue(consents=0)[0].is_finished
    assert world.gain == CHARGED + NOR + FIXED // 2


def test_a_refund_beyond_the_limit_of_penalties_follows_in_the_next_period(world):
    court, unit = world.court, world.accuse()
    court.commit(world.job, LIAR, COVER)
    court.decide(sender=STRANGER)
    court.convict(court.hire(LIAR, COVER, requester=STRANGER), LIAR, unit)
    [dispute] = world.pursue()
    assert 0 < world.gain - FIXED // 2 == COVER - dispute.conviction.due < COVER
    assert "is outstanding: the miner has reached its limit of penalties until" in told(dispute)
    court.network.extend(slot=court.network.slot + dispute.stakes.rules.period_seconds)
    assert world.pursue()[0].is_finished
    assert world.gain - FIXED // 2 == COVER


@pytest.mark.long
@pytest.mark.parametrize("excess", [0, 7 * NOR])
def test_a_charge_beyond_the_cover_is_named_before_and_after_the_case(world, excess):
    world.accuse()
    world.court.commit(world.job, LIAR, COVER + excess - CHARGED)
    [offer], [outcome] = world.pursue(consents=0), world.pursue()
    assert outcome.is_finished
    assert "refund of 400 NOR" in told(offer)
    assert f"got back 400 NOR of the {400 + excess // NOR} NOR" in told(outcome)
    words = f"at most 400 NOR per miner and job, so you cannot get back the other {excess // NOR} NOR"
    assert [words in told(offer), words in told(outcome)] == [bool(excess)] * 2


@pytest.mark.long
def test_a_result_that_others_have_used_up_needs_a_new_case(world):
    court, unit = world.court, world.accuse()
    court.decide(sender=STRANGER)
    for _ in range(4):
        assert world.disputes()[0].state is State.PROVEN
        court.convict(court.hire(0, requester=STRANGER), 0, unit)
    assert world.pursue()[0].conviction.case == 2


@pytest.mark.long
@pytest.mark.parametrize("stage", [Stage.ASKED, Stage.SETTLED])
def test_a_step_that_a_reorganisation_reverts_is_repeated(world, stage):
    unit, network, before, reverted = world.accuse(), world.court.network, [], []

    def reorganise(name):
        if name == "sending":
            before[:] = network.engine.head.hash, len(network.vrf_proofs)
        elif name == "waiting" and not reverted and world.cases and world.court.case(unit).stage is stage:
            network.engine.set_head(before[0])
            del network.vrf_proofs[before[1] :]
            reverted.append(world.chain.results.popitem())

    world.chain.event = reorganise
    [dispute] = world.pursue()
    assert reverted
    assert (world.gain, world.cases, len(world.asked)) == (full_gain(dispute), 1, 1)


@pytest.mark.long
@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"program": PROGRAM}, "that the network pins"),
        ({"input": None, "input_bytes": 122_881}, "122,881 bytes"),
        ({"input": None}, "confidential"),
        ({"program": PROGRAM, "input": None, "has_folder": True}, "do not have the files"),
        ({"fuel_limit": 16 * FUEL_LIMIT + 1}, "fuel limit is 64,000,000,001"),
        ({"input": b"other"}, "damaged"),
        ({"signature": bytes(65)}, "damaged"),
        ({"k": 1}, "reorganisation"),
    ],
)
def test_an_uncovered_unit_gives_its_reason_and_costs_nothing(world, changes, reason):
    world.accuse(**changes)
    assert reason in told(world.pursue()[0])
    assert (world.asked, world.chain.results) == ([], {})


def test_a_unit_with_files_does_not_hide_one_that_the_court_covers(world):
    world.accuse(b"files", program=PROGRAM, input=None, has_folder=True, fuel_limit=1)
    unit = world.accuse()
    [dispute] = world.disputes()
    assert (dispute.state, dispute.evidence.receipt.unit_id) == (State.READY, unit)


def test_the_chain_can_be_the_reason(world, monkeypatch):
    world.accuse()
    later = replace(world.court.read(views.read_court_rules), since=world.job + 1)
    for target, name, value, reason in [
        (views, "read_available", AsyncMock(return_value=FIXED - 1), "too little bond"),
        (views, "read_court_rules", AsyncMock(return_value=later), "older than"),
        (world, "stored", replace(world.stored, session_key=b"\x01" * 32), "reorganisation"),
        (views, "read_court_rules", AsyncMock(return_value=None), "has no court"),
        (world, "stored", replace(world.stored, chain=bytes(32)), "another chain"),
    ]:
        monkeypatch.setattr(target, name, value)
        assert reason in told(world.pursue()[0])
    assert not world.asked


def test_a_deposit_that_doubles_needs_new_consent(world, monkeypatch):
    world.accuse()
    doubled = AsyncMock(return_value=2 * world.disputes()[0].deposit)
    world.chain.event = lambda _: monkeypatch.setattr(views, "read_deposit", doubled)
    world.pursue(consents=1)
    assert (len(world.asked), world.cases) == (2, 0)


@pytest.mark.long
@pytest.mark.parametrize("reason", ["become final", "made no block", "is away", "pool is full", "send money"])
def test_every_wait_ends_with_its_reason_and_the_command(world, reason):
    world.accuse()
    chain = world.chain

    async def stalled(after, seconds):
        await asyncio.sleep(seconds)
        return await chain.head()

    chain.facts.parameters["epoch_slots"] = 1
    chain.send = AsyncMock(side_effect=TransactionRefused("the pool is full"))
    faults = {
        "become final": {"final_lag": 1000},
        "made no block": {"wait_head": stalled},
        "is away": {
            "event": lambda _: setattr(chain, "head", AsyncMock(side_effect=ChainAccessError(reason)))
        },
        "send money": {"balance": AsyncMock(return_value=1)},
    }
    vars(chain).update(faults.get(reason, {}))
    with pytest.raises(DisputeError, match=f"{reason}.*`noria job dispute 1`"):
        world.pursue()
