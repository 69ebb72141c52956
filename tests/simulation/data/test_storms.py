"""Random stories break no invariant, and each invariant catches a broken variant."""

import secrets
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.cases import CASES
from tests.simulation.data.scenario import SCENARIO
from tests.simulation.data.shared_stories import DEAR_GAS
from tests.simulation.data.steps import Buy, Call, Reorganise
from tests.simulation.jobs.steps import Pause
from tests.simulation.kernel.storms import assert_holds

CATCHES = [
    ("results_ignore_the_arguments", "each question gets its own answer", [Buy()]),
    (
        "the_head_counts_as_final",
        "an answer that has left is paid",
        [Call("ask"), Pause(5), Reorganise(6, Call("claim"))],
    ),
    ("answers_ignore_the_base_fee", "the owner serves no stranger at a loss", DEAR_GAS),
    (
        "an_unreadable_question_blocks_the_others",
        "in calm weather the researcher gets an answer",
        [Call("ask", choice=3)],
    ),
    (
        "a_buyer_takes_any_price",
        "a question costs at most one agreed price",
        [Call("set_price", 1, 3), Pause(1), Buy(1)],
    ),
    ("a_buyer_claims_no_refund", "an unanswered question is refunded", [Buy(1)]),
    ("a_buyer_gives_money_away", "all balances add up", []),
]


@pytest.mark.long
@pytest.mark.parametrize(("variant", "invariant", "steps"), CATCHES, ids=[each[0] for each in CATCHES])
def test_an_invariant_catches_its_variant(variant, invariant, steps):
    outcome = SCENARIO.run(1, steps, variant)
    assert outcome.invariant == invariant, str(outcome)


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
    """Attack: strangers ask a public data set while gas is cheap, and the owner answers when it is dear.

    Above 3 gwei, their answers wait until the price covers the gas.
    """
    assert_holds(SCENARIO, range(1, 7))


@pytest.mark.soak
@pytest.mark.timeout(3_600)
def test_new_seeds():
    first = secrets.randbelow(10**9)
    print("the first seed is", first)
    assert_holds(SCENARIO, range(first, first + 100 * CASES))
