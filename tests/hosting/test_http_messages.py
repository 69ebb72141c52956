"""An application's output is hostile bytes."""

import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.hosting.http_messages import HttpError, HttpRequest, HttpResponse, parse_response
from noria.hosting.messages import RESPONSE_BYTES_MAX
from tests.cases import CASES

OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"


@pytest.mark.parametrize(
    "data",
    [
        OK + b"Content-Length: 5\r\n\r\nhello",
        OK + b"Connection: close\r\n\r\nhello",
        b"HTTP/1.0 200 OK\r\n\r\nhello",
        CHUNKED + b"2\r\nhe\r\n3\r\nllo\r\n0\r\nSet-Cookie: late=1\r\n\r\n",
    ],
)
def test_every_framing_gives_the_same_response(data):
    assert parse_response(data) == HttpResponse(200, [], b"hello")


MALFORMED = {
    "empty": b"",
    "text": b"hello\r\n\r\n",
    "unfinished head": OK + b"A: b\r\n",
    "bare line feeds": b"HTTP/1.1 200 OK\nA: b\n\nbody\r\n\r\n",
    "line feed in a value": OK + b"A: b\nSet-Cookie: c\r\n\r\n",
    "return in a value": OK + b"A: b\rSet-Cookie: c\r\n\r\n",
    "zero in a value": OK + b"A: b\0\r\n\r\n",
    "folded": OK + b"A: b\r\n c\r\n\r\n",
    "space in a name": OK + b"Noria-Proof : b\r\n\r\n",
    "short body": OK + b"Content-Length: 9\r\n\r\nhello",
    "second response": OK + b"Content-Length: 0\r\n\r\n" + OK + b"Content-Length: 0\r\n\r\n",
    "two lengths": OK + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\nab",
    "length and chunks": OK + b"Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    "other coding": OK + b"Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n",
    "unfinished chunks": CHUNKED + b"2\r\nhe\r\n",
    "tiny chunks": CHUNKED + b"1\r\na\r\n" * 70_000 + b"0\r\n\r\n",
    "interim": b"HTTP/1.1 100 Continue\r\n\r\n" + OK + b"\r\n",
    "upgrade": b"HTTP/1.1 101 Switching\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
    "status": b"HTTP/1.1 999 What\r\n\r\n",
    "large head": OK + b"A: " + b"b" * 33_000 + b"\r\n\r\n",
}


@pytest.mark.parametrize("case", MALFORMED)
def test_a_malformed_response_is_a_bad_gateway(case):
    with pytest.raises(HttpError, match="not one complete") as caught:
        parse_response(MALFORMED[case])
    assert caught.value.status == 502


def test_a_response_has_a_size_limit():
    largest = (OK + b"\r\n").ljust(RESPONSE_BYTES_MAX)
    assert parse_response(largest).status == 200
    with pytest.raises(HttpError, match="16 MiB"):
        parse_response(largest + b" ")


def test_only_an_answer_to_head_keeps_its_length_and_neither_it_nor_304_has_a_body():
    rest = b"Content-Length: 5\r\n\r\nhello"
    assert parse_response(OK + rest, "HEAD") == HttpResponse(200, [(b"content-length", b"5")])
    assert parse_response(b"HTTP/1.1 304 Same\r\n" + rest) == HttpResponse(304, [])


def test_an_application_cannot_speak_for_the_gateway_or_command_its_proxy():
    names = b"NORIA-Proof Noria-Stale X-Accel-Redirect X-Sendfile Alt-Svc Keep-Alive X-Own".split()
    data = OK + b"".join(name + b": 1\r\n" for name in names) + b"\r\n"
    assert parse_response(data).headers == [(b"x-own", b"1")]


@pytest.mark.parametrize(
    ("cookie", "kept"),
    [
        (b"a=1; Domain=localhost; Path=/", b"a=1; Path=/"),
        (b"a=1;dOmAiN\t = .localhost;domain=x;domain", b"a=1"),
        (b"domain=domain=1; Domains=2", b"domain=domain=1; Domains=2"),
    ],
)
def test_a_cookie_loses_its_domain(cookie, kept):
    assert parse_response(OK + b"Set-Cookie: " + cookie + b"\r\n\r\n").headers == [(b"set-cookie", kept)]


FRAGMENTS = st.sampled_from(
    [
        *(
            b"\r\n",
            b"\r\n",
            b"\r\n\r\n",
            b"\r",
            b"\n",
            b" ",
            b"\t",
            b":",
            b"\0",
            b"\x7f",
            b"\xff",
            b";",
            b"0",
            b"5",
        ),
        *(b"Content-Length: ", b"Transfer-Encoding: chunked", b"Set-Cookie: a=1", b"; Domain=x", b"A: ", OK),
        *(b"Noria-Proof: x", b"Connection: upgrade\r\nUpgrade: x\r\n", b"B: c\r\n", b"Empty:\r\n", b"hello"),
    ]
)


@pytest.mark.long
@settings(max_examples=300 * CASES)
@given(st.lists(FRAGMENTS | st.binary(max_size=3), max_size=12), st.sampled_from(["GET", "HEAD"]))
def test_any_output_is_refused_or_safe_to_send(fragments, method):
    try:
        response = parse_response(OK + b"".join(fragments) + b"\r\n\r\n", method)
    except HttpError as error:
        response = HttpResponse(error.status, [])
    assert response.status in (200, 502)
    for name, value in response.headers:
        assert re.fullmatch(rb"[a-z0-9!#$%&'*+.^_`|~-]+", name)
        assert not re.search(rb"[\x00-\x08\x0a-\x1f\x7f]", value)
        assert name not in (b"noria-proof", b"transfer-encoding", b"connection", b"upgrade")
        assert name != b"content-length" or (method == "HEAD" and value.isdigit())
        assert name != b"set-cookie" or not re.search(rb"(?i);\s*domain\s*=", value)


def test_a_request_frames_its_body_by_length():
    request = HttpRequest("notes", "POST", b"/add?a=1", [(b"host", b"notes.localhost")], b"hi")
    assert (
        request.encode() == b"POST /add?a=1 HTTP/1.1\r\nhost: notes.localhost\r\ncontent-length: 2\r\n\r\nhi"
    )
