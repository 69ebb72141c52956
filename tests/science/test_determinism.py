"""Scientific units have the same output and fuel on every machine."""

import pytest

from tests.science.computations import GROUPS, measure, recorded
from tests.science.units import run


@pytest.mark.parametrize("group", GROUPS)
def test_a_computation_has_the_recorded_output_and_fuel(program, group):
    assert measure(program, group) == recorded(program.id)[group]


def clocks_around_products(size):
    import time

    import numpy as np

    matrix = np.ones((size, size))
    readings = []
    for clock in (time.perf_counter_ns, time.process_time_ns, time.time_ns):
        start = clock()
        matrix @ matrix
        readings.append(clock() - start)
    return readings


def test_clocks_around_a_product_count_its_fuel_and_not_the_hosts_time(program):
    small, large, again = (run(program, clocks_around_products, size) for size in (100, 400, 400))
    assert large == again
    assert all(0 < 10 * short < long for short, long in zip(small, large, strict=True))
