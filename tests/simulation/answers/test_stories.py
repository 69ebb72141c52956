"""Strategies against the gateway's checks. Each fails, and succeeds once its defence is taken out."""

import pytest

from tests.simulation.answers.scenario import SCENARIO
from tests.simulation.answers.steps import (
    BrokenMachine,
    Habit,
    LateHonestMiners,
    Serve,
    SlowChecks,
    SpentCaps,
)

pytestmark = pytest.mark.long

BOUND = "wrong answers stay within the bound"
LIAR = Habit(0, "question", "lie", 1)
PATIENT_LIAR = Habit(0, "question", "lie", 12)
HANDOVER = [("lie", 0), ("delay", 20), ("abort", 1)]
SHORT = Serve(requests=250)
ATTACKS = {
    "an idle accomplice": ("the_least_busy_miner_checks", BOUND, [Serve(clients=3), LIAR]),
    "absent honest miners": ("unavailable_miners_lose_their_lots", BOUND, [SHORT, LIAR, LateHonestMiners()]),
    "unpaid honest miners": (
        "unavailable_miners_lose_their_lots",
        BOUND,
        [Serve(miners=16, clients=1), LIAR, SpentCaps()],
    ),
    "slow honest miners": ("a_silent_checker_is_replaced", BOUND, [SHORT, LIAR, SlowChecks(100)]),
    "a delayed check": (
        "answers_overtake_a_check",
        "no lie passes after one that is caught",
        [Serve("sample", requests=250), PATIENT_LIAR, Habit(1, "lie", "delay", 25)],
    ),
    "a lie that an accomplice finishes": (
        "a_continued_answer_is_only_sampled",
        "an answer without its miners' receipts is checked",
        [Serve("sample", requests=100), *(Habit(0, "question", *each) for each in HANDOVER)],
    ),
    "a confirmation that cannot be repeated": (
        "a_failed_repeat_passes",
        "a check that cannot run confirms nothing",
        [Serve(requests=40), LIAR, BrokenMachine()],
    ),
    "two accusers": (
        "two_miners_ban_a_third",
        "no honest miner is banned",
        [Serve(requests=40), Habit(0, "truth", "accuse"), Habit(1, "truth", "accuse"), LIAR, BrokenMachine()],
    ),
}


@pytest.mark.parametrize("attack", ATTACKS)
def test_an_attack_fails(attack):
    """Attack: a model's miner steers a check to its accomplice, or goes on lying while the check is delayed.

    The checker is drawn by lot and never replaced, and answers wait for earlier checks. A checked lie passes
    with at most 0.9 p, and a liar delivers about 20 / (1 − 0.9 p) sampled answers.
    """
    outcome = SCENARIO.run(1, ATTACKS[attack][2])
    assert not outcome.invariant, str(outcome)


@pytest.mark.parametrize("attack", ATTACKS)
def test_an_invariant_catches_its_variant(attack):
    variant, invariant, steps = ATTACKS[attack]
    outcome = SCENARIO.run(1, steps, variant)
    assert outcome.invariant == invariant, outcome.failure or outcome.trace[-1]


def test_every_variant_has_a_story():
    assert {variant for variant, _, _ in ATTACKS.values()} == SCENARIO.variants.keys()


def test_no_lie_passes_if_this_machine_checks_all_answers():
    outcome = SCENARIO.run(1, [Serve(checker="local", members=3, requests=100), LIAR])
    assert outcome.trace[-1].endswith("have passed 0 wrong answers")
    assert " 0 liars" not in outcome.trace[-1]
