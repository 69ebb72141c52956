"""A generator of items that changes the function's state causes a warning."""

from dataclasses import dataclass
from functools import partial

import pytest

from noria import SandboxWarning
from noria.client.maps.reading import read_all


@dataclass
class Settings:
    scale: float = float("nan")


FACTOR = 1000
UNUSED = 0
SETTINGS = Settings()
TABLE = dict.fromkeys(range(100))


def helper(x):
    return FACTOR * SETTINGS.scale * len(TABLE) * x


def scaled(x):
    return helper(x)


def items(change):
    yield 1
    change()
    yield 2


@pytest.mark.parametrize("function", [scaled, partial(scaled)])
@pytest.mark.parametrize(
    ("holder", "key"),
    [(globals(), "FACTOR"), (vars(SETTINGS), "scale"), (TABLE, 100)],
    ids=["global", "attribute", "entry"],
)
def test_a_change_that_the_function_can_read_warns(monkeypatch, function, holder, key):
    with pytest.warns(SandboxWarning, match="as an argument"):
        assert read_all(function, [items(partial(monkeypatch.setitem, holder, key, 7))]) == [(1,), (2,)]


@pytest.mark.parametrize(("key", "value"), [("UNUSED", 7), ("FACTOR", int("1000"))])
def test_another_variable_or_an_equal_value_does_not(monkeypatch, recwarn, key, value):
    assert read_all(scaled, [items(partial(monkeypatch.setitem, globals(), key, value))]) == [(1,), (2,)]
    assert not recwarn.list
