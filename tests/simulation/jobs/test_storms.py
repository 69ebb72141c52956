"""Random stories break no invariant, and each invariant catches a broken variant."""

import secrets
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.cases import CASES
from tests.simulation.jobs.scenario import SCENARIO
from tests.simulation.jobs.steps import Cut, Interrupt, Kill, Pause, Reorganise, StayAway, Wait
from tests.simulation.jobs.sweep import Run, Sweep
from tests.simulation.kernel.storms import assert_holds

ONE_CALL = Sweep(seconds=(1,), cores=(1,))
NATIVE = Sweep("native", seconds=(1,), cores=(1,))
LONG_CALLS = Sweep(seconds=(15, 15), cores=(1,))
COPIED_KEY = [NATIVE, Run(), Pause(1.5), Kill(), Reorganise(6, copies=1), Pause(5)]
CATCHES = [
    (
        "paid_results_reserve_money",
        "one run gets every paid result",
        [Sweep(seconds=(15,) * 3), Run(2.5, deadline=25, top_up=1, leaves=True), Wait(), Pause(20)],
    ),
    ("a_job_locks_the_default_budget", "a job without a budget locks what its calls reserve", [ONE_CALL]),
    ("a_job_doubles_its_budget", "spending stays within the budget", [LONG_CALLS, Run(1), Wait()]),
    (
        "miners_forget_what_is_paid",
        "no call is charged twice",
        [Sweep(seconds=(15,), cores=(1,)), Run(1, deadline=25, leaves=True), Wait(), Pause(20)],
    ),
    ("every_replica_is_a_straggler", "no call is charged twice", [Sweep("verified", (3, 3, 3), (2, 2, 2))]),
    ("a_key_alone_names_a_job", "every job is refunded", COPIED_KEY),
    ("miners_send_no_refunds", "every job is refunded", [NATIVE]),
    ("miners_serve_nobody", "in calm weather only the budget fails a call", [ONE_CALL]),
    ("miners_serve_nobody", "in calm weather the script gets all results", [NATIVE]),
    ("no_call_is_placed", "in calm weather a program ends", [NATIVE]),
    (
        "a_lost_connection_bans",
        "no honest miner is banned",
        [Sweep("native", seconds=(7,)), Run(3), Pause(3), Cut("miner0", 6), Wait()],
    ),
    (
        "the_book_forgets_receipts",
        "no honest miner is blamed",
        [Sweep(seconds=(3, 15), cores=(1,)), Run(2), Wait(), Run(2), Wait()],
    ),
    ("vouchers_do_not_run_ahead", "you can leave", [LONG_CALLS, Run(2, leaves=True), Wait(), StayAway()]),
    ("top_ups_go_astray", "all balances add up", [Sweep("native", (7,), (1,)), Run(3, top_up=1), Wait()]),
    (
        "keys_ignore_the_arguments",
        "each call gets its own result",
        [Sweep("verified", seconds=(1, 7)), Run(), Pause(7), Kill()],
    ),
    (
        "results_are_not_saved",
        "a result that the script has seen is saved",
        [NATIVE, Run(), Wait(), Run(), Wait()],
    ),
    ("closing_hangs", "Ctrl-C ends the script", [LONG_CALLS, Run(2), Pause(3), Interrupt()]),
    ("errors_are_raw", "errors are named", [LONG_CALLS, Run(2, top_up=1), Wait()]),
]


@pytest.mark.soak
@pytest.mark.parametrize(("variant", "invariant", "steps"), CATCHES, ids=[each[1] for each in CATCHES])
def test_an_invariant_catches_its_variant(variant, invariant, steps):
    outcome = SCENARIO.run(1, steps, variant)
    assert outcome.invariant == invariant, str(outcome)


@pytest.mark.long
def test_a_copied_session_key_breaks_nothing():
    outcome = SCENARIO.run(1, COPIED_KEY)
    assert not outcome.invariant, str(outcome)


def test_every_variant_has_a_story():
    assert {each[0] for each in CATCHES} == SCENARIO.variants.keys()


@pytest.mark.soak
def test_a_seed_repeats_after_other_runs_and_in_another_server():
    first, _, again = (SCENARIO.run(seed).trace for seed in (6, 2, 6))
    with ThreadPoolExecutor(1) as pool:
        elsewhere = pool.submit(SCENARIO.run, 6).result().trace
    assert first == again == elsewhere


@pytest.mark.sampled(4)
@pytest.mark.long
@pytest.mark.parametrize("first", [1, 6, 11, 16])
def test_fixed_seeds(first):
    assert_holds(SCENARIO, range(first, first + 5))


@pytest.mark.soak
@pytest.mark.timeout(3_600)
def test_new_seeds():
    first = secrets.randbelow(10**9)
    print("the first seed is", first)
    assert_holds(SCENARIO, range(first, first + 100 * CASES))
