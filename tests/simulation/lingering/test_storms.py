"""Random stories break no invariant, and each invariant catches a broken variant."""

import secrets
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.cases import CASES
from tests.simulation.jobs.steps import Kill, Pause, Reorganise, Wait
from tests.simulation.kernel.storms import assert_holds
from tests.simulation.lingering.desk import Market
from tests.simulation.lingering.invariants import ONE_USER, TRUE_WORDS
from tests.simulation.lingering.scenario import SCENARIO
from tests.simulation.lingering.steps import Cancel, KillGuard, Pay, Script

BRIEF = Script(linger=2)
LINGERS = [Market(1), BRIEF, Wait()]
ADOPTED = [*LINGERS, BRIEF, Wait()]
CATCHES = [
    ("a_claim_always_succeeds", ONE_USER, [*LINGERS, BRIEF, BRIEF]),
    ("a_guard_overlooks_the_adoption", ONE_USER, [*LINGERS, Script((7,))]),
    ("a_script_promises_a_longer_wait", TRUE_WORDS, LINGERS),
    ("earlier_costs_count_again", TRUE_WORDS, ADOPTED),
    ("a_job_doubles_its_budget", "spending stays within the budget", [Market(1), Script((1,) * 6, budget=4)]),
    ("a_result_is_ordered_again", "no call is charged twice", LINGERS),
    ("an_adopter_cancels_itself", "in calm weather only the budget fails a call", ADOPTED),
    ("a_guard_does_nothing", "a guard closes its job", [Market(1), Script((7,)), Pause(5), Kill()]),
    ("a_guard_is_never_done", "every guard ends", LINGERS),
    ("recovery_finds_no_job", "every job is refunded", [*LINGERS, KillGuard()]),
    ("cancel_takes_closing_for_refunded", "what cancel says is true", [*LINGERS, Cancel()]),
    ("each_entry_shows_the_whole_job", "the list of jobs shows what they cost", ADOPTED),
    ("a_payment_is_repeated", "a payment arrives once", [*LINGERS, Pay()]),
    ("a_payment_carries_no_money", "a payment arrives once", [*LINGERS, Pay()]),
    ("a_guard_gives_money_away", "all balances add up", LINGERS),
]


@pytest.mark.soak
@pytest.mark.parametrize(("variant", "invariant", "steps"), CATCHES, ids=[each[0] for each in CATCHES])
def test_an_invariant_catches_its_variant(variant, invariant, steps):
    outcome = SCENARIO.run(1, steps, variant)
    assert outcome.invariant == invariant, str(outcome)


@pytest.mark.long
def test_a_reorganisation_of_later_blocks_excuses_no_missing_payment():
    steps = [*LINGERS, Pay(), Wait(), Pause(3), Reorganise(1)]
    outcome = SCENARIO.run(1, steps, "a_payment_carries_no_money")
    assert outcome.invariant == "a payment arrives once", str(outcome)


def test_every_variant_has_a_story():
    assert {each[0] for each in CATCHES} == SCENARIO.variants.keys()


@pytest.mark.soak
def test_a_seed_repeats_after_other_runs_and_in_another_server():
    first, _, again = (SCENARIO.run(seed).trace for seed in (5, 2, 5))
    with ThreadPoolExecutor(1) as pool:
        elsewhere = pool.submit(SCENARIO.run, 5).result().trace
    assert first == again == elsewhere


@pytest.mark.long
def test_fixed_seeds():
    assert_holds(SCENARIO, range(1, 1 + 4 * CASES))


@pytest.mark.soak
@pytest.mark.timeout(3_600)
def test_new_seeds():
    first = secrets.randbelow(10**9)
    print("the first seed is", first)
    assert_holds(SCENARIO, range(first, first + 100 * CASES))
