"""Responses without a length for HTTP/1.0 clients, such as nginx. uvicorn would send them in chunks."""

from __future__ import annotations

from uvicorn._types import ASGI3Application, ASGIReceiveCallable, ASGISendCallable, ASGISendEvent, Scope
from uvicorn.protocols.http.httptools_impl import RequestResponseCycle

from noria.rpc.http.corked import CorkedTransport


def without_chunks(app: ASGI3Application, cycle: RequestResponseCycle) -> ASGI3Application:
    """Return an application whose response ends with its connection, unless it states a length.

    The client takes an orderly close for the end of such a body. A response that breaks off therefore ends
    with a reset.
    """
    transport = cycle.transport
    assert isinstance(transport, CorkedTransport)

    async def run(scope: Scope, receive: ASGIReceiveCallable, send: ASGISendCallable) -> None:
        has_length = True

        async def send_unchunked(message: ASGISendEvent) -> None:
            nonlocal has_length
            if message["type"] == "http.response.start":
                has_length = any(name.lower() == b"content-length" for name, _ in message.get("headers", ()))
                if not has_length:
                    cycle.chunked_encoding = False
                    cycle.keep_alive = False
                    transport.begin_unframed()
            elif message["type"] == "http.response.body" and not has_length:
                # uvicorn checks each piece against what remains of the length.
                cycle.expected_content_length = len(message.get("body", b""))
                if not message.get("more_body", False):
                    # Wait here as `send` would, because this task may be cancelled during that wait.
                    await cycle.flow.drain()
                    transport.end_unframed()
            await send(message)

        await app(scope, receive, send_unchunked)

    return run
