"""What a miner reads from its agents is bounded and consistent."""

import random

import pytest

from noria.cluster import messages as m
from noria.cluster.miner.sandbox import CheckedStream
from noria.work.units.receipts import Status
from noria.work.workers import MachineFailure, Outcome

ID = bytes(32)
FILE = m.File(ID, 9)


@pytest.mark.parametrize(
    ("decoder", "message"),
    [
        (m.REQUESTS, m.Join(ID, "1", b"offer", 5.0)),
        (m.REQUESTS, m.Take(ID, 1, frozenset({1, 2}), frozenset({2}))),
        (m.REQUESTS, m.Report(ID, 1, [m.Wrote(1, 0, b"x", 3), m.Noted(1, "é"), m.Ended(1, b"y")])),
        (m.OFFERS, m.Offer("a", 2, 3, gpus=(4,), features=frozenset("xy"))),
        (m.ANSWERS, m.Orders([m.Order(1, "k", (0,), b"b")], [2])),
        (m.UNIT_ORDERS, m.UnitOrder(FILE, (FILE,), b"", 2**64 - 1, FILE, None, True, False)),
        (m.UNIT_RESULTS, m.UnitResult(Status.OK, FILE, b"log", 1, 0.5)),
    ],
)
def test_damaged_bytes_are_a_valid_message_or_a_named_error(decoder, message):
    assert m.decode(decoder, m.encode(message)) == message
    dice = random.Random(0)
    for _ in range(2000):
        data = bytearray(m.encode(message))
        at = dice.randrange(len(data))
        data[at : at + dice.randrange(3)] = dice.choice([dice.randbytes(1), b"", b"\xdd\xff\xff\xff\xff"])
        try:
            found = m.decode(decoder, bytes(data))
        except m.BadReport:
            continue
        assert m.decode(decoder, m.encode(found)) == found


@pytest.mark.parametrize(
    ("decoder", "message"),
    [
        (m.UNIT_RESULTS, m.UnitResult(6, b"", b"", 1, 0.0)),
        (m.UNIT_RESULTS, m.UnitResult(0, b"", b"", -1, 0.0)),
        (m.UNIT_RESULTS, m.UnitResult(0, b"", b"", 1, -1.0)),
        (m.UNIT_RESULTS, m.UnitResult(0, b"", bytes(65_537), 1, 0.0)),
        (m.REQUESTS, m.Report(ID, 1, [m.Wrote(1, 0, b"", 1)])),
        (m.REQUESTS, m.Get(ID, 1, b"", -1)),
        (m.OFFERS, m.Offer("a", 0, 1)),
    ],
)
def test_values_out_of_range_are_refused(decoder, message):
    with pytest.raises(m.BadReport):
        m.decode(decoder, m.encode(message))


@pytest.mark.parametrize("second", [(1, b"c", 6), (3, b"c", 6), (2, b"c", 4), (2, b"c", 101)])
def test_a_write_continues_the_output_and_the_fuel(second):
    parts = []
    write = CheckedStream(lambda *part: parts.append(part), 100).restart()
    write(0, b"ab", 5)
    with pytest.raises(m.BadReport):
        write(*second)
    assert parts == [(0, b"ab", 5)]


@pytest.mark.parametrize(("output", "fuel"), [(b"a", 9), (b"xbc", 9), (b"abc", 4)])
def test_a_result_continues_what_any_attempt_has_streamed(output, fuel):
    stream = CheckedStream(lambda *part: None, 100)
    stream.restart()(0, b"ab", 5)
    outcome = Outcome(Status.OK, output, b"", fuel, 0.0)
    with pytest.raises(m.BadReport):
        stream.check(outcome)
    stream.restart()
    with pytest.raises(MachineFailure):
        stream.check(outcome)
