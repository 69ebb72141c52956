# ruff: noqa: F811
"""On both tiers, a global set keeps its order, and no two calls draw the same from a global generator."""

import copy
import itertools
import pickle
import random
import warnings
from functools import partial

import numpy as np
import pytest
from joblib import Parallel, delayed, parallel_config

import noria.joblib  # noqa: F401
from noria import Pool, RepeatedRandomNumbers, RunChanged
from tests.client.differences.tiers import executor, opened, tier  # noqa: F401

DICE = random.Random(1)
ROLL = random.Random(2).choice
LEGACY = np.random.RandomState(3)
OWN = None
WORDS = {f"word {number}" for number in range(40)}
SAME_WORDS = WORDS


class Study:
    generators = {"noise": np.random.default_rng(4)}  # noqa: RUF012
    pairs = frozenset((word, 1) for word in WORDS)

    def __init__(self):
        self.genes = set(map(str.upper, WORDS))


STUDY = Study()


def sample(count):
    return [DICE.gauss() for _ in range(count)]


def test_only_a_second_call_that_draws_fails(executor):
    assert executor.submit(sample, 0).result() == []
    assert executor.submit(sample, 1).result() == [copy.copy(DICE).gauss()]
    with pytest.raises(RepeatedRandomNumbers, match=r"sample drew the same numbers.*DICE"):
        executor.submit(sample, 2).result()
    sample(2)
    assert executor.submit(sample, 1).result() == [copy.copy(DICE).gauss()]


@pytest.mark.parametrize(
    "draw",
    [
        lambda _: ROLL(range(10**6)),
        pytest.param(lambda _: LEGACY.normal(), marks=pytest.mark.long),
        pytest.param(lambda _: Study.generators["noise"].normal(), marks=pytest.mark.long),
    ],
)
def test_the_calls_of_a_map_do_not_repeat_each_other(executor, draw):
    with pytest.raises(RepeatedRandomNumbers):
        list(executor.map(draw, range(4), chunksize=2))


def reseeded(seed):
    DICE.seed(seed)
    return DICE.random()


def reseeded_numpy(seed):
    LEGACY.seed(seed)
    bits = Study.generators["noise"].bit_generator
    return LEGACY.normal() + np.random.Generator(bits.jumped(seed)).random()


@pytest.mark.parametrize("draw", [reseeded, pytest.param(reseeded_numpy, marks=pytest.mark.long)])
def test_calls_that_choose_their_own_stream_are_right(executor, draw):
    assert list(executor.map(draw, [1, 2, 2], chunksize=1)) == pytest.approx([*map(draw, [1, 2, 2])])


def seed_own(seed):
    global OWN
    OWN = random.Random(seed)


@pytest.mark.long
def test_an_initializers_generator_fails_only_with_a_seed(tier):
    def draw(_):
        return OWN.random()

    with opened(tier, initializer=seed_own, initargs=[None]) as executor:
        assert len(set(executor.map(draw, range(2), chunksize=1))) == 2
    with (
        opened(tier, initializer=seed_own, initargs=[1]) as executor,
        pytest.raises(RepeatedRandomNumbers),
        parallel_config(backend="noria", executor=executor),
    ):
        Parallel(batch_size=1)(delayed(draw)(number) for number in range(2))


@pytest.mark.long
def test_repeated_numbers_can_be_allowed(tier):
    with opened(tier, allow=[RepeatedRandomNumbers]) as executor:
        assert executor.submit(sample, 1).result() == executor.submit(sample, 1).result()


@pytest.mark.long
def test_a_resumed_run_does_not_accept_the_numbers_that_it_has_refused(tier, tmp_path):
    for is_resumed in (False, True):
        with opened(tier, resume=tmp_path / "run") as executor:
            first = executor.submit(sample, 1)
            assert (first.result(), first.is_reused) == ([copy.copy(DICE).gauss()], is_resumed)
            with pytest.raises(RepeatedRandomNumbers):
                executor.submit(sample, 2).result()


def test_a_generator_among_the_arguments_is_named_for_each_function(executor):
    generator = random.Random(5)
    with warnings.catch_warnings(record=True, action="always") as heard:
        for function in (bool, bool, bool, partial(random.Random.randrange, start=9)):
            executor.submit(function, generator).result()
    assert [each.category for each in heard] == [RepeatedRandomNumbers] * 2


def numbered(_):
    return dict(enumerate(WORDS)), max(STUDY.genes, key=len), [*Study.pairs], repr(WORDS), WORDS is SAME_WORDS


def test_a_global_set_has_the_order_of_this_process(executor):
    assert list(executor.map(numbered, range(3), chunksize=2)) == [numbered(0)] * 3


@pytest.mark.long
def test_a_resumed_result_never_has_another_order_of_a_global_set(tier, tmp_path, monkeypatch):
    def run(function, **options):
        with opened(tier, resume=tmp_path / "run", **options) as executor:
            future = executor.submit(function)
            return future.result(), future.is_reused

    def numbers():
        return [int(word) for word in WORDS]

    def ordered():
        return sorted(WORDS)

    pairs = itertools.combinations(map(str, range(100)), 2)
    one, other = next((one, other) for one, other in pairs if [*{one, other}] != [*{other, one}])
    monkeypatch.setitem(globals(), "WORDS", {one, other})
    assert [run(each) for each in (numbers, ordered)] == [(numbers(), False), (ordered(), False)]
    assert run(numbers) == (numbers(), True)
    monkeypatch.setitem(globals(), "WORDS", {other, one})
    assert run(ordered) == (ordered(), True)
    with pytest.raises(RunChanged, match="the order of the set WORDS"):
        run(numbers)
    assert run(numbers, changed="rerun") == (numbers(), False)


def applied(function):
    return function(1)


@pytest.mark.long
def test_the_globals_of_a_maps_items_count_too(executor):
    assert list(executor.map(applied, [numbered] * 2)) == [numbered(0)] * 2
    DICE.seed(9)
    with pytest.raises(RepeatedRandomNumbers):
        list(executor.map(applied, [sample] * 2, chunksize=1))


@pytest.mark.long
def test_a_set_with_an_order_is_returned_and_copied_as_a_plain_one(executor):
    def copies():
        return WORDS, Study.pairs, pickle.loads(pickle.dumps(WORDS)), WORDS - {"word 1"}, np.ones(1).sum()

    with parallel_config(backend="noria", executor=executor):
        found, listed = Parallel(batch_size=1)([delayed(copies)(), delayed(numbered)(0)])
    assert (found, list(map(type, found)), listed) == (copies(), list(map(type, copies())), numbered(0))
    with Pool(executor=executor) as pool:
        assert list(map(type, pool.apply(copies))) == list(map(type, copies()))
