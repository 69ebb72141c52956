"""Where two values first differ."""

import datetime
import math
import random
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from decimal import Decimal
from enum import Enum
from functools import cached_property
from typing import Any, NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.client.estimates.value_difference import first_mismatch


class Colour(Enum):
    RED = 1
    GREEN = 2


@dataclass
class Box:
    size: float
    parts: list[object] = field(default_factory=list)

    @cached_property
    def area(self) -> float:
        return self.size**2


class Pair(NamedTuple):
    x: object
    y: object = 0


class Slotted:
    __slots__ = ("x",)

    def __init__(self, x: object) -> None:
        self.x = x


class Plain:
    def __init__(self, **attributes: object) -> None:
        vars(self).update(attributes)


def failed(*arguments: object, note: str = "", **attributes: object) -> Exception:
    error = ValueError(*arguments)
    vars(error).update(attributes)
    if note:
        error.add_note(note)
    return error


def used(box: Box) -> Box:
    assert box.area
    return box


def loop() -> list[object]:
    items: list[object] = [1]
    items.append(items)
    return items


SAME: list[tuple[Any, Any]] = [
    (math.nan, -math.nan),
    ([1, 2.5, "a", None, b"b"], [1, 2.5, "a", None, b"b"]),
    ({"a": {1, 2}, "b": frozenset({"c"})}, {"a": {2, 1}, "b": frozenset({"c"})}),
    ({math.nan, 1.0}, {1.0, float("nan")}),
    ({Slotted(1), Slotted(2)}, {Slotted(2), Slotted(1)}),
    (Box(1.0, [Pair(1)]), Box(1.0, [Pair(1)])),
    (used(Box(2.0)), Box(2.0)),
    (failed("a", 1, code=3, note="n"), failed("a", 1, code=3, note="n")),
    (OSError(2, "gone", "a.txt"), OSError(2, "gone", "a.txt")),
    (ExceptionGroup("g", [KeyError("a")]), ExceptionGroup("g", [KeyError("a")])),
    (Counter("aab"), Counter("aab")),
    (deque([1], maxlen=2), deque([1], maxlen=2)),
    (random.Random(1), random.Random(1)),
    (loop(), loop()),
    (Colour.RED, Colour.RED),
]

DIFFERENT: list[tuple[Any, Any, str]] = [
    (1, 2, "result"),
    (1, 1.0, "result"),
    (True, 1, "result"),
    (0.0, -0.0, "result"),
    (complex(0.0, 0.0), complex(0.0, -0.0), "result"),
    ([1, [2, 3]], [1, [2, 4]], "result[1][1]"),
    ([1], [1, 2], "len(result)"),
    ((1,), [1], "result"),
    ({"a": [1]}, {"a": [2]}, "result['a'][0]"),
    ({"a": 1, "b": 2}, {"b": 2, "a": 1}, "list(result)[0]"),
    ({1, 2}, {1, 3}, "result"),
    ({1}, {1.0}, "result"),
    ({Slotted(1), Slotted(1)}, {Slotted(1), Slotted(2)}, "result"),
    (Box(1.0), Box(2.0), "result.size"),
    (Plain(a=1), Plain(a=1, b=2), "result.b"),
    (Slotted([1]), Slotted([2]), "result.x[0]"),
    (Pair(1, 2), Pair(1, 3), "result[1]"),
    (Colour.RED, Colour.GREEN, "result"),
    (failed("a"), failed("b"), "result.args[0]"),
    (failed("a", code=1), failed("a", code=2), "result.code"),
    (failed("a", note="one"), failed("a", note="two"), "result.__notes__[0]"),
    (OSError(2, "gone", "a.txt"), OSError(2, "gone", "b.txt"), "result"),
    (Decimal("1.0"), Decimal("1.00"), "result"),
    (datetime.date(2024, 1, 1), datetime.date(2024, 1, 2), "result"),
    (deque([1], maxlen=2), deque([1], maxlen=3), "result"),
    (OrderedDict(a=1), OrderedDict(a=2), "result['a']"),
    (defaultdict(list, a=1), defaultdict(set, a=1), "result"),
    (random.Random(1), random.Random(2), "result"),
    (len, max, "result"),
]


@pytest.mark.parametrize(("first", "second"), SAME)
def test_equal_values_have_no_mismatch(first: object, second: object) -> None:
    assert first_mismatch(first, second) is None


@pytest.mark.parametrize(("first", "second", "place"), DIFFERENT)
def test_a_mismatch_has_its_place(first: object, second: object, place: str) -> None:
    found = first_mismatch(first, second)
    assert found is not None
    assert found.place == place
    assert first_mismatch(second, first) is not None


LEAVES = st.one_of(st.none(), st.booleans(), st.integers(), st.floats(), st.text(), st.binary())
VALUES = st.recursive(
    LEAVES,
    lambda parts: st.lists(parts) | st.dictionaries(st.text(), parts) | st.builds(Plain, a=parts),
    max_leaves=9,
)


@pytest.mark.long
@given(VALUES, VALUES)
def test_only_equal_values_are_equal(first: object, second: object) -> None:
    assert first_mismatch(first, first) is None
    assert first_mismatch([first, [first]], [first, [first]]) is None
    is_same = first_mismatch(first, second) is None
    assert is_same == (first_mismatch(second, first) is None)
    if is_same and "nan" not in repr(first):
        assert type(first) is type(second)
        assert isinstance(first, Plain) or "Plain" in repr(first) or first == second
