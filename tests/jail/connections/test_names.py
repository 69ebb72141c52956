"""A jail's name server, without sockets."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.jail.connections.destinations import parse_destinations
from noria.jail.connections.names import NAMES_MAX, StandInNames
from noria.jail.connections.traffic import LISTED_MAX, TrafficMeter
from tests.jail.connections.outlet import address_in, query

SUFFIX = (b"files", b"noria", b"test")
GOOD = query(b"a", *SUFFIX)
FORMAT_ERROR = 1
NO_SUCH_NAME = 3


def name_server():
    meter = TrafficMeter()
    return StandInNames(parse_destinations("*.files.noria.test"), meter), meter


def code(answer):
    return answer[3] & 15


def test_a_listed_name_keeps_its_address_in_any_case():
    names, meter = name_server()
    asked = query(b"A", b"Files", b"noria", b"TEST")
    record = bytes.fromhex("c00c 0001 0001 00000e10 0004 7f4d0001")
    assert (
        names.answer(asked + b"more") == bytes.fromhex("0007 8580 0001 0001 0000 0000") + asked[12:] + record
    )
    assert address_in(names.answer(query(b"b", *SUFFIX))) == "127.77.0.2"
    assert address_in(names.answer(GOOD)) == "127.77.0.1"
    assert names.name_at("127.77.0.1") == "a.files.noria.test"
    assert names.name_at("127.77.0.3") is None
    assert not meter.take()


@pytest.mark.parametrize("record_type", [28, 33, 16, 255])
def test_other_record_types_get_empty_answers(record_type):
    answer = name_server()[0].answer(query(b"a", *SUFFIX, record_type=record_type))
    assert (code(answer), answer[6:8]) == (0, b"\0\0")


def test_an_unlisted_name_is_refused_with_the_remedy_but_a_reverse_lookup_silently():
    names, meter = name_server()
    assert code(names.answer(query(*b"1.0.77.127.in-addr.arpa".split(b"."), record_type=12))) == NO_SUCH_NAME
    assert code(names.answer(query(*SUFFIX))) == NO_SUCH_NAME
    sentence = "files.noria.test is not listed: add it to connect=, and ask the miners' owners to allow it"
    assert meter.take().refusals == (("files.noria.test", sentence),)


@pytest.mark.parametrize(
    "labels",
    [
        *(
            (label, *SUFFIX)
            for label in (b"127.0.0.1\0", b"a\0", b"a.b", b"*", b"a\r\nb", b"a b", b"\xc4", b"-")
        ),
        (b"a.files", b"noria", b"test"),
        (b"a", b"files", b"noria", b"test\n"),
        (),
    ],
)
def test_a_malformed_name_matches_no_wildcard(labels):
    names, meter = name_server()
    assert code(names.answer(query(*labels))) == NO_SUCH_NAME
    ((shown, sentence),) = meter.take().refusals
    assert re.fullmatch(r"[a-z0-9.?-]+", shown)
    assert "not a full domain name" in sentence


def test_garbled_queries_get_an_error_or_nothing():
    names, _ = name_server()
    garbled = [GOOD[:size] for size in range(12, len(GOOD))]
    garbled += [GOOD[:12] + b"\xc0\x0c\0\1\0\1", GOOD[:5] + b"\2" + GOOD[6:], GOOD[:-1] + b"\3"]
    garbled += [query(*[b"a" * 63] * 4, *SUFFIX), query(b"a" * 64, *SUFFIX), GOOD[:2] + b"\x28" + GOOD[3:]]
    assert {code(names.answer(datagram)) for datagram in garbled} == {FORMAT_ERROR}
    assert names.answer(GOOD[:11]) is None
    assert names.answer(names.answer(GOOD)) is None


@st.composite
def mutated(draw):
    datagram = bytearray(
        query(*draw(st.lists(st.binary(min_size=1, max_size=70), max_size=3)), b"a", *SUFFIX)
    )
    for _ in range(draw(st.integers(0, 3))):
        at = draw(st.integers(0, len(datagram)))
        datagram[at : at + draw(st.integers(0, 2))] = draw(st.binary(max_size=2))
    return bytes(datagram)


@given(st.binary(max_size=512) | mutated())
def test_no_datagram_raises_or_gives_an_address_to_an_unlisted_name(datagram):
    names, meter = name_server()
    answer = names.answer(datagram)
    if answer is not None:
        assert answer[:2] == datagram[:2]
        assert len(answer) <= len(datagram) + 16
    if name := names.name_at("127.77.0.1"):
        assert re.fullmatch(r"([a-z0-9_-]+\.)+files\.noria\.test", name)
        assert datagram[12:].lower().startswith(query(*name.encode().split(b"."))[12:-4])
    else:
        assert answer is None or address_in(answer) is None
    assert all(sentence.isascii() and sentence.isprintable() for _, sentence in meter.take().refusals)


@pytest.mark.long
def test_addresses_run_out_and_are_never_reused():
    names, meter = name_server()
    found = [address_in(names.answer(query(b"n%d" % index, *SUFFIX))) for index in range(NAMES_MAX + 99)]
    assert len(set(found[:NAMES_MAX])) == NAMES_MAX
    assert all(address.startswith("127.77.") for address in found[:NAMES_MAX])
    assert set(found[NAMES_MAX:]) == {None}
    assert address_in(names.answer(query(b"n0", *SUFFIX))) == found[0]
    refusals = meter.take().refusals
    assert len(refusals) == LISTED_MAX
    assert "at most 16,384" in refusals[0][1]
