"""Random stories break no invariant."""

import secrets

import pytest

from tests.cases import CASES
from tests.simulation.kernel.storms import assert_holds, first_failure
from tests.simulation.reads.scenario import SCENARIO


@pytest.mark.soak
def test_a_seed_repeats_after_other_runs():
    first, _, again = (SCENARIO.run(seed) for seed in (5, 2, 5))
    assert (first.trace, first.seconds) == (again.trace, again.seconds)


@pytest.mark.long
def test_fixed_seeds():
    assert_holds(SCENARIO, range(1, 5))


@pytest.mark.soak
@pytest.mark.parametrize("variant", SCENARIO.variants)
def test_the_search_finds_a_variant(variant):
    assert first_failure(SCENARIO, range(1, 201), variant)


@pytest.mark.soak
@pytest.mark.timeout(3_600)
def test_new_seeds():
    first = secrets.randbelow(10**9)
    print("the first seed is", first)
    assert_holds(SCENARIO, range(first, first + 100 * CASES))
