"""The gateway's ASGI application. It only looks results up, and reports the gateway's health."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from email.utils import formatdate
from typing import Final
from urllib.parse import parse_qsl, unquote, urlsplit

from starlette.types import Receive, Scope, Send

from noria.oracle.gateway.follower import RequestFollower
from noria.oracle.gateway.results import PaidResults
from noria.oracle.gateway.waiting_room import WaitingRoom
from noria.oracle.request_names import REQUEST_HEADER, RequestName
from noria.oracle.sources.document import SourceDocument
from noria.primitives.http.proxies import forwarded_address, subscriber

HEALTH_PATH: Final = "/health"
IPV6_BITS: Final = 48
"""A provider gives one customer up to this prefix."""


class OracleGatewayApp:
    """Answers a fetch with a result in hexadecimal, or with an empty 404 whatever the reason.

    It never sends 429 or ``Retry-After``, which would make reporters pause the site for all requesters.
    """

    def __init__(self, source: SourceDocument, follower: RequestFollower, results: PaidResults) -> None:
        self._name = source.name
        self._path = unquote(urlsplit(source.pages[0].url).path) or "/"
        self._parameters = set(source.url_arguments)
        self._follower = follower
        self._results = results
        self.room = WaitingRoom()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        if scope["type"] != "http":
            await send({"type": "websocket.close"})
            return
        if scope["path"] == HEALTH_PATH and not scope["query_string"]:
            health = self.health()
            await _respond(send, 200 if health["ok"] else 503, json.dumps(health), "application/json")
            return
        result = None
        if scope["method"] == "GET" and scope["path"] == self._path:
            address = forwarded_address(scope["headers"])
            client = subscriber(address, IPV6_BITS) if address else ""
            header = dict(scope["headers"]).get(REQUEST_HEADER.encode(), b"").decode("latin-1")
            result = await self.fetch(scope["query_string"], client, header)
        await _respond(send, 404 if result is None else 200, (result or b"").hex(), "text/plain")

    async def fetch(self, query: bytes, client: str, header: str = "") -> bytes | None:
        """Return the result that a stranger's query and `REQUEST_HEADER` refer to, if it comes in time."""
        parsed = self._parse(query)
        name = RequestName.parse(header)
        if parsed is None or (header and name is None):
            return None
        texts, time = parsed
        # A named request needs only its own block. Any other fetch could be for a request as new as its try,
        # and only a block of that time or later rules this out.
        block_time = time if name is None else name.time
        is_known = self._follower.has_reached(block_time)
        call = self._results.find(texts, time, name) if is_known else None
        if not is_known or (call is not None and not call.ended.is_set()):
            with suppress(TimeoutError):
                async with self.room.place(client):
                    await self._follower.reach(block_time)
                    if (call := self._results.find(texts, time, name)) is not None:
                        call.is_wanted = True
                        await call.ended.wait()
        if call is None or call.result is None:
            return None
        call.is_fetched = True
        return call.result

    def health(self) -> Mapping[str, object]:
        """Return the gateway's state, without any argument, result, error message or address.

        An exhausted limit is no problem here, because a supervisor's restart would reset the limit.
        """
        results = self._results
        head = self._follower.head
        found = (self._follower.problem(), "a call of the function hangs" if results.hung else None)
        problems = [problem for problem in found if problem]
        return {
            "ok": not problems,
            "problems": problems,
            "source": f"0x{self._name.hex()}",
            "head": head and head.number,
            "calls": results.calls,
            "failedCalls": results.failures,
            "unfetchedResults": results.unfetched,
            "callsLeft": results.calls_left(),
        }

    def _parse(self, query: bytes) -> tuple[dict[str, str], int] | None:
        fields = len(self._parameters) + 1
        try:
            texts = dict(parse_qsl(query.decode(), True, errors="strict", max_num_fields=fields))
        except ValueError:
            return None
        time = texts.pop("time", "")
        if texts.keys() != self._parameters or not re.fullmatch(r"[0-9]{1,12}", time):
            return None
        return texts, int(time)


async def _respond(send: Send, status: int, text: str, content_type: str) -> None:
    headers = {
        "content-type": content_type,
        "content-length": str(len(text)),
        # If a page is fetched in trusted hardware, `noria.oracle.evidence` refuses it without a date, because
        # it could be of any age. A cache would keep a 404 from before the result.
        "date": formatdate(usegmt=True),
        "cache-control": "no-store",
    }
    encoded = [(name.encode(), value.encode()) for name, value in headers.items()]
    await send({"type": "http.response.start", "status": status, "headers": encoded})
    await send({"type": "http.response.body", "body": text.encode()})
