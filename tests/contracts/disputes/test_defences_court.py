"""Under the fork `defences`, no other case takes a case's time, and no other conviction its costs."""

import pytest

from noria.bindings.court import calls, views
from noria.bindings.court.values import SEATS
from noria.execution.spec.court_parameters import court_immutables
from noria.execution.spec.parameters import DEVNET, mainnet_parameters
from noria.execution.system_contracts import COURT, MINER_REGISTRY
from noria.primitives.types import NOR
from tests.contracts.court import FIXED, FUEL_LIMIT, LIMIT, TRUE, court_spec, refused
from tests.contracts.disputes.court_moves import (
    ACCOMPLICE,
    FORK_SLOT,
    LIAR,
    PHASE,
    costs,
    decide_all,
    leave_available,
)
from tests.contracts.market import REQUESTER, STRANGER
from tests.contracts.network import address, with_defences

pytestmark = pytest.mark.slow

LONGEST = 16 * FUEL_LIMIT
before_the_fork = pytest.mark.parametrize(
    "court", [lambda: with_defences(court_spec(), FORK_SLOT)], indirect=True, ids=[""]
)


def test_a_case_gets_a_whole_phase_after_the_longest_runs_of_all_earlier_cases(court):
    """Attack: long cases use up the phase of another, whose deposit burns.

    Each draw reserves the time of its runs, and the phases count from the case's turn. Jurors run the
    earliest deadline first.
    """
    units = [court.ask(b"%d" % limit, fuel_limit=limit) for limit in (LONGEST, FUEL_LIMIT, TRUE.fuel)]
    jury = [court.draw(unit) for unit in units][-1]
    first, second, third = map(court.case, units)
    assert first.last_seal_block == first.drawn_block + PHASE
    assert second.last_seal_block == first.last_seal_block + PHASE
    # Two runs of 4.5 s last six blocks of 1.5 s.
    assert third.last_seal_block == second.last_seal_block + 7
    punctual, late, *_ = jury
    court.grow_to(third.last_seal_block - 1)
    court.seal(units[2], punctual)
    with refused("no commitments now"):
        court.seal(units[2], late)
    court.grow_to(third.last_reveal_block - 1)
    court.reveal(units[2], punctual)
    with refused("no answers now"):
        court.reveal(units[2], late)

    alone = court.ask(b"alone")
    court.draw(alone)
    assert court.case(alone).last_seal_block == court.case(alone).drawn_block + PHASE


def test_the_price_of_delaying_all_verdicts_for_an_unbonding_period():
    """A case pays for its fuel limit or for U_MAX, and delays later ones as in the test above."""
    main = mainnet_parameters()
    step = court_immutables(main)["FUEL_PER_BLOCK"]
    blocks = main.unbonding_epochs * main.epoch_slots * main.win_numerator // main.win_denominator
    limits = range(0, 16 * main.unit_fuel_max, step)
    fuel = min(max(limit, main.unit_fuel_max) / (limit // step + 2) for limit in limits)
    assert round(blocks * fuel * 4 * SEATS * main.floor_min_wei / NOR, -3) == 16_000


@before_the_fork
def test_a_case_keeps_its_deadlines_across_the_fork_and_an_undrawn_one_gets_its_turn(court):
    old, long, waiting = (court.ask(name, fuel_limit=LONGEST) for name in (b"old", b"long", b"waiting"))
    court.draw(old)
    before = court.case(old)
    court.network.extend(slot=FORK_SLOT)
    court.draw(long)
    court.draw(waiting)
    assert court.case(old) == before
    assert court.case(waiting).last_seal_block == court.case(long).last_seal_block + PHASE


@pytest.mark.long
def test_a_convicted_assignment_repays_one_case_in_each_role(court):
    job = court.hire(LIAR)
    old, foreign, other_foreign, first, second, third = decide_all(court, *[STRANGER] * 3, *[REQUESTER] * 3)
    court.convict(job, LIAR, old)
    for unit, sender, refused_unit in (
        (foreign, STRANGER, other_foreign),
        (first, STRANGER, second),
        (second, REQUESTER, third),
    ):
        court.send(5, calls.settle_call(unit))
        holders = court.case(unit).asker, MINER_REGISTRY, COURT
        before = list(map(court.network.balance, holders))
        repaid = court.convict(job, LIAR, unit, sender=sender).amount
        gas = court.gas_fee * (address(sender) == holders[0])
        after = list(map(court.network.balance, holders))
        assert repaid == costs(court, unit)
        assert after == [before[0] + repaid - gas, before[1] - 2 * repaid, before[2]]
        assert court.case(unit).convictions == 0
        for again in unit, refused_unit:
            with refused("convicted already"):
                court.convict(job, LIAR, again, sender=sender)
    with refused("is correct"):
        court.convict(job, LIAR, third, TRUE, sender=REQUESTER)
    assert court.convict(court.hire(ACCOMPLICE), ACCOMPLICE, first).penalty == FIXED


@pytest.mark.long
def test_an_accomplice_that_can_pay_only_the_fixed_penalty_spares_the_liar_nothing(court):
    old, unit = decide_all(court, STRANGER, REQUESTER)
    court.convict(court.hire(2), 2, old)
    leave_available(court, ACCOMPLICE, old, FIXED)
    assert court.convict(court.hire(ACCOMPLICE), ACCOMPLICE, unit).penalty == FIXED
    assert court.convict(court.hire(LIAR), LIAR, unit).penalty == FIXED + 2 * costs(court, unit)


@pytest.mark.long
def test_costs_beyond_the_limit_of_penalties_follow_in_the_next_period(court):
    job = court.hire(LIAR)
    old, unit = decide_all(court, STRANGER, REQUESTER)
    court.convict(court.hire(2), 2, old)
    leave_available(court, LIAR, old, FIXED + 2 * NOR)
    assert court.convict(job, LIAR, unit).reward == FIXED // 2 + NOR
    assert court.read(views.read_taken, address(LIAR)) == LIMIT
    with refused("nothing to collect now"):
        court.convict(job, LIAR, unit)
    court.network.extend(slot=DEVNET.window_epochs * DEVNET.epoch_slots)
    assert court.convict(job, LIAR, unit).amount == costs(court, unit) - NOR


@before_the_fork
def test_the_fork_repays_an_older_case_only_if_no_conviction_has_used_it(court):
    job = court.hire(LIAR)
    old, unit = decide_all(court, REQUESTER, REQUESTER)
    court.convict(job, LIAR, old)
    with refused("convicted already"):
        court.convict(job, LIAR, unit)
    court.network.extend(slot=FORK_SLOT)
    with refused("convicted already"):
        court.convict(job, LIAR, old)
    assert court.convict(job, LIAR, unit).amount == costs(court, unit)
