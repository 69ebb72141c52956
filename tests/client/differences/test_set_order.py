"""A set of strings among the arguments is refused where its order can reach the result."""

import math
import random
from dataclasses import dataclass
from functools import partial

import pytest
from joblib import Parallel, delayed, parallel_config

import noria.joblib  # noqa: F401
from noria import LocalExecutor, NativeExecutor, SandboxWarning
from noria.client.set_order import check_set_order
from noria.primitives.differences import Allowed
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail

pytestmark = pytest.mark.filterwarnings("error::noria.SandboxWarning")

WORDS = {"ant", "bee", "cat", "dog", "eel", "fox", "gnu", "hen"}
WEIGHTS = dict.fromkeys(WORDS, 0.1)
COUNTS = dict.fromkeys(WORDS, 1)


@dataclass
class Study:
    genes: set
    names: list

    def choose(self, seed):
        return random.Random(seed).choice(list(self.genes))

    def count(self, _):
        return [name for name in self.names if name in self.genes]


def listed(words):
    return [word.upper() for word in words]


def added(words):
    total = 0
    for word in words:
        total += WEIGHTS[word]
    return total


def numbered(words):
    numbers = {}
    for word in words:
        numbers[word] = len(numbers)
    return numbers


def measured(words):
    lengths = {}
    for word in words:
        lengths[word] = len(word)
    return lengths


def sorted_first(words):
    words = sorted(words)
    return listed(words)


def each(groups):
    return [", ".join(group) for _, group in groups.items()]


STUDY = Study(WORDS, ["cat"])
DEPENDENT = {
    "comprehension": (listed, WORDS),
    "frozen pairs": (lambda pairs: next(iter(pairs)), frozenset({("a", 1), ("b", 2)})),
    "builtin": (list, WORDS),
    "sum of floats": (lambda words: sum(WEIGHTS[word] for word in words), WORDS),
    "sum of logarithms": (lambda words: sum(math.log(len(word)) for word in words), WORDS),
    "loop of floats": (added, WORDS),
    "numbering": (numbered, WORDS),
    "method": (STUDY.choose, 1),
    "attribute": (lambda study: study.choose(1), STUDY),
    "helper": (lambda options: listed(options["words"] - {"cat"}), {"size": [1], "words": WORDS}),
    "partial": (partial(lambda _, words: tuple(words), words=WORDS), 1),
    "items": (each, {"a": WORDS}),
}
INDEPENDENT = {
    "membership": (STUDY.count, 1),
    "sorted": (sorted_first, WORDS),
    "length": (lambda words: len(list(words)), WORDS),
    "sum of integers": (lambda words: sum(COUNTS[word] * len(word) for word in words), WORDS),
    "exact sum": (lambda words: math.fsum(WEIGHTS[word] for word in words), WORDS),
    "two floats": (added, {"ant", "bee"}),
    "lengths": (measured, WORDS),
    "another set": (lambda words: {word.upper() for word in words}, WORDS),
    "another item": (lambda options: list(options["size"]), {"size": [1], "words": WORDS}),
    "one member": (listed, {"ant"}),
    "list": (listed, list(WORDS)),
    "numbers": (list, {1, 2, 3}),
}


@pytest.mark.parametrize(("function", "argument"), DEPENDENT.values(), ids=DEPENDENT)
def test_code_that_depends_on_the_order_is_named(function, argument):
    with pytest.raises(SandboxWarning, match=r"set of strings in the arguments of task .* sorted"):
        check_set_order("task", function, [(argument,)], {}, Allowed())


@pytest.mark.parametrize(("function", "argument"), INDEPENDENT.values(), ids=INDEPENDENT)
def test_other_code_passes(function, argument):
    assert check_set_order("task", function, [(argument,)], {}, Allowed()) is None


@pytest.mark.long
@pytest.mark.parametrize("is_native", [False, True])
def test_executors_refuse_such_a_call_unless_it_is_allowed(is_native):
    if is_native:
        require_jail()
    make = (
        partial(NativeExecutor.local, 1) if is_native else partial(LocalExecutor, 1, runtime=python_runtime())
    )
    line = listed.__code__.co_firstlineno + 1
    refused = partial(pytest.raises, SandboxWarning, match=f"used by listed, line {line}")
    with make() as executor:
        assert executor.submit(sorted_first, WORDS).result() == sorted_first(WORDS)
        with refused():
            executor.submit(listed, words=WORDS).result()
        with refused(), parallel_config(backend="noria", executor=executor):
            Parallel()([delayed(listed)(WORDS)])
    with make(allow=[SandboxWarning]) as other:
        assert list(map(sorted, other.map(listed, [WORDS]))) == [sorted_first(WORDS)]
