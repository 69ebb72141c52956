"""The sandbox warns once if it drops a call's change to a global."""

import warnings
from collections import Counter
from enum import IntFlag
from itertools import count
from types import ModuleType

import numpy as np
import pandas as pd
import pytest

from noria import LocalExecutor, Pool, SandboxWarning
from noria.functions.capture import archive
from noria.functions.captured import capture
from noria.work.carried.globals_guest import observe
from noria.work.guest import container
from tests.client.runtime import python_runtime

MODEL = None
SEEN = set()


class Tally:
    calls = 0


def lazy(x=0):
    global MODEL
    if MODEL is None:
        MODEL = [0, 1, 2]
    return MODEL[x]


def remember(x):
    SEEN.add(x)
    return x


def tally(x):
    Tally.calls += 1
    return x


def counter():
    number = 0

    def following():
        nonlocal number
        number += 1
        return number

    return following


NEXT_NUMBER = counter()


def numbered(x):
    return NEXT_NUMBER() and x


@pytest.mark.parametrize(
    ("value", "change"),
    [
        (1000, "x += 1"),
        (Counter(range(5000)), "x[4000] += 1"),
        ({"a": ([],)}, "x['a'][0].append(1)"),
        (list(range(30_000)), "x.pop()"),
        (Tally(), "x.calls = 1"),
        (count(), "next(x)"),
        (iter([1, 2]), "next(x)"),
        (counter(), "x()"),
        (counter(), "x.calls = 1"),
        (lambda seen=[]: seen.append(1), "x()"),
        (pd.DataFrame({"a": [1]}), "x.loc[1] = 2"),
        (bytearray(3), "x[1] = 1"),
        (np.zeros((3, 3)), "x[2, 2] = 1"),
    ],
    ids=lambda one: type(one).__name__,
)
def test_a_change_is_observed(value, change):
    module = ModuleType("script")
    module.x = value
    changed = observe(module, [__name__])
    assert changed() == []
    exec(change, vars(module))
    assert changed() == ["x"]


def test_a_call_that_can_change_nothing_is_not_observed():
    assert not capture(lambda: MODEL).call().changeable


@pytest.mark.long
@pytest.mark.parametrize(
    ("function", "name"), [(lazy, "MODEL"), (remember, "SEEN"), (tally, "Tally"), (numbered, "NEXT_NUMBER")]
)
def test_a_dropped_change_warns_once(function, name):
    with Pool(1, local=True, runtime=python_runtime()) as pool:
        with pytest.warns(SandboxWarning, match=f"global {name},.*initializer=") as seen:
            assert pool.map(function, range(3), 2) == [0, 1, 2]
        assert len(seen) == 1


@pytest.mark.long
def test_only_changes_after_the_initializer_count():
    with LocalExecutor(1, runtime=python_runtime(), initializer=lazy) as executor:
        with warnings.catch_warnings(record=True) as seen:
            assert executor.submit(lazy, 1).result() == 1
        assert not seen
        with pytest.warns(SandboxWarning, match="global SEEN"):
            executor.submit(lambda function: function(1), remember).result()


@pytest.mark.long
def test_a_later_call_of_a_scientific_group_is_observed(science):
    with LocalExecutor(1, runtime=science) as executor, pytest.warns(SandboxWarning, match="global SEEN"):
        assert list(executor.map(lambda x: x and remember(x), range(3), chunksize=3)) == [0, 1, 2]


@pytest.mark.parametrize("count", [0, 1, 126, 128])
@pytest.mark.parametrize("size", [0, 127, 128, 20_000])
def test_appended_steps_give_the_bytes_of_a_new_encoding(count, size):
    steps = tuple((container.IMPORT, "module", f"name_{number}") for number in range(count + 2))
    part = archive.pack_arguments(steps[:count], bytes(size))
    extended = archive.append_steps(part, 7, lambda first: steps[first - 7 :])
    assert extended == archive.pack_arguments(steps, bytes(size))


def test_combining_and_inverting_flags_changes_nothing():
    module = ModuleType("script")
    module.Mode = mode = IntFlag("Mode", "READ WRITE RUN", module=__name__)
    changed = observe(module, [__name__])
    assert mode.READ | mode.WRITE == ~mode.RUN
    assert changed() == []
    mode.READ.uses = 1
    assert changed() == ["Mode"]
