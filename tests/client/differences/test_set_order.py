"""On both tiers, a set of strings among a call's arguments keeps the order that it has in the script."""

import pickle
from collections import defaultdict
from dataclasses import dataclass
from functools import partial
from itertools import combinations
from types import SimpleNamespace
from typing import NamedTuple

import numpy as np
import pytest
from joblib import Parallel, delayed, parallel_config

import noria.joblib  # noqa: F401
from noria.functions.capture.state.sent_globals import order_digests
from noria.work.carried.set_guest import orders_in, with_orders
from tests.client.differences.tiers import executor, opened, tier  # noqa: F401

KEPT = None


def words(start=0):
    return {f"word {number}" for number in range(start, start + 40)}


@dataclass(frozen=True, slots=True)
class Study:
    genes: frozenset


class Model:
    def __init__(self, features):
        self.features = features

    def numbered(self, first):
        return dict(enumerate(self.features, first))


class Pair(NamedTuple):
    name: str
    members: set


CASES = {
    "argument": (words(), list),
    "tuples": ({(word, 1) for word in words()}, lambda pairs: next(iter(pairs))),
    "nested": (defaultdict(list, a=[(1, words())]), lambda groups: list(groups["a"][0][1])),
    "slots": (Study(frozenset(words())), lambda study: " ".join(study.genes)),
    "named tuple": (Pair("a", words()), repr),
    "namespace": (SimpleNamespace(stop=words()), lambda options: repr(options.stop)),
    "shared": ([words()] * 2, lambda both: (both[0] is both[1], list(both[1]))),
    "method": (1, Model(words()).numbered),
    "partial": (1, partial(lambda _, members: tuple(members), members=words())),
    "new of its type": (words(), lambda members: sorted(type(members)("ab"))),
}


@pytest.mark.parametrize(("argument", "function"), CASES.values(), ids=CASES)
def test_a_call_lists_a_set_as_the_script_does(executor, argument, function):  # noqa: F811
    assert executor.submit(function, argument).result() == function(argument)


def listed(members, *_):
    return list(members), members


@pytest.mark.parametrize("chunksize", [{}, {"chunksize": 3}])
@pytest.mark.parametrize("more", [0, pytest.param(np.ones(2), marks=pytest.mark.long)])
def test_each_item_of_a_map_has_its_order_and_returns_plain(executor, chunksize, more):  # noqa: F811
    items = [words(start % 5) for start in range(12)]
    results = list(executor.map(listed, items, [more] * len(items), **chunksize))
    assert results == list(map(listed, items))
    assert {type(members) for _, members in results} == {set}


def keep(members):
    global KEPT
    KEPT = members


@pytest.mark.long
def test_keywords_joblibs_tasks_and_initargs_count_too(tier):  # noqa: F811
    first, second = words(), words(1)
    with opened(tier, initializer=keep, initargs=[first]) as other:
        assert other.submit(lambda: list(KEPT)).result() == list(first)
        assert other.submit(listed, members=second).result() == listed(second)
        with parallel_config(backend="noria", executor=other):
            assert Parallel()([delayed(listed)(second)] * 3) == [listed(second)] * 3


def test_a_set_that_is_only_a_fields_default_is_no_change_for_a_resumed_run():
    @dataclass
    class Options:
        tags: frozenset = frozenset(words())

    variables = {(__name__, "Options"): {"Options": Options}}
    assert not order_digests(variables, [Options, Options.__init__])
    assert order_digests(variables, [Options, lambda: list(Options.tags)])


def test_the_search_survives_cycles_and_chains_and_shows_no_member():
    cycle = [words()]
    cycle.append(cycle)
    chain = []
    for _ in range(5000):
        chain = [chain]
    orders = orders_in([cycle, chain])
    assert b"word" not in pickle.dumps(orders)
    assert list(with_orders([set(sorted(cycle[0])), chain], orders)[0]) == list(cycle[0])  # noqa: C414


GROUPS = {"nouns": words(), "verbs": [(frozenset(words(1)), 1)]}
NOUNS = GROUPS["nouns"]


def test_a_set_in_a_global_container_has_its_order(executor):  # noqa: F811
    def numbered():
        return list(GROUPS["nouns"]), list(GROUPS["verbs"][0][0]), "word 1" in NOUNS

    assert executor.submit(numbered).result() == numbered()


def test_a_large_set_has_its_order(executor):  # noqa: F811
    large = set(map(str, range(30_000)))
    assert executor.submit(list, large).result() == list(large)


def numbers(vocabulary):
    return {word: number for number, word in enumerate(vocabulary)}


def through_a_helper(_, members):
    return numbers(members)


def only_tested(text, members):
    return [word for word in text if word in members], list(enumerate(sorted(members)))


def of_a_group(*_, **__):
    return [list(group) for group in GROUPS.values()]


def of_the_names(*_, **__):
    return [name for name in GROUPS if "1" in GROUPS[name]]


@pytest.mark.long
def test_a_resumed_call_runs_again_only_if_it_lists_a_reordered_set(tier, tmp_path, monkeypatch):  # noqa: F811
    def is_reused(function, members):
        monkeypatch.setitem(globals(), "GROUPS", {"all": members})
        with opened(tier, resume=tmp_path / "run", changed="rerun") as other:
            future = other.submit(function, ["1"], members=members)
            assert future.result() == function(["1"], members=members)
            return future.is_reused

    pairs = combinations(map(str, range(100)), 2)
    one, two = next((one, two) for one, two in pairs if [*{one, two}] != [*{two, one}])
    functions = through_a_helper, of_a_group, only_tested, of_the_names
    assert not any(is_reused(each, {one, two}) for each in functions)
    assert all(is_reused(each, {one, two}) for each in functions)
    assert [is_reused(each, {two, one}) for each in functions] == [False, False, True, True]
