"""Random stories of a service break no invariant."""

import secrets

import pytest

from tests.cases import CASES
from tests.simulation.kernel.storms import assert_holds
from tests.simulation.services.scenario import SCENARIO


@pytest.mark.sampled(3)
@pytest.mark.long
@pytest.mark.parametrize("first", [1, 6, 11])
def test_fixed_seeds(first):
    assert_holds(SCENARIO, range(first, first + 5))


@pytest.mark.soak
@pytest.mark.timeout(3_600)
def test_new_seeds():
    first = secrets.randbelow(10**9)
    print("the first seed is", first)
    assert_holds(SCENARIO, range(first, first + 50 * CASES))
