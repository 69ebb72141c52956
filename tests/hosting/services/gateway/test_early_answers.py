"""What a server has sent before it fails reaches the visitor, however the events are ordered."""

import asyncio
import socket

import pytest

from noria.hosting.services.host.proxy import pump
from noria.hosting.services.pipe.channel import ChannelBroken
from noria.hosting.services.pipe.client import PipeClient
from noria.hosting.services.pipe.server import PipeServer
from tests.hosting.gateway import serving
from tests.hosting.services.gateway.scene import running_script, until

ANSWER = b"HTTP/1.1 413 Too Large\r\nContent-Length: 8\r\n\r\ntoo much"


@pytest.mark.parametrize("fault", ["it resets", "it dies"])
async def test_an_answer_that_waits_on_the_host_leaves_before_the_abort(fault):
    """The gate holds the answer back until the host has seen the server's end."""
    gate = asyncio.Event()
    has_ended = asyncio.Event()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        near = socket.create_connection(listener.getsockname())
        with listener.accept()[0] as far:
            if fault == "it resets":
                near.sendall(b"an upload that nobody reads")
                far.recv(1, socket.MSG_PEEK)
            far.sendall(ANSWER)
    near.setblocking(False)

    async def has_died():
        return fault == "it dies"

    async def serve(_peer, _opening, channel):
        pumping = asyncio.create_task(pump(channel, near, gate.wait, has_died))
        # The socket holds the answer and its end already, so a few turns of the loop bring both.
        for _ in range(50):
            await asyncio.sleep(0)
        has_ended.set()
        await pumping

    server = PipeServer(serve, gate.wait)
    client = PipeClient(lambda body: server.answer("gateway", body))
    try:
        async with asyncio.timeout(30):
            channel = client.open(b"")
            await has_ended.wait()
            gate.set()
            assert await channel.read() == ANSWER
            with pytest.raises(ChannelBroken):
                await channel.read()
    finally:
        await client.close()
        await server.close()


async def test_an_answer_that_breaks_off_leaves_the_visitor_time_to_finish_its_upload(start):
    """Many clients read nothing until they have sent all, and give up if their connection is reset."""

    async def handle(_reader, writer):
        writer.write(b"HTTP/1.1 413 Too Large\r\nContent-Length: 9\r\n\r\nshort")

    scene = await start(running_script(handle))
    reader, writer = await asyncio.open_connection("127.0.0.1", scene.port)
    rest = bytes(1 << 20)
    length = b"Content-Length: %d" % len(rest)
    writer.write(serving.ask(length, line=b"PUT / HTTP/1.1", host=b"dash.localhost"))
    assert serving.status_of(await reader.readuntil(b"short")) == 413
    await until(lambda: scene.services.pipes._pipes["dash"].client._session.channels.is_empty)
    writer.write(rest)
    await writer.drain()
    assert await reader.read() == b""
    writer.close()
