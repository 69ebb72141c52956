"""Recorded attacks on a child fail, and each invariant catches a broken variant."""

import secrets

import pytest

from tests.cases import CASES
from tests.simulation.children.scenario import SCENARIO
from tests.simulation.children.stage import Fork
from tests.simulation.children.steps import Call, Challenge, Close, Commit, Escape, Mine, Reorganise, Wait
from tests.simulation.kernel.storms import assert_holds

pytestmark = pytest.mark.long

OVERDUE_BAIT = [Commit("hash"), Wait("answer")]
TAKE = Call("take", by_contract=True)
COMEBACK = [Close("slash"), TAKE]
REPEATED = [*OVERDUE_BAIT, Commit("hash"), *COMEBACK, Commit("hash"), Commit("hash")]
"""The second batch returns with its hash. So does the false batch before it, but with a new one."""
SHIELDED = [
    *OVERDUE_BAIT,
    *(Commit(), Commit("outbox"), Challenge(), Close("slash"), Close("refund"), TAKE),
    *(Commit(), Commit(), Commit("outbox")),
]
"""The only false batch returns with a closed challenge."""
STILL_OPEN = [step for step in SHIELDED if step != Close("refund")]
CHALLENGED_TWICE = [
    *(Fork(hours=1), Commit(), Challenge(), Close("prove")),
    *(Wait("fork"), Challenge(), Wait("answer"), Close("slash")),
]
NEVER = Fork(hours=10_000)

STORIES = {
    "a removed batch cannot return": SHIELDED,
    "followers read a repeated hash without the fork": [NEVER, *REPEATED],
    "an open challenge returns with its batch": [NEVER, *STILL_OPEN],
    "a repeated hash is undone": [NEVER, *SHIELDED, Mine(), Reorganise(2)],
    "the fork stops a theft whose window is open": [Fork(hours=200), *SHIELDED],
    "a reorganisation reopens the first of two challenges": [
        Fork(hours=1),
        *(Commit(), Challenge(), Wait("fork"), Mine(), Close("prove"), Mine(), Challenge(), Reorganise(2)),
    ],
    "the watcher answers a repeated challenge": CHALLENGED_TWICE,
    "an escape follows a slash at once": [
        *OVERDUE_BAIT,
        Call("force"),
        Close("slash"),
        Escape(),
        TAKE,
        Commit(),
    ],
}
CATCHES = {
    "the_hub_takes_a_removed_batch": ("no false batch becomes final", SHIELDED),
    "followers_stop_at_a_repeated_hash": ("no false batch becomes final", REPEATED),
    "followers_stop_at_a_repeated_challenge": ("no true batch is slashed", CHALLENGED_TWICE),
    "the_watcher_proves_nothing": (
        "no true batch is slashed",
        [Commit(), Challenge(), Wait("answer"), *COMEBACK],
    ),
    "the_watcher_takes_no_refund": (
        "the watcher loses no deposit",
        [Commit("hash", blocks=2), Challenge(block=1), Wait("answer"), Close("slash")],
    ),
    "leavers_never_escape": ("the user gets its money out", []),
    "an_open_deposit_is_overlooked": ("the hub holds what it owes", [Commit(), Challenge()]),
}


@pytest.mark.parametrize("name", STORIES)
def test_that(name):
    """Attack: an operator removes its own batch and commits it again, with its closed challenges.

    The hub refuses a removed batch's hash. Followers read every sequence of the hub's events. A search lets a
    stranger make any calls.
    """
    outcome = SCENARIO.run(1, STORIES[name])
    assert not outcome.invariant, str(outcome)


@pytest.mark.parametrize(("fork", "is_at_once", "count"), [(1, True, 2), (1, False, 1), (0, True, 1)])
def test_only_an_older_challenge_from_the_batchs_own_block_can_be_repeated(fork, is_at_once, count):
    start = [Fork(hours=fork), Commit(), *[Mine()] * (not is_at_once), Challenge(), Wait("fork")]
    outcome = SCENARIO.run(1, [*start, *[Close("prove"), Mine(), Challenge()] * 2])
    assert not outcome.invariant, str(outcome)
    assert str(outcome).count("Challenged") == count


def test_a_theft_succeeds_if_its_window_ends_before_the_fork():
    outcome = SCENARIO.run(1, [Fork(hours=250), *SHIELDED])
    assert outcome.invariant == "no false batch becomes final", str(outcome)


@pytest.mark.parametrize("variant", SCENARIO.variants)
def test_an_invariant_catches(variant):
    invariant, steps = CATCHES[variant]
    outcome = SCENARIO.run(1, steps, variant)
    assert outcome.invariant == invariant, str(outcome)


def test_fixed_seeds():
    assert_holds(SCENARIO, range(1, 11))


@pytest.mark.soak
@pytest.mark.timeout(3_600)
def test_new_seeds():
    first = secrets.randbelow(10**9)
    print("the first seed is", first)
    assert_holds(SCENARIO, range(first, first + 500 * CASES))
