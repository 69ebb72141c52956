"""Random strategies of a cartel break no invariant."""

import secrets
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.cases import CASES
from tests.simulation.collusion.invariants import is_beyond_luck
from tests.simulation.collusion.scenario import SCENARIO
from tests.simulation.kernel.storms import assert_holds


@pytest.mark.long
def test_fixed_seeds():
    # Seed 17 has false demands. In 398, a straggler that was dropped to save money is needed again.
    # In 1293, a duplicate takes the last miner that could replace a silent one.
    # In 3221, only colluders that fail a unit could decide it. In 752, the last miner only reports work.
    # In 401, an honest miner is late with a short unit that waits behind long ones.
    assert_holds(SCENARIO, [1, 17, 398, 401, 752, 1293, 3221])


@pytest.mark.soak
@pytest.mark.timeout(3_600)
def test_new_seeds():
    first = secrets.randbelow(10**9)
    print("the first seed is", first)
    assert_holds(SCENARIO, range(first, first + 200 * CASES))


@pytest.mark.soak
def test_a_seed_repeats_after_other_runs_and_in_another_server():
    first, _, again = (SCENARIO.run(seed).trace for seed in (5, 2, 5))
    with ThreadPoolExecutor(1) as pool:
        elsewhere = pool.submit(SCENARIO.run, 5).result().trace
    assert first == again == elsewhere


def test_luck_ends_at_one_in_a_billion():
    assert not is_beyond_luck(29, 29, 0.5)
    assert is_beyond_luck(30, 30, 0.5)
    assert not is_beyond_luck(0, 0, 0)
    assert is_beyond_luck(1, 100, 0)
