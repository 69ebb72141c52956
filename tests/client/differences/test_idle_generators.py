"""Data that a library sends along with a function, and that no call uses, causes no warning."""

import random
import warnings

import pytest

from noria import LocalExecutor, RepeatedRandomNumbers, SandboxWarning
from tests.functions.comparison.case import importable

pytestmark = pytest.mark.slow

LIBRARY = """
import builtins, random

class Sampler:
    def __init__(self, generator):
        self._generator = generator
    def sample(self):
        return self._generator.random()

class Minimiser:
    def __init__(self, model, generator):
        self.model = model
        self.sampler = Sampler(generator)
    def cost(self, x):
        return self.model(x)
    def noisy_cost(self, x):
        return self.model(x) + self.sampler.sample()

class Calculator:
    def __init__(self):
        names = "abs all any bin chr divmod format hash hex id len max min oct ord pow repr round sorted sum"
        self.table = {name: getattr(builtins, name) for name in names.split()}
    def evaluate(self, formula):
        name, _, number = formula.rstrip(")").partition("(")
        return self.table[name](int(number))
"""


@pytest.fixture(scope="module")
def library(tmp_path_factory):
    folder = tmp_path_factory.mktemp("idle") / "site-packages"
    folder.mkdir()
    with importable(folder, {"fitting": LIBRARY}):
        yield __import__("fitting")


def test_a_librarys_generator_that_no_call_reaches_is_not_reported(library):
    minimiser = library.Minimiser(abs, random.Random(1))
    with LocalExecutor(1) as executor:
        assert list(executor.map(minimiser.cost, [-1, -2])) == [1, 2]
        with pytest.warns(RepeatedRandomNumbers):
            list(executor.map(minimiser.noisy_cost, [0, 0]))


def test_hash_in_a_table_of_built_in_functions_is_reported_only_if_a_formula_calls_it(library):
    with LocalExecutor(1) as executor, warnings.catch_warnings(action="error"):
        assert executor.submit(library.Calculator().evaluate, "abs(-3)").result() == 3
        with pytest.raises(SandboxWarning, match="32 bits"):
            executor.submit(library.Calculator().evaluate, "hash(3)")
