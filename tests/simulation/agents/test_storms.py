"""Random stories break no invariant, and each invariant catches a broken variant."""

import secrets
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.cases import CASES
from tests.simulation.agents.lab import Cluster
from tests.simulation.agents.scenario import SCENARIO
from tests.simulation.agents.shared_stories import KILLED_WHILE_LEAVING
from tests.simulation.agents.steps import KillAgent, StopAgent
from tests.simulation.jobs.steps import Lose, Pause, Restart
from tests.simulation.kernel.storms import assert_holds

ONE_CALL = Cluster(seconds=(7,), cores=(1,))
KILLED = [ONE_CALL, Pause(5), KillAgent(0), Pause(35)]
CATCHES = [
    (
        "results_go_to_the_oldest_lease",
        "each call gets its own result",
        [Cluster(seconds=(7, 1), cores=(2,))],
    ),
    ("a_result_is_ordered_again", "no call is charged twice", [ONE_CALL]),
    ("one_loss_fails_a_call", "a lost agent only delays a call", KILLED),
    ("leases_never_expire", "a lost agent is dropped in time", KILLED),
    ("orders_count_as_received", "no honest agent is blamed", [ONE_CALL, Lose("agent0", 5, 1), Pause(8)]),
    ("leases_reserve_no_cores", "no agent is overfull", [Cluster(seconds=(7, 7), cores=(1,))]),
    ("agents_never_rejoin", "in calm weather every agent joins", [ONE_CALL, Restart(0, 2)]),
    ("a_lost_agent_keeps_its_work", "in calm weather a program ends", [ONE_CALL, Pause(5), StopAgent(0)]),
    ("outputs_stay_in_the_spool", "nothing stays reserved or spooled", [Cluster(seconds=(1,), long=(0,))]),
    ("the_lock_goes_first", "an agent that leaves deletes its files", KILLED_WHILE_LEAVING),
]


@pytest.mark.soak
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
    assert_holds(SCENARIO, range(1, 1 + 4 * CASES))


@pytest.mark.soak
@pytest.mark.timeout(3_600)
def test_new_seeds():
    first = secrets.randbelow(10**9)
    print("the first seed is", first)
    assert_holds(SCENARIO, range(first, first + 100 * CASES))
