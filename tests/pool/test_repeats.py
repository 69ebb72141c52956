"""A pool or joblib says once that a second run repeats its numbers, if a call draws from its stream."""

import random
import uuid

import joblib
import numpy as np
import pytest

import noria.joblib  # noqa: F401
from noria import Pool
from noria.functions.results import gaps
from noria.primitives.voice import Once
from tests.client.runtime import python_runtime

pytestmark = pytest.mark.slow


def messages(pool, function, caplog):
    gaps._ONCE = Once()
    caplog.clear()
    pool.map(function, range(4), chunksize=2)
    return caplog.text.count("a second run of this program repeats them")


def test_only_unseeded_draws_are_reported(caplog):
    unseeded = [
        lambda _: random.random(),
        lambda _: random.gauss(0, 1),
        lambda _: random.Random().random(),
        lambda _: (random.seed(), random.random()),
        lambda _: uuid.uuid4().hex,
    ]
    others = [
        lambda number: (random.seed(number), random.random()),
        lambda number: random.Random(number).random(),
        lambda number: number < 9 or random.random(),
    ]
    with Pool(1, local=True, runtime=python_runtime()) as pool:
        assert [messages(pool, each, caplog) for each in unseeded] == [1] * len(unseeded)
        assert [messages(pool, each, caplog) for each in others] == [0] * len(others)
    with Pool(1, local=True, runtime=python_runtime(), seed=1) as pool:
        assert messages(pool, unseeded[0], caplog) == 0


@pytest.mark.parametrize(
    ("task", "seed", "count"),
    [(random.random, None, 1), (random.random, 1, 0), (lambda: random.Random(1).random(), None, 0)],
)
def test_joblib_says_it_too(caplog, task, seed, count):
    gaps._ONCE = Once()
    with joblib.parallel_config(backend="noria", local=True, runtime=python_runtime(), seed=seed):
        joblib.Parallel()([joblib.delayed(task)()])
    assert caplog.text.count("a second run of this program repeats them") == count


@pytest.mark.long
def test_numpys_generators_count_too(science, caplog):
    unseeded = [
        lambda _: np.random.rand(),
        lambda _: np.random.default_rng().random(),
        lambda _: np.random.RandomState().rand(),
        lambda _: (np.random.seed(), np.random.rand()),
    ]
    others = [
        lambda number: (np.random.seed(number), np.random.rand()),
        lambda number: np.random.default_rng(number).random(),
        lambda number: np.random.RandomState(number).rand(),
    ]
    with Pool(1, local=True, runtime=science) as pool:
        assert [messages(pool, each, caplog) for each in unseeded] == [1] * len(unseeded)
        assert [messages(pool, each, caplog) for each in others] == [0] * len(others)
