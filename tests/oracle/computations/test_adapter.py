"""The adapter against an independent implementation of the ABI."""

from contextlib import suppress

import numpy as np
import pytest
from eth_abi.abi import decode, encode
from hypothesis import given
from hypothesis import strategies as st

from noria.oracle.computations.adapter import _with_abi
from noria.oracle.computations.typed_values import show_data

PLAIN = {
    "int256": st.integers(-(2**255), 2**255 - 1),
    "bool": st.booleans(),
    "string": st.text(max_size=40),
    "bytes": st.binary(max_size=70),
}


def values_of(kind):
    return st.lists(values_of(kind[:-2]), max_size=3) if kind.endswith("]") else PLAIN[kind]


KINDS = st.builds(lambda kind, depth: kind + "[]" * depth, st.sampled_from(list(PLAIN)), st.integers(0, 2))
CALLS = st.lists(
    KINDS.flatmap(lambda kind: st.tuples(st.just(kind), values_of(kind))), min_size=1, max_size=3
)


@pytest.mark.long
@given(CALLS)
def test_arguments_and_results_follow_the_abi(call):
    kinds, values = map(list, zip(*call, strict=True))
    seen = []
    last = _with_abi(lambda *given: seen.extend(given) or given[-1], kinds, kinds[-1])
    assert last(encode(kinds, values)) == encode(kinds[-1:], values[-1:])
    assert repr(seen) == repr(values)


@pytest.mark.long
@given(CALLS, st.data())
def test_a_damaged_input_is_refused_unless_it_is_another_exact_encoding(call, data):
    kinds, values = map(list, zip(*call, strict=True))
    whole = encode(kinds, values)
    at = data.draw(st.integers(0, len(whole)))
    damaged = whole[:at] + data.draw(st.binary(max_size=2)) + whole[at + data.draw(st.integers(0, 33)) :]
    is_exact = False
    with suppress(Exception):
        is_exact = encode(kinds, decode(kinds, damaged)) == damaged
    result = _with_abi(lambda *given: True, kinds, "bool")(damaged)
    assert result == encode(["bool"], [True]) if is_exact else result[0] == "input"
    assert show_data(damaged, kinds).isprintable()


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        *(("int256", value) for value in (1.0, float("nan"), np.float64(2), True, np.True_, "1", None)),
        *(("int256", value) for value in (2**255, -(2**255) - 1, np.array([1]), np.timedelta64(1, "ns"))),
        *(("int256[]", value) for value in (np.array([1.0]), [1, 2.0], {1}, b"ab", 1, np.ma.array([1]))),
        ("bool", 1),
        ("string", b"a"),
        ("string", "\ud800"),
        ("string[]", "ab"),
        ("bytes", "a"),
    ],
)
def test_a_result_of_another_type_or_range_is_an_error(kind, value):
    assert _with_abi(lambda: value, [], kind)(b"")[0] == "result"


def test_numpy_integers_are_integers():
    for kind, value, plain in (
        ("int256", np.uint64(2**64 - 1), 2**64 - 1),
        ("int256[][]", np.array([[-1, 2]], np.int8), [[-1, 2]]),
        ("bool[]", [np.True_, False], [True, False]),
    ):
        assert _with_abi(lambda value=value: value, [], kind)(b"") == encode([kind], [plain])
