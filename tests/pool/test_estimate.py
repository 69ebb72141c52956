"""`Pool.estimate` finds the differences that no warning can."""

import sys

import pytest

from noria import Pool
from tests.native.jails import require_jail
from tests.pool.constructors import constructor

pytestmark = pytest.mark.slow


class Molecule:
    def __init__(self, activity=0.0):
        self.activity = activity

    def __reduce__(self):
        return Molecule, ()


@pytest.mark.long
def test_the_comparison_finds_a_variable_with_a_lossy_pickle():
    require_jail()
    molecules = [Molecule(6.5)]

    def activity(index):
        return molecules[index].activity

    with Pool(1, local=True, native=True, memory="512 MiB") as pool:
        [difference] = pool.estimate(activity, [0], compare=True).comparison.differences
    assert (difference.native, difference.sandbox) == ("6.5", "0.0")


def test_the_comparison_works_in_the_sandbox_until_the_pool_ends(tmp_path):
    with constructor("local", tmp_path) as create, create() as pool:
        comparison = pool.estimate(lambda asks: asks and sys.platform, [0, 1], compare=True).comparison
    assert [each.argument for each in comparison.differences] == ["1"]
    with pytest.raises(ValueError, match="Pool not running"):
        pool.estimate(abs, [1])
