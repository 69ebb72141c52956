"""Fuzzes the response parser. A panic would end an enclave."""

import random

import h11
import pytest

from noria._core import HttpError, HttpSession
from tests.cases import CASES
from tests.oracle.fetching.offline import OK

WORDS = [
    b"",
    b"\r",
    b"\n",
    b"\r\n",
    b"0",
    b" ",
    b":",
    b";",
    b"-",
    b"f" * 16,
    b"9" * 20,
    b"content-length: 1\r\n",
]


def response(source):
    """Return a valid response with a length or chunks, and its content."""
    parts = [source.randbytes(source.randint(1, 20)) for _ in range(source.randrange(4))]
    content = b"".join(parts)
    head = (
        b"HTTP/1.1 103 Hints\r\n\r\n" * source.randrange(2) + OK + b"Date: Tue, 14 Nov 2023 22:13:20 GMT\r\n"
    )
    if source.randrange(2):
        return head + b"Content-Length: %d\r\n\r\n" % len(content) + content, content
    chunks = b"".join(b"%x%b\r\n%b\r\n" % (len(part), b";a=b" * source.randrange(2), part) for part in parts)
    end = b"0\r\n" + b"a: b\r\n" * source.randrange(2) + b"\r\n"
    return head + b"Transfer-Encoding: chunked\r\n\r\n" + chunks + end, content


def parse(data, step):
    """Return the content, or the name of the broken rule."""
    session = HttpSession("", None)
    session.request(b"")
    try:
        for at in range(0, len(data), step):
            if fields := session.receive(data[at : at + step]):
                return fields[5]
        return session.receive(b"")[5]
    except HttpError as error:
        return error.args[0]


def reference(data):
    client, content = h11.Connection(h11.CLIENT), b""
    client.send(h11.Request(method="GET", target="/", headers=[("host", "api.test")]))
    client.receive_data(data)
    client.receive_data(b"")
    try:
        while not isinstance(event := client.next_event(), h11.EndOfMessage):
            content += getattr(event, "data", b"")
    except h11.RemoteProtocolError:
        return None
    return content


def test_a_response_gives_its_content_and_no_prefix_of_it_does():
    source = random.Random(1)
    for _ in range(100 * CASES):
        data, content = response(source)
        assert parse(data, source.randint(1, 50)) == content
        assert {parse(data[:length], 999) for length in range(len(data))} == {"truncated"}


@pytest.mark.long
def test_a_damaged_response_has_one_meaning_however_it_is_split_and_h11_agrees():
    source, rules, compared = random.Random(2), set(), 0
    for _ in range(5000 * CASES):
        data, _ = response(source)
        for _ in range(source.randint(1, 3)):
            at = source.randrange(len(data))
            word = source.choice([source.choice(WORDS), source.randbytes(1)])
            data = data[:at] + word + data[at + source.randrange(3) :]
        result = parse(data, len(data))
        assert parse(data, source.randint(1, 9)) == result, data
        if isinstance(result, str):
            rules.add(result)
        elif (expected := reference(data)) is not None:
            assert result == expected, data
            compared += 1
    assert rules >= {"malformed", "truncated", "size", "compression"}
    assert compared > 500
