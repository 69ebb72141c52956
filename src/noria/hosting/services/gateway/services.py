"""Serves native services behind hosting's front: the gateway's own paths, and a channel for all else."""

from __future__ import annotations

import asyncio
import json
import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache, partial
from typing import Final, TypeVar
from urllib.parse import parse_qs

from starlette.types import Receive, Scope, Send

from noria.bindings.access import ChainAccessError
from noria.bindings.members import is_member
from noria.hosting.gateway.streams import LOGIN_PATH, OWN_PATHS, PRIVATE_PAGE, RequestHead
from noria.hosting.hosts import Hosts
from noria.hosting.http_messages import Headers, HttpError
from noria.hosting.hub.views import App
from noria.hosting.links import HostNotReached, Links
from noria.hosting.messages import encode
from noria.hosting.services.gateway import login
from noria.hosting.services.gateway.requests import RequestRelay
from noria.hosting.services.gateway.sockets import ROOM_BYTES, relay_websocket
from noria.hosting.services.host.allowance import STEP_SECONDS
from noria.hosting.services.host.decisions import SPENT
from noria.hosting.services.messages import Opening, Pull, Push, ServiceCall
from noria.hosting.services.pipe.channel import ChannelBroken, ChannelRefused, PipeChannel
from noria.hosting.services.pipe.client import PipeClient
from noria.hosting.services.pipe.pacer import Pacer
from noria.hosting.services.tickets import InvalidLoginTicket, TicketAudience, check_ticket
from noria.primitives.concurrency.background import BackgroundTasks, loop_time
from noria.primitives.concurrency.room import BufferBudget
from noria.primitives.text import one_line
from noria.primitives.types import Address, Hash32

VERDICT_SECONDS: Final = 60.0
"""How long a verdict counts.

A public service refuses no request, so only a new probe reveals that a visitor's membership has ended.
"""
_KNOWN_MAX: Final = 4_096
_ORIGIN_CHARACTERS_MAX: Final = 300
_DENIALS: Final = (401, 403)


@dataclass(frozen=True, slots=True)
class _TicketVerdict:
    """A cached answer of the host to whether it accepts a ticket, with the ticket's expiry."""

    is_accepted: bool
    expiry: int
    given_at: float = field(default_factory=loop_time)


class ServiceGateway:
    """The part of a gateway that serves native services. It is the front's `StreamingBackend`.

    It handles logins, and relays all other requests through `pipes`. The host decides who may visit, and its
    remembered verdicts only lift the gateway's rate limit. `links` must speak the services' protocol.
    """

    def __init__(self, hosts: Hosts, links: Links) -> None:
        self.pipes = GatewayPipes(hosts, links)
        self._hosts = hosts
        self._links = links
        self._room = BufferBudget(ROOM_BYTES)
        self._native_leases: OrderedDict[str, Hash32] = OrderedDict()
        self._verdicts: OrderedDict[tuple[str, str], _TicketVerdict] = OrderedDict()

    async def close(self) -> None:
        """Break all channels."""
        await self.pipes.close()

    async def is_native(self, name: str) -> bool:
        """Return whether the owner has signed the application as a service. It stays one for its lease."""
        lease = (await self._hosts.app(name)).lease
        if self._native_leases.get(name) == lease:
            return True
        update, _ = await self._hosts.version(name)
        # The lease may have changed while the version was read, and the version may then be the new one's.
        # It must not be cached for the old lease, which a reorganisation of the chain can bring back.
        if update.is_native and (await self._hosts.app(name)).lease == lease:
            self._native_leases[name] = lease
            if len(self._native_leases) > _KNOWN_MAX:
                self._native_leases.popitem(last=False)
        return update.is_native

    def is_logged_in(self, arrival: RequestHead) -> bool:
        """Return whether a host has accepted this visitor's ticket."""
        verdicts = (self._verdicts.get((arrival.origin, each)) for each in login.tickets_of(arrival))
        return any(each and each.is_accepted and each.expiry > time.time() for each in verdicts)

    async def audience(self, name: str, origin: str) -> TicketAudience:
        """Return what a ticket for a service at this gateway must name."""
        app = await self._hosts.app(name)
        return TicketAudience.of(self._links.access.genesis_root, app, self._links.transport.peer_id, origin)

    async def serve(self, arrival: RequestHead, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer a request, or relay a WebSocket. Raise `HttpError` only before a response has begun."""
        if len(arrival.origin) > _ORIGIN_CHARACTERS_MAX:
            raise HttpError(400, "The Host header is too long.")
        if arrival.path.startswith(OWN_PATHS):
            await self._serve_own(arrival, scope, send)
            return
        ticket = await self._ticket(arrival)
        may_write = scope["type"] == "http" and arrival.method not in ("GET", "HEAD")
        opening = Opening(arrival.origin, ticket, may_write=may_write)
        through = partial(self.pipes.through, arrival.name, opening)
        try:
            if scope["type"] == "http":
                relay = RequestRelay(arrival, receive, send, list(login.PERSONAL) if ticket else [])
                await through(relay.run, relay.can_repeat)
            else:
                offered = scope["subprotocols"]
                await through(partial(relay_websocket, arrival, offered, receive, send, self._room))
        except HttpError as error:
            if error.status in _DENIALS:
                self._verdicts.pop((arrival.origin, ticket), None)
            if error.status == 401:
                advice = login.how_to_log_in(arrival.name, arrival.origin)
                raise HttpError(401, f"{arrival.name} is a private service. {advice}") from None
            raise

    async def _ticket(self, arrival: RequestHead) -> str:
        """Return the visitor's ticket if it is for this service and gateway, or else nothing."""
        for ticket in reversed(login.tickets_of(arrival)):
            known = self._verdicts.get((arrival.origin, ticket))
            if known and known.expiry > time.time() and loop_time() < known.given_at + VERDICT_SECONDS:
                return ticket
            try:
                await self._ask_host(arrival, ticket)
            except InvalidLoginTicket:
                continue
            except HttpError as error:
                if error.status not in _DENIALS:
                    raise
            return ticket
        return ""

    async def _ask_host(self, arrival: RequestHead, ticket: str) -> int:
        """Return the expiry of a ticket that the host accepts. Raise `InvalidLoginTicket` or `HttpError`."""
        expiry = check_ticket(ticket, await self.audience(arrival.name, arrival.origin), time.time()).expiry
        try:
            await self.pipes.probe(arrival.name, arrival.origin, ticket)
        except HttpError as error:
            if error.status in _DENIALS:
                self._remember(arrival.origin, ticket, _TicketVerdict(False, expiry))
            raise
        self._remember(arrival.origin, ticket, _TicketVerdict(True, expiry))
        return expiry

    def _remember(self, origin: str, ticket: str, verdict: _TicketVerdict) -> None:
        self._verdicts[origin, ticket] = verdict
        if len(self._verdicts) > _KNOWN_MAX:
            self._verdicts.popitem(last=False)

    async def _serve_own(self, arrival: RequestHead, scope: Scope, send: Send) -> None:
        is_plain = scope["type"] == "http" and arrival.method == "GET" and not arrival.has_body
        if is_plain and arrival.path == LOGIN_PATH:
            await _send_page(send, 303, [(b"location", b"/"), (b"set-cookie", await self._log_in(arrival))])
        elif is_plain and arrival.path == login.GATEWAY_PATH:
            facts = {"gateway": self._links.transport.peer_id, "origin": arrival.origin}
            await _send_page(send, 200, [(b"content-type", b"application/json")], json.dumps(facts).encode())
        else:
            raise HttpError(
                404, f"The paths below {OWN_PATHS} belong to the gateway, which has no such page."
            )

    async def _log_in(self, arrival: RequestHead) -> bytes:
        """Return the cookie for a login link."""
        advice = login.how_to_log_in(arrival.name, arrival.origin)
        if not login.takes_logins(arrival.name, arrival.origin):
            raise HttpError(403, f"A shared gateway takes logins only over HTTPS. {advice}")
        if not login.is_own_request(arrival):
            raise HttpError(403, "Another site's page cannot log you in. Open the link in its own tab.")
        query = parse_qs(arrival.target.partition(b"?")[2].decode("latin-1"))
        ticket = query.get("ticket", [""])[0]
        try:
            expiry = await self._ask_host(arrival, ticket)
        except InvalidLoginTicket as error:
            raise HttpError(401, f"This link does not work, because {error}. {advice}") from None
        return login.login_cookie(arrival.origin, ticket, expiry - int(time.time()))


async def _send_page(send: Send, status: int, headers: Headers, body: bytes = b"") -> None:
    headers = [*headers, *PRIVATE_PAGE, (b"content-length", b"%d" % len(body))]
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": body})


# A gateway's pipes: one for each service in use, to the host that the chain names as its leader.


LEADER_SECONDS: Final = 30.0
"""How long a request waits for a leader that takes it. This outlasts a takeover."""
RETRY_SECONDS: Final = 0.5
WATCH_SECONDS: Final = 1.0
IDLE_SECONDS: Final = 30.0
PROBE_SECONDS: Final = 30.0
_HOSTS_MAX: Final = 4_096
_DIAL_SECONDS: Final = 5.0
_NOT_LEADING: Final = 421
_REFUSALS: Final = (401, 402, 403, 503, 504)

_T = TypeVar("_T")


class _NoLeader(Exception):
    """No host takes a channel now, and nothing has run."""


@dataclass(slots=True)
class _LeaderPipe:
    """A gateway's pipe to one service, with the lease and the leader for which it was opened."""

    client: PipeClient
    lease: Hash32
    leader: Address
    channels: int = 0
    used_at: float = field(default_factory=loop_time)

    def leads(self, app: App) -> bool:
        return self.lease == app.lease and app.term.members[:1] == (self.leader,)


class GatewayPipes:
    """A gateway's pipes, one for each service in use. It opens channels, and follows changes of the leader.

    `links` must speak the services' protocol.
    """

    def __init__(self, hosts: Hosts, links: Links) -> None:
        self._hosts = hosts
        self._links = links
        self._pipes: dict[str, _LeaderPipe] = {}
        self._pacer = lru_cache(_HOSTS_MAX)(lambda _: Pacer())
        self._watchers = BackgroundTasks("pipes")

    async def close(self) -> None:
        """Break all channels."""
        await self._watchers.stop()

    async def through(
        self,
        name: str,
        opening: Opening,
        exchange: Callable[[PipeChannel], Awaitable[_T]],
        can_repeat: Callable[[], bool] = lambda: True,
    ) -> _T:
        """Return what `exchange` makes of a channel to the service, or raise `HttpError`.

        It gets another channel only if nothing can have run: the first has never left, or its host has
        refused it as not the leader.
        """
        deadline = loop_time() + LEADER_SECONDS
        while True:
            try:
                return await self._attempt(name, opening, exchange)
            except _NoLeader as reason:
                if loop_time() >= deadline or not can_repeat():
                    raise HttpError(
                        503, f"No host runs {name} now, so nothing was changed: {reason}"
                    ) from reason
            await asyncio.sleep(RETRY_SECONDS)

    async def probe(self, name: str, origin: str, ticket: str) -> None:
        """Return if the leader accepts a ticket. Otherwise raise `HttpError`, with 401 or 403 for a no."""
        await self.knock(name, Opening(origin, ticket, is_probe=True))

    async def knock(self, name: str, opening: Opening) -> None:
        """Open a channel without a request. Raise `HttpError` unless the host takes it."""

        async def ask(channel: PipeChannel) -> None:
            channel.end()
            try:
                async with asyncio.timeout(PROBE_SECONDS):
                    await channel.read()
            except TimeoutError:
                raise HttpError(504, f"The host of {name} does not answer. Try again.") from None

        await self.through(name, opening, ask)

    async def _attempt(
        self, name: str, opening: Opening, exchange: Callable[[PipeChannel], Awaitable[_T]]
    ) -> _T:
        pipe = await self._pipe(name)
        pipe.channels += 1
        channel = pipe.client.open(encode(opening))
        try:
            return await exchange(channel)
        except ChannelRefused as refusal:
            reason = one_line(refusal.reason[:2_000])
            if refusal.status == _NOT_LEADING:
                raise _NoLeader(reason) from refusal
            if refusal.status == SPENT.status:
                # A refusal does not say when the pause began, so this is the length of a whole one.
                raise HttpError(refusal.status, reason, round(STEP_SECONDS)) from refusal
            # The host is not trusted to choose any status for the visitor.
            raise HttpError(refusal.status if refusal.status in _REFUSALS else 502, reason) from refusal
        except ChannelBroken as error:
            # The opening has never left, so the request may go to another host.
            if not channel.is_sent:
                raise _NoLeader(one_line(str(error))) from error
            lost = f"The connection to {name} was lost. The request may have taken effect."
            raise HttpError(502, lost) from error
        finally:
            channel.close()
            pipe.channels -= 1
            pipe.used_at = loop_time()

    async def _pipe(self, name: str) -> _LeaderPipe:
        app = await self._hosts.app(name)
        if not app.term.members:
            raise _NoLeader("it has no hosts yet")
        leader = app.term.members[0]
        if self._usable(app) is None:
            await self._check_member(leader)
        # A request that waits here for a dead host's successor has certainly not run.
        try:
            async with asyncio.timeout(_DIAL_SECONDS):
                await self._links.connect(leader)
        except (HostNotReached, TimeoutError) as error:
            raise _NoLeader(str(error) or "its leader is not reachable") from error
        if pipe := self._usable(app):
            return pipe

        async def call(body: Push | Pull) -> bytes:
            return await self._links.call(leader, ServiceCall(name, body))

        pipe = _LeaderPipe(PipeClient(call, self._pacer(leader)), app.lease, leader)
        self._pipes[name] = pipe
        self._watchers.spawn(self._watch(name, pipe))
        return pipe

    def _usable(self, app: App) -> _LeaderPipe | None:
        pipe = self._pipes.get(app.name)
        return pipe if pipe and pipe.leads(app) and not pipe.client.is_broken else None

    async def _check_member(self, leader: Address) -> None:
        try:
            if not await is_member(self._links.access, leader):
                raise _NoLeader("the group has expelled its host, and no other has taken over yet")
        except ChainAccessError as error:
            raise HttpError(503, f"The chain cannot be read: {error}") from error

    async def _watch(self, name: str, pipe: _LeaderPipe) -> None:
        """Close a pipe when it is idle, or its host no longer leads or is expelled."""
        try:
            while not pipe.client.is_broken and (pipe.channels or loop_time() < pipe.used_at + IDLE_SECONDS):
                await asyncio.sleep(WATCH_SECONDS)
                # The host itself ends a closed or frozen service, and an unreadable chain proves nothing.
                with suppress(HttpError):
                    if not pipe.leads(await self._hosts.app(name)):
                        return
                    await self._check_member(pipe.leader)
        except _NoLeader:
            return
        finally:
            if self._pipes.get(name) is pipe:
                del self._pipes[name]
            await pipe.client.close()
