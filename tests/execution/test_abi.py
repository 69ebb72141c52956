"""The ABI codec encodes, decodes and refuses exactly as `eth_abi` does."""

from __future__ import annotations

from typing import Any

import pytest
from eth_abi.abi import decode, encode
from eth_abi.exceptions import DecodingError, EncodingError
from hypothesis import given
from hypothesis import strategies as st

from noria.execution.abi import tuple_codec
from noria.execution.contract import Layout

LEAVES = {
    "uint256": st.integers(0, 2**256 - 1),
    "uint8": st.integers(0, 255),
    "int256": st.integers(-(2**255), 2**255 - 1),
    "int8": st.integers(-128, 127),
    "bool": st.booleans(),
    "address": st.binary(min_size=20, max_size=20),
    "bytes16": st.binary(min_size=16, max_size=16),
    "bytes32": st.binary(min_size=32, max_size=32),
    "bytes": st.binary(max_size=70),
}
WORDS = st.sampled_from([*range(0, 321, 32), 1, 2, 31, 33, 128, 255, 2**63, 2**160, 2**255, 2**256 - 1])


def named(fields: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [field | {"name": f"f{index}"} for index, field in enumerate(fields)]


FIELD = st.recursive(
    st.sampled_from([*LEAVES, "bytes", "bytes"]).map(lambda kind: {"type": kind}),
    lambda inner: (
        st.lists(inner, min_size=1, max_size=3).map(lambda each: {"type": "tuple", "components": named(each)})
        | st.builds(
            lambda item, suffix: item | {"type": item["type"] + suffix},
            inner,
            st.sampled_from(["[]", "[1]", "[2]"]),
        )
    ),
    max_leaves=4,
)
FIELDS = st.lists(FIELD, max_size=3).map(named)


def values_of(field: dict[str, Any]) -> st.SearchStrategy[Any]:
    if field["type"].endswith("]"):
        kind, _, count = field["type"][:-1].rpartition("[")
        return st.lists(values_of(field | {"type": kind}), min_size=int(count or 0), max_size=int(count or 2))
    return st.tuples(*map(values_of, field["components"])) if "components" in field else LEAVES[field["type"]]


def plain(value: Any) -> Any:
    """Give both libraries' values one form. Types count, so that True differs from 1."""
    if isinstance(value, dict | list | tuple):
        return [plain(each) for each in (value.values() if isinstance(value, dict) else value)]
    return repr(bytes.fromhex(value[2:]) if isinstance(value, str) else value)


@pytest.mark.long
@given(FIELDS, st.data())
def test_values_and_damaged_data_agree_with_eth_abi(fields: list[Any], data: st.DataObject) -> None:
    layout, values = Layout(fields, {}), data.draw(st.tuples(*map(values_of, fields)))
    encoded = tuple_codec(fields, {}).encode(values)
    assert encoded == encode(layout.types, values)
    assert plain(layout.decode(encoded)) == plain(values)
    word = data.draw(WORDS).to_bytes(32)
    for at in range(0, len(encoded), 32):
        for damaged in (encoded[:at] + word + encoded[at + 32 :], encoded[: at + 31], encoded + word):
            try:
                expected = decode(layout.types, damaged)
            except (DecodingError, OverflowError):
                expected = None
            assert plain(layout.decode(damaged)) == plain(expected)


@pytest.mark.parametrize("kind", [*LEAVES, "uint8[]", "uint8[2]", "bytes[]"])
def test_unusual_values_are_encoded_or_refused_as_by_eth_abi(kind: str) -> None:
    layout = Layout([{"name": "", "type": kind}], {})
    numbers = (-129, -128, -1, 0, 127, 128, 255, 256, 2**255, 2**256, -(2**255) - 1, True, 1.0, None)
    texts = (b"", b"ab", bytes(17), bytes(20), bytearray(20), bytes(33), "", "ab", "0x" + "ab" * 20)
    for value in (*numbers, *texts, [], [1], (1, 2), [1, 256], [b"a"], {1, 2}, range(2)):
        try:
            expected = encode([kind], [value])
        except EncodingError as error:
            with pytest.raises(type(error)):
                layout.encoder([value])
        else:
            assert layout.encoder([value]) == expected
