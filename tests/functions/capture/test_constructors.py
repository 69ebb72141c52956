"""Subclasses of `array.array` arrive as in a process pool, where no constructor runs."""

import array

import pytest

from noria import LocalExecutor
from noria.functions.capture.reduction import reduce_object
from tests.client.runtime import python_runtime


class Genes(array.array):
    """Like an individual of DEAP, whose `__reduce__` the base's `__reduce_ex__` hides."""

    def __new__(cls, genes=()):
        return super().__new__(cls, "b", genes)

    def __reduce__(self):
        return type(self), (list(self),), vars(self)


class Swapped(array.array):
    def __new__(cls, items, typecode="d"):
        return super().__new__(cls, typecode, items)


class Doubled(array.array):
    def __new__(cls, typecode, items):
        return super().__new__(cls, typecode, [2 * item for item in items])


class Closed(array.array):
    def __init__(self, typecode, items):
        self.append(-1)


class Plain(array.array):
    pass


class Labelled(array.array):
    def __new__(cls, typecode, items, label=""):
        made = super().__new__(cls, typecode, items)
        made.label = label
        return made


class Forwarding(array.array):
    def __new__(cls, *given):
        return array.array.__new__(cls, *given)

    def __init__(self, *_):
        self.count = 0


class Modern(array.array):
    def __reduce_ex__(self, protocol):
        if protocol < 4:
            raise TypeError("the protocol is too old")
        return Modern, (self.typecode, self.tolist()), vars(self)


def described(value):
    return type(value).__name__, value.typecode, value.tolist(), vars(value)


def both(values):
    return list(map(described, values)), values


@pytest.mark.slow
def test_subclasses_arrive_and_return_with_their_items_and_attributes():
    values = [Genes([1, 0, 1]), Swapped([0.5]), *(kind("i", [1, 2]) for kind in (Doubled, Closed, Modern))]
    for value in values:
        value.fitness = (3.0,)
    with LocalExecutor(1, runtime=python_runtime(), trust_results=True) as executor:
        seen, returned = executor.submit(both, values).result()
    assert seen == list(map(described, values)) == list(map(described, returned))
    assert list(map(type, returned)) == list(map(type, values))


@pytest.mark.parametrize("kind", [Plain, Labelled, Forwarding])
def test_a_class_that_only_stores_its_arguments_is_called_as_in_earlier_unit_ids(kind):
    recipe = reduce_object(kind("i", [1, 2]))
    assert (recipe.callee, recipe.positional) == (kind, ("i", [1, 2]))
