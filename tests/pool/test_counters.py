"""A pool with one process warns of a running total that starts anew, and of no other changed global."""

import functools
import subprocess
import sys

import pytest

from noria import Pool, SandboxWarning
from noria.pool.counters import RestartedCounters
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail

total = 0
model = None


def running(x):
    global total
    total += x
    return x, total


def counted_for_the_log(x):
    global total
    total += 1
    print(total)
    return x


def reset():
    global total
    total = 0


def reset_by_each_call(x):
    global total
    reset()
    total += x
    return total


def lazy(x):
    global model
    if model is None:
        model = [1] * 3
    return model[x]


@pytest.mark.parametrize("function", [counted_for_the_log, reset_by_each_call, lazy, abs])
def test_a_global_that_carries_nothing_into_later_results_is_no_counter(function):
    assert RestartedCounters(None, is_native=False).find(function) == ""


@pytest.mark.long
def test_the_second_unit_of_a_single_process_warns():
    with Pool(1, reset, local=True, runtime=python_runtime()) as pool:
        assert pool.map(running, [1, 1], 2) == [(1, 1), (1, 2)]
        with pytest.warns(SandboxWarning, match="variable total that running updates and returns"):
            assert pool.apply(functools.partial(running, 1)) == (1, 1)
    with Pool(2, local=True, runtime=python_runtime()) as pool:
        pool.map(running, [1, 1], 1)


SCRIPT = """
import noria

def count(_):
    global calls
    calls += 1
    return calls

def reset():
    global calls
    calls = 0

calls = 0
for initializer in reset, None:
    with noria.Pool(1, initializer, local=True, native=True, memory="512 MiB") as pool:
        print(pool.map(count, range(2), 1), flush=True)
"""


@pytest.mark.long
def test_a_jail_warns_only_if_it_does_not_keep_the_variable(tmp_path):
    require_jail()
    (tmp_path / "script.py").write_text(SCRIPT)
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True, "timeout": 90}
    output = subprocess.run([sys.executable, "script.py"], cwd=tmp_path, **options).stdout
    assert output.startswith("[1, 2]\n")
    assert "variable calls that count updates" in output
    assert output.endswith("[1, 1]\n")
