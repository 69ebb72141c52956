"""Signed observations, and the choice of a report's quorum."""

from collections import Counter
from dataclasses import astuple
from itertools import combinations

import pytest
from eth_account import Account
from eth_account.messages import encode_typed_data
from hypothesis import given
from hypothesis import strategies as st

from noria.oracle.hub import calls
from noria.oracle.observation import (
    InvalidReport,
    Observation,
    Report,
    SignedObservation,
    build_report,
    error_value,
    text_value,
)
from noria.primitives.types import ZERO_HASH
from tests.oracle.chain import SIGNERS

ROOT, QUESTION = b"\1" * 32, b"\2" * 32
MEMBERS = [key.address for key in SIGNERS[:7]]


def built(values, time=1):
    observed = {
        who: SignedObservation(value, ZERO_HASH, bytes(64))
        for who, value in zip(MEMBERS, values, strict=False)
    }
    return build_report(time, 1, MEMBERS, observed)


def test_a_wallet_makes_the_same_signature():
    types = {"question": "bytes32", "time": "uint64", "value": "int256", "record": "bytes32"}
    observation = Observation(QUESTION, 7, -5, b"\3" * 32)
    message = encode_typed_data(
        {"name": "Noria Oracle", "version": "1", "salt": ROOT},
        {"Observation": [{"name": name, "type": type_} for name, type_ in types.items()]},
        dict(zip(types, astuple(observation), strict=True)),
    )
    wallet = Account.sign_message(message, SIGNERS[0].secret)
    compact = wallet.r.to_bytes(32) + ((wallet.v - 27) << 255 | wallet.s).to_bytes(32)
    assert observation.sign(ROOT, SIGNERS[0]).signature == compact


@given(st.lists(st.integers(95, 108), max_size=7))
def test_the_closest_quorum_is_found_whenever_one_agrees(values):
    ranges = [max(each) - min(each) for each in combinations(values, 5) if 100 * max(each) <= 105 * min(each)]
    report = built(values)
    assert (report is None) == (not ranges)
    if report:
        chosen = [values[position] for position in report.positions]
        assert chosen == sorted(chosen) == [each.value for each in report.observations]
        assert (chosen[-1] - chosen[0], report.value) == (min(ranges), chosen[2])
        assert calls.report_in_call("answer", calls.answer_call(3, report, b"x")) == report


def test_hashes_must_be_equal():
    value = text_value(b"a")
    assert built([value] * 4 + [value + 1, error_value(b"a")]) is None
    assert built([1] + [value] * 5).value == value


def test_members_with_equal_values_take_turns():
    turns = Counter(position for time in range(140) for position in built([5] * 7, time).positions)
    assert all(80 <= turns[position] <= 120 for position in range(7))


@pytest.mark.long
@given(st.binary(max_size=200) | st.binary(min_size=128, max_size=128).map(lambda entry: bytes(44) + entry))
def test_arbitrary_bytes_are_no_valid_report(data):
    with pytest.raises(InvalidReport):
        Report.decode(data).verify(ROOT, QUESTION, MEMBERS[:1])
