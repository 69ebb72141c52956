"""The options ``initializer``, ``initargs`` and ``env`` reach every call of a sandbox's executor."""

import pickle
import threading

import joblib
import pytest

import noria.joblib  # noqa: F401
from noria import LocalExecutor, Remote, SandboxWarning
from noria.functions.preludes.call_setup import call_setup
from noria.primitives.errors import InvalidOption
from tests.client.network_world import executor, world

pytestmark = pytest.mark.slow

STUDY = """
import os, sqlite3
RUNS, OFFSET, connection = [], 0, sqlite3.connect(":memory:")
def prepare(rate):
    global RATE, connection
    RATE, connection = rate, os.environ["MODE"]
    RUNS.append(1)
    globals().update({"TESFFO"[::-1]: 100})
def call(x): return x * RATE + OFFSET, connection, len(RUNS), os.getenv("MODE")
def undo(): connection.close()
def make(): return lambda: call(1)
"""


@pytest.fixture
def study(load):
    return load(STUDY)


def options(study):
    return {"initializer": study.prepare, "initargs": (3,), "env": {"MODE": "fast"}}


def wanted(*items):
    return [(3 * x + 100, "fast", 1, "fast") for x in items]


def test_submit_map_and_estimate_see_the_setup(study):
    with LocalExecutor(1, **options(study)) as made:
        assert [made.submit(study.call, 1).result()] == wanted(1)
        assert list(made.map(study.call, range(3), chunksize=2)) == wanted(0, 1, 2)
        estimate = made.estimate(study.call, [1, 2], compare=True)
    assert (estimate.function, estimate.comparison.compared, estimate.comparison.differences) == (
        "call",
        2,
        (),
    )


def test_each_call_of_a_scientific_chunk_sees_the_setup(study, science):
    with LocalExecutor(1, runtime="python-science", **options(study)) as made:
        assert list(made.map(study.call, range(2), chunksize=2)) == wanted(0, 1)


@pytest.mark.long
def test_a_returned_object_keeps_the_setup_but_does_not_save_it(study):
    with LocalExecutor(1, **options(study)) as made:
        function = made.submit(study.make).result()
    assert isinstance(function, Remote)
    assert [function()] == wanted(1)
    assert b"fast" not in pickle.dumps(function)


@pytest.mark.long
def test_joblib_passes_the_setup_on(study):
    with joblib.parallel_config(backend="noria", local=True, max_workers=1, **options(study)):
        assert joblib.Parallel()(joblib.delayed(study.call)(x) for x in range(3)) == wanted(0, 1, 2)
        with pytest.warns(SandboxWarning, match="Parallel ignores initializer"):
            joblib.Parallel(initializer=print)([joblib.delayed(abs)(1)])


@pytest.mark.long
def test_dask_sees_the_setup(study, science):
    import dask

    with LocalExecutor(1, packages=["dask"], **options(study)) as made:
        assert list(dask.compute(dask.delayed(study.call)(2), scheduler=made)) == wanted(2)


def test_an_initializers_error_is_the_calls():
    with LocalExecutor(1, initializer=int, initargs=["x"]) as made:
        error = made.submit(abs, 1).exception()
    assert isinstance(error, ValueError)
    assert "initializer" in error.__notes__[0]


@pytest.mark.long
def test_a_job_takes_variables_only_if_it_is_not_public(study, monkeypatch, tmp_path):
    with world(monkeypatch, tmp_path):
        with pytest.raises(InvalidOption, match=r"^env .* public job") as refused:
            executor(public=True, **options(study))
        assert "fast" not in str(refused.value)
        with executor(fuel_limit=10**10, **options(study)) as made:
            assert list(made.map(study.call, range(4))) == wanted(0, 1, 2, 3)
            assert made.estimate(study.call, [1]).local.calls == 1


def test_a_scientific_chunk_does_not_repeat_a_change_to_a_library(load, science):
    study = load("""
        import math
        def prepare():
            plain = math.exp
            math.exp = lambda x: plain(x) + 1
        def call(x): return math.exp(x)
        """)
    with LocalExecutor(1, runtime="python-science", initializer=study.prepare) as made:
        assert list(made.map(study.call, [0, 0], chunksize=2)) == [2, 2]


@pytest.mark.long
def test_an_initializers_seed_warns(load):
    study = load("import random\ndef prepare(): random.seed(1)")
    with LocalExecutor(1, initializer=study.prepare) as made, pytest.warns(SandboxWarning, match="a seed"):
        made.submit(int).result()


def test_an_initializer_that_only_shares_the_lock_of_tqdm_is_left_out():
    tqdm = pytest.importorskip("tqdm").tqdm
    assert call_setup(None, tqdm.set_lock, [threading.RLock()]) == call_setup(None, None, ())
    assert call_setup(None, tqdm.write, ["text"]).initargs == ("text",)
