"""Hostile bytes in the oracle protocol, the collector's inbox, and its choice."""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.oracle.hub.state import Panel
from noria.oracle.observation import (
    InvalidReport,
    Observation,
    SignedObservation,
    build_report,
    error_value,
    text_value,
    within_spread,
)
from noria.oracle.panel.inbox import STATEMENTS_MAX, Inbox
from noria.oracle.panel.messages import (
    TIME_MAX,
    GetRecord,
    GetStatement,
    MalformedOracleMessage,
    Statement,
    Submit,
    decode_request,
    encode_request,
)
from noria.oracle.panel.protocol import RESPONSE_BYTES_MAX
from noria.oracle.panel.rounds import collectors, fair_report
from noria.oracle.record import RECORD_BYTES_MAX
from noria.primitives.keys import PrivateKey
from tests.cases import CASES

KEY, ZERO = PrivateKey(b"k" * 32), bytes(32)
SIGNERS = tuple(bytes([number]) * 20 for number in range(7))


def statement(value, text=b""):
    return Statement(Observation(ZERO, TIME_MAX, value).sign(ZERO, KEY), text)


STATEMENTS = [
    statement(-5),
    statement(text_value(b"x" * 1_024), b"x" * 1_024),
    statement(error_value(b"e"), b"e"),
]
REQUESTS = [GetRecord(ZERO), GetStatement(ZERO, 0), *(Submit(ZERO, TIME_MAX, s.encode()) for s in STATEMENTS)]


def test_the_largest_messages_fit():
    assert [decode_request(encode_request(request)) for request in REQUESTS] == REQUESTS
    assert [Statement.decode(each.encode()) for each in STATEMENTS] == STATEMENTS
    assert RECORD_BYTES_MAX <= RESPONSE_BYTES_MAX


def test_a_mutated_request_is_refused_or_no_longer_from_the_signer():
    dice, refused = random.Random(1), 0
    for _ in range(5_000 * CASES):
        data = bytearray(encode_request(dice.choice(REQUESTS)))
        at, size = dice.randrange(min(len(data), 240)), dice.choice((1, 1, 4, 40))
        data[at : at + dice.choice((0, size, size))] = dice.randbytes(size)
        try:
            request = decode_request(bytes(data))
            if isinstance(request, Submit) and request not in REQUESTS:
                signed = Statement.decode(request.statement).signed
                assert signed.signer(ZERO, request.question, request.time) != KEY.address
        except (MalformedOracleMessage, InvalidReport):
            refused += 1
    assert 0 < refused < 5_000 * CASES


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\x81\xa1a" + b"\x91" * 2_000,
        b"\xdf\xff\xff\xff\xff",
        *map(encode_request, (GetRecord(b"x"), GetStatement(ZERO, -1), GetStatement(ZERO, 2**63))),
        encode_request(Submit(ZERO, 1, bytes(2_048))),
    ],
    ids=range(7),
)
def test_requests_are_bounded(data):
    with pytest.raises(MalformedOracleMessage):
        decode_request(data)


def test_a_text_must_match_its_hash():
    for value, text in ((5, b"5"), (text_value(b"a"), b"b"), (text_value(bytes(1_025)), bytes(1_025))):
        with pytest.raises(MalformedOracleMessage):
            Statement.decode(statement(value, text).encode())


def test_a_flooding_member_displaces_only_its_own_statements():
    inbox, (honest, flooding, *_) = Inbox(), SIGNERS
    inbox.add(honest, (ZERO, 0), STATEMENTS[0])
    for time in range(STATEMENTS_MAX + 1):
        inbox.add(flooding, (ZERO, time), STATEMENTS[0])
    assert list(inbox.of((ZERO, 0), SIGNERS)) == [honest]
    inbox.keep_only([flooding])
    assert not inbox.of((ZERO, 0), SIGNERS)


def test_any_member_can_follow_any_other_as_collector():
    assert len({tuple(collectors(SIGNERS, (ZERO, time))[:2]) for time in range(500)}) == 7 * 6


@settings(max_examples=50 * CASES, deadline=None)
@given(st.lists(st.integers(100, 108), min_size=7, max_size=7), st.permutations(range(7)))
def test_fairness_never_costs_a_report(values, counts):
    observed = {
        s: SignedObservation(value, ZERO, bytes(64)) for s, value in zip(SIGNERS, values, strict=True)
    }
    report = fair_report(0, Panel(1, 1, 0, 9, False, 0, SIGNERS, tuple(counts)), observed, 500)
    assert (report is None) == (build_report(0, 1, SIGNERS, observed, 500) is None)
    if within_spread(sorted(values), 500):
        assert sorted(counts[position] for position in report.positions) == [0, 1, 2, 3, 4]
