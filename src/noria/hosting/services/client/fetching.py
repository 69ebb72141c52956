"""One request to a native service, without a browser."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from noria.hosting.http_messages import Headers, HttpError, HttpRequest
from noria.hosting.services.gateway.requests import SERVER_SECONDS
from noria.hosting.services.gateway.responses import ResponseReader
from noria.hosting.services.gateway.services import ServiceGateway
from noria.hosting.services.messages import Opening
from noria.hosting.services.pipe.channel import ChannelBroken, PipeChannel
from noria.hosting.services.tickets import sign_ticket
from noria.primitives.keys import PrivateKey


async def fetch(
    services: ServiceGateway,
    request: HttpRequest,
    key: Callable[[], Awaitable[PrivateKey]],
    on_head: Callable[[int, Headers], None],
    on_piece: Callable[[bytes], None],
) -> int:
    """Pass on a response as it arrives, and return its status. Raise `HttpError`, also if it breaks off.

    It asks for the `key` only if the host demands a login.
    """

    async def exchange(channel: PipeChannel) -> int:
        reader = ResponseReader(channel, request.method)
        try:
            async with asyncio.timeout(SERVER_SECONDS):
                with suppress(ChannelBroken):  # Reading gives the reason.
                    await channel.write(request.encode())
                head = await reader.head()
            on_head(head.status, head.allowed())
            while piece := await asyncio.wait_for(reader.piece(), SERVER_SECONDS):
                on_piece(piece)
        except TimeoutError:
            raise HttpError(504, f"{request.name} has been silent for {SERVER_SECONDS:g} s.") from None
        channel.end()
        return head.status

    origin = f"http://{request.name}.localhost"
    opening = partial(Opening, origin, may_write=request.method not in ("GET", "HEAD"))
    try:
        return await services.pipes.through(request.name, opening(), exchange)
    except HttpError as error:
        # Only the host's refusal is an error with this status, so the server has seen nothing.
        if error.status != 401:
            raise
    ticket = sign_ticket(await key(), await services.audience(request.name, origin), time.time())
    return await services.pipes.through(request.name, opening(ticket), exchange)
