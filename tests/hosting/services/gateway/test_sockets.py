"""WebSockets through a gateway and a pipe behave as those of the server itself."""

import asyncio
import random

import pytest
from starlette.responses import PlainTextResponse
from starlette.websockets import WebSocket
from websockets.asyncio.client import connect
from websockets.exceptions import ConnectionClosed, InvalidStatus

from noria.hosting.gateway import front
from noria.hosting.services.gateway import services, sockets
from noria.primitives.concurrency.room import FREE_BYTES, BufferBudget
from noria.rpc.http import server
from tests.hosting.services.gateway.scene import running_script, running_uvicorn, until

pytestmark = pytest.mark.slow


class Echo:
    """Repeats messages. The path can make it refuse, close, fail or flood."""

    def __init__(self):
        self.closes = []
        self.flooded = 0

    async def __call__(self, scope, receive, send):
        socket = WebSocket(scope, receive, send)
        _, verb, *words = scope["path"].split("/")
        if verb == "refuse":
            await socket.send_denial_response(PlainTextResponse("not you", 418, {"x-why": "tea"}))
            return
        cookie = (b"set-cookie", b"seen=" + socket.cookies.get("session", "").encode())
        await socket.accept(scope["subprotocols"][-1] if scope["subprotocols"] else None, [cookie])
        if verb == "close":
            await socket.send_text("last")
            await socket.close(int(words[0]), "adieu é")
        while verb == "flood":
            await socket.send_bytes(bytes(int(words[0])))
            self.flooded += int(words[0])
            await asyncio.sleep(0)
        if not verb:
            while (message := await receive())["type"] == "websocket.receive":
                await send(message | {"type": "websocket.send"})
            self.closes.append((message["code"], message.get("reason")))


def dial(port, path="/", name="dash", **options):
    options |= {"host": "127.0.0.1", "port": port, "proxy": None, "max_size": None, "open_timeout": 60}
    return connect(f"ws://{name}.localhost:{port}{path}", compression=None, close_timeout=1, **options)


async def observe(port, echo):
    seen = []
    async with dial(port, subprotocols=["a", "b"], additional_headers={"cookie": "session=7"}) as socket:
        seen += socket.subprotocol, socket.response.headers["set-cookie"]
        for message in ("", b"", "é€😀", b"\xff\x00", ["in ", "parts"], random.Random(1).randbytes(200_000)):
            await socket.send(message)
            seen.append(await socket.recv())
        await (await socket.ping())
        await socket.close(4001, "done")
    for count, ending in enumerate(
        (lambda each: each.protocol.send_close(), lambda each: each.transport.abort())
    ):
        await until(lambda count=count: len(echo.closes) == count + 1)
        socket = await dial(port)
        ending(socket)
        socket.send_data()
        await socket.wait_closed()
    await until(lambda: len(echo.closes) == 3)
    seen.append(echo.closes.copy())
    echo.closes.clear()
    for path in ("/close/1000", "/close/4321", "/fail"):
        async with dial(port, path) as socket:
            with pytest.raises(ConnectionClosed):
                await collect(socket, seen)
            seen.append((socket.close_code, socket.close_reason))
    with pytest.raises(InvalidStatus) as refused:
        await dial(port, "/refuse")
    response = refused.value.response
    return [*seen, response.status_code, response.body, response.headers["x-why"]]


async def collect(socket, seen):
    while True:
        seen.append(await socket.recv())


async def test_a_websocket_is_the_same_as_with_the_server_itself(start):
    echo = Echo()
    scene = await start(running_uvicorn(echo))
    direct = await observe(scene.server_port, echo)
    assert await observe(scene.port, echo) == direct
    assert {"b", "seen=7", 418} <= {each for each in direct if isinstance(each, str | int)}
    assert (4321, "adieu é") in direct


@pytest.mark.long
async def test_two_hundred_websockets_and_a_large_message_pass_a_stalled_one(start):
    echo = Echo()
    scene = await start(running_uvicorn(echo))
    stalled = await dial(scene.port, "/flood/100000", max_queue=1)
    opened = await asyncio.gather(*(dial(scene.port) for _ in range(200)))

    async def talk(number, socket):
        async with socket:
            for size in (10, 30_000_000 if number == 0 else 5_000):
                await socket.send(message := random.Random(number).randbytes(size))
                assert await socket.recv() == message

    await asyncio.gather(*(talk(*each) for each in enumerate(opened)))
    assert 0 < echo.flooded < 64 << 20
    stalled.transport.abort()


@pytest.mark.long
async def test_pings_keep_a_quiet_websocket_and_end_a_dead_one(start, monkeypatch):
    monkeypatch.setattr(server, "PONG_SECONDS", 2)
    schedule = server.RelayedWebSocketProtocol.schedule_ping

    def soon(self):
        self.ping_interval = 0.05
        schedule(self)

    monkeypatch.setattr(server.RelayedWebSocketProtocol, "schedule_ping", soon)
    echo = Echo()
    scene = await start(running_uvicorn(echo, ws_ping_interval=0.05, ws_ping_timeout=30))
    async with dial(scene.port) as quiet:
        dead = await dial(scene.port)
        dead.transport.pause_reading()
        await until(lambda: echo.closes)
        await quiet.send("still here")
        assert await quiet.recv() == "still here"
        dead.transport.abort()


async def test_large_messages_share_a_limit_that_evicts_the_stalled(start, monkeypatch):
    monkeypatch.setattr(sockets, "ROOM_BYTES", 3 << 20)
    monkeypatch.setattr(services, "ROOM_BYTES", 3 << 20)
    echo = Echo()
    scene = await start(running_uvicorn(echo))
    stalled = await dial(scene.port)
    stalled.transport.write(b"\x82\xff" + (9 << 20).to_bytes(8) + bytes(4 + (2 << 20)))
    async with dial(scene.port) as socket:
        while not echo.closes:
            await socket.send(bytes(3 << 19))
            assert len(await socket.recv()) == 3 << 19
    await stalled.wait_closed()
    async with dial(scene.port, f"/flood/{4 << 20}") as socket:
        await socket.wait_closed()
        assert socket.close_code == 1013


def test_a_room_evicts_the_oldest_large_holders():
    evicted = []
    small, old, new = (lambda name=name: evicted.append(name) for name in ("small", "old", "new"))
    room = BufferBudget(10 * FREE_BYTES)
    for holder, size in ((small, 1), (old, 4), (new, 4), (old, 6), (new, 0), (new, 4)):
        room.hold(holder, size * FREE_BYTES)
    assert not evicted
    room.hold(new, 5 * FREE_BYTES)
    assert evicted == ["old"]


@pytest.mark.parametrize(
    ("frames", "code"), [(b"\x81\x01\xff", 1007), (b"\x8f\x00", 1002), (b"\x82\x7f\x01" + bytes(7), 1009)]
)
async def test_a_servers_invalid_frame_closes_the_websocket(start, monkeypatch, frames, code):
    monkeypatch.setattr(sockets, "accept_key", lambda _: "right")

    async def handle(reader, writer):
        head = b"HTTP/1.1 101 Go\r\nUpgrade: websocket\r\nConnection: upgrade\r\nSec-WebSocket-Accept: right"
        writer.write(head + b"\r\n\r\n\x01\x01\xc3\x80\x01\xa9" + frames)
        await reader.read()

    async with dial((await start(running_script(handle))).port) as socket:
        assert await socket.recv() == "é"
        await socket.wait_closed()
        assert socket.close_code == code


async def test_refused_handshakes_have_their_status(start, monkeypatch):
    async def handle(_reader, writer):
        writer.write(b"HTTP/1.1 101 Go\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\r\n")

    monkeypatch.setattr(front, "STREAMS_MAX", 1)
    wrong = await start(running_script(handle))
    private = await start(running_uvicorn(Echo()), is_public=False)
    full = await start(running_uvicorn(Echo()), rate=10)
    async with dial(full.port):
        for scene, name, status in (
            (wrong, "dash", 502),
            (private, "dash", 401),
            (wrong, "notes", 403),
            (full, "dash", 429),
        ):
            with pytest.raises(InvalidStatus) as refused:
                await dial(scene.port, name=name)
            assert refused.value.response.status_code == status
