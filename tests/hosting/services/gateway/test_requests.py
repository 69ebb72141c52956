"""HTTP through a gateway and a pipe is what the server itself gives, and never seems whole when it is not."""

import asyncio
import hashlib
import json
import random
import tracemalloc

import httpx
import pytest

from noria.hosting.services.gateway import requests, services
from noria.hosting.services.host.decisions import SPENT
from noria.hosting.services.pipe.channel import ChannelRefused
from tests.hosting.gateway import serving
from tests.hosting.services.gateway.scene import FIRST, SECOND, running_script, running_uvicorn, until

pytestmark = pytest.mark.slow
OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
UNSEEN = (b"host", b"connection", b"x-forwarded-for", b"x-forwarded-proto")


async def mirror(scope, receive, send):
    """Describe the request in a header, and answer as its header `x-plan` says."""
    digest = hashlib.sha256()
    while True:
        message = await receive()
        if message["type"] != "http.request":
            return
        digest.update(message["body"])
        if not message["more_body"]:
            break
    status, sizes, has_length = json.loads(dict(scope["headers"]).get(b"x-plan", b"[200, [], true]"))
    given = sorted(pair for pair in scope["headers"] if pair[0] not in UNSEEN)
    seen = repr((scope["method"], scope["raw_path"], scope["query_string"], given)).encode()
    headers = [(b"x-seen", seen), (b"x-digest", digest.hexdigest().encode())]
    headers += (b"set-cookie", b"a=1"), (b"set-cookie", b"b=\xe9; Path=/x")
    if status in (204, 304):
        sizes = []
    elif has_length:
        headers.append((b"content-length", b"%d" % sum(sizes)))
    await send({"type": "http.response.start", "status": status, "headers": headers})
    for size in sizes:
        await send(
            {"type": "http.response.body", "body": random.Random(size).randbytes(size), "more_body": True}
        )
    await send({"type": "http.response.body"})


async def pieces(*parts):
    for part in parts:
        yield part


def answering(data):
    async def handle(_reader, writer):
        writer.write(data)
        await writer.drain()

    return running_script(handle)


@pytest.mark.long
async def test_generated_requests_get_the_same_answers_as_from_the_server_itself(start, ask):
    scene = await start(running_uvicorn(mirror))

    async def compare(seed):
        draw = random.Random(seed)
        sizes = [0, 1, 100, 65_536, 300_001]
        method = draw.choice(["GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "PATCH"])
        target = draw.choice(["/", "/a%20b/%2F..%2f", "//x", "/%C3%A9?q=%00&r=+", "/.noria", "/x;y?a?b"])
        plan = [
            draw.choice([200, 201, 204, 302, 304, 404, 421, 500]),
            draw.choices(sizes, k=draw.randrange(4)),
        ]
        headers = {"x-plan": json.dumps([*plan, draw.random() < 0.5])}
        headers |= draw.sample([("cookie", "a=1;b=2"), ("range", "bytes=1-"), ("authorization", "x y")], 2)
        parts = [draw.randbytes(size) for size in draw.choices(sizes, k=draw.randrange(4))]
        is_chunked = draw.random() < 0.4
        found = []
        for port in (scene.server_port, scene.port):
            content = pieces(*parts) if is_chunked else b"".join(parts)
            response = await ask(port, target, method, headers=headers, content=content)
            found.append((response.status_code, response.headers.raw, response.content))
        assert found[0] == found[1], seed

    await asyncio.gather(*map(compare, range(80)))


@pytest.mark.long
async def test_a_hundred_megabytes_pass_both_ways_in_little_memory(start):
    scene = await start(running_uvicorn(mirror))
    piece = bytes(1_000_000)
    reader, writer = await asyncio.open_connection("127.0.0.1", scene.port)
    plan = b"x-plan: " + json.dumps([200, [len(piece)] * 100, True]).encode()
    digest = hashlib.sha256()
    tracemalloc.start()
    try:
        writer.write(
            serving.ask(plan, b"content-length: 100000000", line=b"PUT / HTTP/1.1", host=b"dash.localhost")
        )
        for _ in range(100):
            writer.write(piece)
            digest.update(piece)
            await writer.drain()
        assert digest.hexdigest().encode() in await reader.readuntil(b"\r\n\r\n")
        expected = random.Random(len(piece)).randbytes(len(piece))
        for _ in range(100):
            assert await reader.readexactly(len(piece)) == expected
        assert tracemalloc.get_traced_memory()[1] < 60_000_000
    finally:
        tracemalloc.stop()
        writer.close()


async def test_all_framings_of_a_response_arrive(start, ask):
    answers = {
        b"HTTP/1.0 200 OK\r\n\r\nbody": b"body",
        b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early\r\nLink: x\r\n\r\n" + OK + b"\r\nbody": b"body",
        CHUNKED + b"2;x=y\r\nbo\r\n2\r\ndy\r\n0\r\nSet-Cookie: late=1\r\n\r\n": b"body",
        OK + b"Content-Length: 4\r\n\r\nbody" + OK + b"Content-Length: 4\r\n\r\nmore": b"body",
        OK + b"Content-Length: 300000\r\n\r\n" + bytes(300_000) + b"more": bytes(300_000),
        OK + b"Content-Length: 0\r\n\r\n": b"",
        b"HTTP/1.1 304 Same\r\nContent-Length: 4\r\n\r\n": b"",
        b"HTTP/1.1 204 Nothing\r\nContent-Length: 4\r\n\r\nbody": b"",
    }

    async def check(data):
        response = await ask((await start(answering(data))).port)
        assert response.status_code in (200, 204, 304)
        assert response.content == answers[data]
        assert not {"link", "set-cookie"} & response.headers.keys()

    await asyncio.gather(*map(check, answers))


async def test_a_malformed_or_short_response_never_seems_complete(start, ask):
    heads = [
        b"",
        b"SSH-2.0\r\n\r\n",
        OK + b"Content-Le",
        OK + b"X: " + b"x" * 70_000 + b"\r\n\r\n",
        OK + b"X: a\x00b\r\n\r\n",
        OK + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\nab",
        OK + b"Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        OK + b"Content-Length: -1\r\n\r\nab",
        OK + b"Content-Length:\r\n\r\nab",
        OK + b"Content-Length: 9\r\n\nab\r\n\r\n123456789",
        OK + b"Transfer-Encoding: gzip\r\n\r\n",
        b"HTTP/1.1 999 Odd\r\n\r\n",
        b"HTTP/1.1 101 Go\r\nConnection: upgrade\r\nUpgrade: h2c\r\n\r\n",
        b"HTTP/1.1 100 Continue\r\n\r\n" * 100 + OK + b"\r\n",
    ]
    bodies = [
        OK + b"Content-Length: 5\r\n\r\nbody",
        CHUNKED + b"4\r\nbody\r\n",
        CHUNKED + b"4\r\nbody\r\nzz\r\n0\r\n\r\n",
        CHUNKED + b"0\r\nX: " + b"x" * 400_000 + b"\r\n\r\n",
    ]

    async def check(data):
        scene = await start(answering(data))
        if data in heads:
            assert (await ask(scene.port)).status_code == 502, data[:80]
        else:
            with pytest.raises(httpx.RemoteProtocolError):
                await ask(scene.port)

    await asyncio.gather(*map(check, heads + bodies))


@pytest.mark.parametrize("is_whole", [True, False])
async def test_an_http_1_0_client_gets_no_chunks_and_a_reset_if_the_body_breaks_off(start, is_whole):
    go_on = asyncio.Event()

    async def handle(_reader, writer):
        writer.write(CHUNKED + b"5\r\nfirst\r\n")
        await go_on.wait()
        writer.write(b"4\r\nlast\r\n0\r\n\r\n" if is_whole else b"")

    scene = await start(running_script(handle))
    reader, writer = await asyncio.open_connection("127.0.0.1", scene.port)
    writer.write(b"GET / HTTP/1.0\r\nHost: dash.localhost\r\nConnection: keep-alive\r\n\r\n")
    assert await reader.readuntil(b"first") == OK + b"connection: close\r\n\r\nfirst"
    go_on.set()
    if is_whole:
        assert await reader.read() == b"last"
    else:
        with pytest.raises(ConnectionResetError):
            await reader.read()
    writer.close()


async def test_a_spent_service_names_the_length_of_its_pause(start, ask):
    async def refuse(*_):
        raise ChannelRefused(SPENT.status, SPENT.reason)

    scene = await start(answering(OK))
    scene._serve = refuse
    response = await ask(scene.port)
    assert (response.status_code, response.headers["retry-after"]) == (429, "864")


@pytest.mark.long
@pytest.mark.parametrize("fault", ["the host ends", "another leads", "the host is expelled"])
async def test_events_arrive_at_once_and_a_lost_pipe_breaks_their_stream(start, monkeypatch, fault):
    monkeypatch.setattr(requests, "SERVER_SECONDS", 1.0 if fault == "another leads" else 600)
    go_on = asyncio.Event()

    async def handle(reader, writer):
        writer.write(OK + b"Content-Type: text/event-stream\r\n\r\ndata: 1\n\n")
        await go_on.wait()
        writer.write(b"data: 2\n\n")
        await reader.read()

    scene = await start(running_script(handle))
    reader, writer = await asyncio.open_connection("127.0.0.1", scene.port)
    writer.write(serving.ask(host=b"dash.localhost"))
    await reader.readuntil(b"data: 1\n\n")
    if fault == "another leads":
        await asyncio.sleep(1.1)  # A quiet stream outlasts the limit for a head.
    go_on.set()
    await reader.readuntil(b"data: 2\n\n\r\n")
    if fault == "the host ends":
        await scene.close()
    elif fault == "another leads":
        scene.named_leader = SECOND
    else:
        scene.members.remove(FIRST)
    assert await reader.read() == b""
    writer.close()


@pytest.mark.long
async def test_a_stalled_visitor_blocks_no_other_and_is_dropped(start, ask, monkeypatch):
    monkeypatch.setattr(requests, "DOWNLOAD_SECONDS", 1.0)
    sent = []
    ended = asyncio.Event()

    async def handle(_reader, writer):
        if sent:
            writer.write(OK + b"\r\nquick")
            return
        try:
            writer.write(OK + b"\r\n")
            while True:
                sent.append(writer.write(bytes(1 << 20)))
                await writer.drain()
        finally:
            ended.set()

    scene = await start(running_script(handle))
    _, stalled = await asyncio.open_connection("127.0.0.1", scene.port)
    stalled.write(serving.ask(host=b"dash.localhost"))
    await until(lambda: len(sent) > 3)
    assert (await ask(scene.port)).text == "quick"
    await until(ended.is_set)
    assert len(sent) < 64
    stalled.close()


async def test_a_visitor_who_leaves_or_pauses_ends_the_servers_connection(start, monkeypatch):
    monkeypatch.setattr(requests, "UPLOAD_SECONDS", 0.3)
    begun = []
    ended = []

    async def handle(reader, _writer):
        begun.append(1)
        try:
            await reader.read()
        finally:
            ended.append(1)

    scene = await start(running_script(handle))
    _, writer = await asyncio.open_connection("127.0.0.1", scene.port)
    writer.write(serving.ask(host=b"dash.localhost"))
    await until(lambda: begun)
    writer.close()
    await until(lambda: ended)
    short = serving.ask(b"Content-Length: 9", line=b"PUT / HTTP/1.1", host=b"dash.localhost", body=b"part")
    assert serving.status_of(await serving.exchange(scene.port, short)) == 408
    await until(lambda: len(ended) == len(begun))


async def test_a_silent_server_gives_504(start, ask, monkeypatch):
    monkeypatch.setattr(requests, "SERVER_SECONDS", 0.1)
    scene = await start(running_script(lambda reader, _: reader.read()))
    assert (await ask(scene.port)).status_code == 504


async def test_an_early_answer_reaches_a_visitor_who_sends_all_first(start, ask):
    async def refuse(_scope, _receive, send):
        await send({"type": "http.response.start", "status": 413, "headers": []})
        await send({"type": "http.response.body", "body": b"too much"})

    scene = await start(running_uvicorn(refuse))
    assert (await ask(scene.port, method="POST", content=bytes(12 << 20))).text == "too much"


@pytest.mark.parametrize("is_dead", [False, True])
async def test_a_request_waits_for_the_next_leader_and_runs_once(start, ask, is_dead):
    runs = []

    async def counted(scope, receive, send):
        runs.append(1)
        await mirror(scope, receive, send)

    scene = await start(running_uvicorn(counted))
    scene.leader = SECOND
    scene.dead = {FIRST} if is_dead else set()
    parts = [b"one", bytes(500_000), b"three"]
    asking = asyncio.create_task(ask(scene.port, method="POST", content=pieces(*parts)))
    await (asyncio.sleep(0.1) if is_dead else until(lambda: len(scene.openings) > 1))
    scene.named_leader = SECOND
    assert (await asking).headers["x-digest"] == hashlib.sha256(b"".join(parts)).hexdigest()
    assert runs == [1]


async def test_a_request_that_may_have_run_is_not_repeated(start, ask):
    runs = []

    async def handle(reader, _writer):
        runs.append(1)
        scene.leader = scene.named_leader = SECOND
        await reader.read()

    scene = await start(running_script(handle))
    response = await ask(scene.port, method="POST", content=b"pay")
    assert (response.status_code, runs) == (502, [1])
    assert "may have taken effect" in response.text


async def test_an_expelled_host_gets_no_channel(start, ask, monkeypatch):
    monkeypatch.setattr(services, "LEADER_SECONDS", 0.05)
    scene = await start(running_uvicorn(mirror))
    scene.members.remove(FIRST)
    response = await ask(scene.port)
    assert (response.status_code, scene.servers) == (503, {})
    assert "expelled its host" in response.text


async def test_other_applications_keep_their_limits_beside_services(start, ask):
    scene = await start(running_uvicorn(mirror))
    large = {"method": "POST", "content": bytes(3 << 20)}
    assert (await ask(scene.port, host="notes.localhost")).text == "<h1>sibling</h1>"
    assert (await ask(scene.port, host="notes.localhost", **large)).status_code == 413
    assert (await ask(scene.port, host="frozen.localhost", **large)).status_code == 402
    assert (await ask(scene.port, **large)).status_code == 200
