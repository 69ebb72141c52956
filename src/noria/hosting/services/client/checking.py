"""The owner's own request to a new version. It is sent like a visitor's."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from urllib.parse import quote

from noria.hosting.client.hosted_app import HostedApp
from noria.hosting.http_messages import HttpError, HttpRequest
from noria.hosting.services.client.fetching import fetch
from noria.hosting.services.client.reaching import reaching_through
from noria.hosting.services.probe import RESPONSE_SECONDS
from noria.primitives.keys import PrivateKey


async def request_status(hosted: HostedApp, method: str, path: str) -> int:
    """Return the status of the server's own response, or raise `HttpError` if there is none."""
    target = quote(path, safe="/?&=%:@!$'()*+,;", errors="replace").encode()
    request = HttpRequest(hosted.name, method, target, [(b"host", f"{hosted.name}.localhost".encode())])
    statuses: list[int] = []

    async def key() -> PrivateKey:
        return hosted.key

    async with reaching_through(hosted.links) as (_, services):
        # The status is enough, so the body may be endless or break off.
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(RESPONSE_SECONDS):
                    await fetch(
                        services,
                        request,
                        key,
                        lambda status, _: statuses.append(status),
                        lambda _: None,
                    )
        except HttpError:
            if not statuses:
                raise
    if not statuses:
        raise HttpError(504, f"The service has been silent for {RESPONSE_SECONDS:g} s.")
    return statuses[0]
