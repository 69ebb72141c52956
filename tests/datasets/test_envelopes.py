"""An envelope opens only for its own request, its length shows nothing, and its parser trusts no byte."""

import json
from contextlib import suppress
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria._core import hpke_open, hpke_seal
from noria.datasets.envelopes import (
    Question,
    Reply,
    new_key,
    open_question,
    open_reply,
    public_key,
    seal_question,
    seal_reply,
)
from noria.datasets.errors import BadEnvelope

SECRET, CHAIN, SET, ASKER, REQUEST, OTHER = (bytes([n]) * (20 if n == 4 else 32) for n in range(1, 7))
KEY = public_key(SECRET)
QUESTION = Question(b"s" * 32, {"min_age": 40}, public_key(OTHER))
QUESTION_INFO = b"noria data question 1" + CHAIN + SET + ASKER
REPLY_INFO = b"noria data reply 1" + CHAIN + REQUEST
JSON = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=4), inner, max_size=3),
    max_leaves=6,
)


def sealed_question(**changes) -> bytes:
    return seal_question(replace(QUESTION, **changes), KEY, CHAIN, SET, ASKER)


def sealed_reply(outcome, text=b"", size=64) -> bytes:
    return seal_reply(Reply(outcome, text), KEY, CHAIN, REQUEST, size)


def plain_question(text: bytes, key=QUESTION.reply_key) -> bytes:
    return QUESTION.script_hash + key + len(text).to_bytes(4) + text.ljust(4096, b"\0")


def parse_question(plain: bytes) -> Question:
    return open_question(hpke_seal(KEY, QUESTION_INFO, plain), SECRET, CHAIN, SET, ASKER)


def parse_reply(plain: bytes) -> Reply:
    return open_reply(hpke_seal(KEY, REPLY_INFO, plain), SECRET, CHAIN, REQUEST)


def test_the_formats_are_those_of_the_protocol():
    assert hpke_open(SECRET, QUESTION_INFO, sealed_question()) == plain_question(b'{"min_age":40}')
    plains = [
        hpke_open(SECRET, REPLY_INFO, sealed_reply(each, b"7", 2)) for each in ("answer", "failed", "refused")
    ]
    assert plains == [b"\0\0\0\0\x017\0", b"\1" + bytes(6), b"\2\0\0\0\x017" + bytes(255)]
    assert new_key() != new_key()


def test_only_an_answer_carries_the_flag():
    answer, failure = (
        seal_reply(Reply(each, b"7", True), KEY, CHAIN, REQUEST, 2) for each in ("answer", "failed")
    )
    assert hpke_open(SECRET, REPLY_INFO, answer) == b"\3\0\0\0\x017\0"
    assert open_reply(answer, SECRET, CHAIN, REQUEST) == Reply("answer", b"7", True)
    assert open_reply(failure, SECRET, CHAIN, REQUEST) == Reply("failed")


@pytest.mark.long
@given(st.dictionaries(st.text(max_size=8), JSON, max_size=3))
def test_all_questions_have_one_length_and_keep_their_values(arguments):
    sealed = sealed_question(arguments=arguments)
    opened = open_question(sealed, SECRET, CHAIN, SET, ASKER)
    assert (len(sealed), opened) == (4212, replace(QUESTION, arguments=arguments))
    assert json.dumps(opened.arguments, sort_keys=True) == json.dumps(arguments, sort_keys=True)


def test_the_length_of_a_reply_shows_neither_the_result_nor_a_failure():
    """Attack: the length of an envelope shows an argument, a result or a failure.

    All questions have one length, and so do a data set's answers and failures.
    """
    texts = [b"", b"\0", b"1", b"9" * 64]
    answers = [sealed_reply("answer", text) for text in texts]
    failure = sealed_reply("failed", b"KeyError: a record")
    assert {len(each) for each in [*answers, failure]} == {64 + 53}
    assert [open_reply(each, SECRET, CHAIN, REQUEST).text for each in answers] == texts
    assert open_reply(failure, SECRET, CHAIN, REQUEST) == Reply("failed", b"")
    short, long = sealed_reply("refused", b"no"), sealed_reply("refused", "€".encode() * 100)
    assert len(short) == len(long) == 309
    assert open_reply(long, SECRET, CHAIN, REQUEST) == Reply("refused", "€".encode() * 85)


def test_an_envelope_does_not_open_for_another_key_chain_set_account_or_request():
    for opener, sealed, fields in (
        (open_question, sealed_question(), [SECRET, CHAIN, SET, ASKER]),
        (open_reply, sealed_reply("answer", b"1"), [SECRET, CHAIN, REQUEST]),
    ):
        assert opener(sealed, *fields)
        for n, field in enumerate(fields):
            with pytest.raises(BadEnvelope, match="another key or request"):
                opener(sealed, *fields[:n], OTHER[: len(field)], *fields[n + 1 :])
        for damaged in (
            b"",
            sealed[:-1],
            sealed + b"\0",
            sealed[:40] + bytes([sealed[40] ^ 1]) + sealed[41:],
        ):
            with pytest.raises(BadEnvelope, match="damaged"):
                opener(damaged, *fields)


def nested(depth: int) -> bytes:
    return b'{"a":' + b"[" * depth + b"]" * depth + b"}"


def test_what_does_not_fit_is_never_cut():
    assert sealed_question(arguments={"a": "x" * 4088})
    assert parse_question(plain_question(nested(32)))
    for arguments in (
        {"a": "x" * 4089},
        {"a": float("nan")},
        {"a": b""},
        {"a": "\ud800"},
        json.loads(nested(33)),
    ):
        with pytest.raises(BadEnvelope, match="argument"):
            sealed_question(arguments=arguments)
    with pytest.raises(BadEnvelope, match="32 bytes"):
        sealed_question(script_hash=b"s")
    with pytest.raises(BadEnvelope, match="must fit into 64 bytes"):
        sealed_reply("answer", b"9" * 65)
    for size in (0, 65537):
        with pytest.raises(BadEnvelope, match="use 1 to 65536"):
            sealed_reply("answer", size=size)


TEXTS = [b"", b"[]", b"\xff", b'{"a":1,"a":2}', b'{"b":1,"a":2}', b'{"a": 1}', b'{"a":NaN}', b'{"a":1e999}']
TEXTS += [b'{"a":"\\ud800"}', "{}".encode("utf-16"), nested(33), nested(2000), b"[" * 4096]
PLAINS = [
    b"",
    plain_question(b"{}")[:-1],
    plain_question(b"{}")[:-1] + b"x",
    plain_question(b"{}", bytes(32)),
]


@pytest.mark.parametrize("plain", [*map(plain_question, TEXTS), *PLAINS], ids=lambda plain: "")
def test_a_malformed_question_is_refused(plain):
    with pytest.raises(BadEnvelope):
        parse_question(plain)


@pytest.mark.parametrize(
    "plain", [b"", bytes(4), b"\4" + bytes(4), b"\0\0\0\0\2x", bytes(5) + b"x", b"\1\0\0\0\1x"]
)
def test_a_malformed_reply_is_refused(plain):
    with pytest.raises(BadEnvelope, match="malformed"):
        parse_reply(plain)


@pytest.mark.long
@given(st.lists(st.tuples(st.integers(0, 99), st.sampled_from(b'\0\1\2\xff{}[]":,.-e09a\\')), max_size=3))
def test_a_changed_envelope_is_refused_or_has_no_second_encoding(changes):
    question = bytearray(plain_question(b'{"a":[10,2.5],"b":{"c":"d"}}'))
    reply = bytearray(b"\0\0\0\0\3[1]".ljust(69, b"\0"))
    for at, byte in changes:
        question[at] = reply[at % 12] = byte
    with suppress(BadEnvelope):
        opened = parse_question(bytes(question))
        assert hpke_open(SECRET, QUESTION_INFO, seal_question(opened, KEY, CHAIN, SET, ASKER)) == question
    with suppress(BadEnvelope):
        text = parse_reply(bytes(reply)).text
        assert len(text).to_bytes(4) + text.ljust(64, b"\0") == reply[1:]
