"""Random lives break no invariant, and find the split if proposers ignore the old voters."""

import secrets
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.cases import CASES
from tests.simulation.groups import invariants
from tests.simulation.groups.scenario import SCENARIO
from tests.simulation.kernel.storms import assert_holds


@pytest.mark.long
def test_fixed_seeds():
    assert_holds(SCENARIO, range(2, 6))


@pytest.mark.soak
def test_a_seed_repeats_after_other_runs_and_in_another_server():
    first, _, again = (SCENARIO.run(seed).trace for seed in (5, 2, 5))
    with ThreadPoolExecutor(1) as pool:
        elsewhere = pool.submit(SCENARIO.run, 5).result().trace
    assert first == again == elsewhere


@pytest.mark.soak
@pytest.mark.timeout(3_600)
def test_the_search_finds_the_split_if_time_replaces_voters():
    broken = (SCENARIO.run(seed, variant="time_replaces_voters").invariant for seed in range(1, 200))
    assert invariants.ONE_CHAIN in broken


@pytest.mark.soak
@pytest.mark.timeout(3_600)
def test_new_seeds():
    first = secrets.randbelow(10**9)
    print("the first seed is", first)
    assert_holds(SCENARIO, range(first, first + 200 * CASES))
