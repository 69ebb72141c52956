"""Scientific units have the same output and fuel on every machine."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.science.computations import GROUPS, measure, measure_patched, recorded
from tests.science.units import run


@pytest.mark.parametrize("group", GROUPS)
def test_a_computation_has_the_recorded_output_and_fuel(program, group):
    assert measure(program, group) == recorded(program.id)[group]


@pytest.mark.slow
def test_a_patched_computation_has_the_same_output_and_fuel_in_another_process(program):
    code = "from tests.science.computations import *\n"
    code += "print(json.dumps(measure_patched(load(installed(SCIENCE)))))"
    command = [sys.executable, "-c", code]
    printed = subprocess.run(
        command, cwd=Path(__file__).parents[2], capture_output=True, timeout=240, check=True
    )
    assert json.loads(printed.stdout) == measure_patched(program)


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


def test_the_optimisers_profile_belongs_to_the_pinned_runtime(program):
    assert program.is_optimised
