"""The leader's reverse proxy: it checks each channel's ticket, and connects the channel to the server."""

from __future__ import annotations

import asyncio
import socket
import struct
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

from noria._core import MachineFailure
from noria.bindings.access import ChainAccessError
from noria.hosting.messages import MalformedAppMessage, decode
from noria.hosting.services.host.consent import Consents
from noria.hosting.services.host.decisions import may_visit
from noria.hosting.services.host.intervals import ServiceIntervals
from noria.hosting.services.host.process import ServerInstance
from noria.hosting.services.host.supervisor import Supervisor
from noria.hosting.services.messages import Opening
from noria.hosting.services.pipe.channel import ChannelBroken, ChannelRefused, PipeChannel
from noria.hosting.services.pipe.server import PipeServer
from noria.hosting.services.settings import Visitors
from noria.hosting.services.tickets import InvalidLoginTicket, TicketAudience, check_ticket
from noria.primitives.concurrency.background import loop_time, race

DEATH_SECONDS: Final = 0.05
"""How long after the end of a socket the news of the server's death may arrive."""
NOT_RUNNING: Final = "the service is not running"
NOT_COPIED: Final = (
    "The request has reached the service, but no second host has its changes yet, so they may be lost. "
    "Check before you repeat it."
)


class RequestProxy:
    """The leader's reverse proxy for one service. It admits visitors, and passes their bytes to the server.

    Gateways open one channel of `pipes` for each HTTP request or WebSocket. Anybody can run a gateway, so the
    ticket is checked here. The creator of the proxy closes `pipes`.
    """

    def __init__(self, supervisor: Supervisor, consents: Consents, intervals: ServiceIntervals) -> None:
        self._supervisor = supervisor
        self._seat = supervisor.seat
        self._replica = supervisor.replica
        self._consents = consents
        self._intervals = intervals
        self.pipes = PipeServer(self._serve, self._await_promise)

    async def _await_promise(self) -> None:
        """Return once this host holds a promise, so that no other host can lead.

        The wait needs no limit, because a channel ends when the host stops leading, and a pipe ends when its
        gateway falls silent.
        """
        while not self._replica.may_serve:
            await asyncio.sleep(self._intervals.tick)
        # Each byte of a visitor passes here, also on a WebSocket that has long been open.
        self._supervisor.copier.activity.note_use()

    async def _serve(self, peer: str, data: bytes, channel: PipeChannel) -> None:
        """Serve one channel until it ends, or raise `ChannelRefused`.

        A visitor waits for a while if the server is starting or a hold is brief. Each attempt checks the
        login again, because an update may have changed who can visit. Afterwards, bytes move until one side
        closes or the visitor loses its access.
        """
        try:
            opening = decode(data, Opening)
        except MalformedAppMessage:
            raise ChannelRefused(400, "the gateway's opening is malformed") from None
        deadline = loop_time() + self._intervals.opening
        while True:
            is_logged_in = False
            update = self._replica.roots.update
            if (visitors := self._visitors()) is not None:
                is_logged_in = await self._admit(peer, opening, visitors)
                if opening.is_probe:
                    channel.end()
                    return
                # A version that has arrived during the check of the login may admit fewer visitors.
                is_same = update == self._replica.roots.update
                if is_same and (found := await self._connect(is_logged_in=is_logged_in)):
                    break
            if loop_time() >= deadline:
                # The reason may describe the server or the machine, so only a visitor with a login gets it.
                raise ChannelRefused(503, (is_logged_in and self._supervisor.status().reason) or NOT_RUNNING)
            await asyncio.sleep(self._intervals.tick)
        instance, server = found
        program = self._supervisor.readiness.program
        is_held = opening.may_write and not (program and program.settings.fast_writes)
        with server:
            hold = self._await_copy if is_held else None
            moving = pump(channel, server, self._await_promise, partial(_has_died, instance), hold)
            await race(moving, self._watch_access(peer, opening, visitors))

    async def _await_copy(self) -> None:
        """Return once a takeover would keep what the server has written, or raise `ChannelRefused`."""
        # The problem can name the service's files, so it stays in the owner's log and status.
        if await self._supervisor.copier.await_copy():
            raise ChannelRefused(504, NOT_COPIED)

    def _visitors(self) -> Visitors | None:
        """Return who may visit the confirmed version, or None until it is read."""
        readiness = self._supervisor.readiness
        if not self._seat.leads:
            raise ChannelRefused(421, "this host does not lead the service")
        if not readiness.is_current:
            return None
        if readiness.program is None:
            raise ChannelRefused(503, NOT_RUNNING)
        return readiness.program.settings.visitors

    async def _admit(self, peer: str, opening: Opening, visitors: Visitors) -> bool:
        """Return whether the visitor's login counts, or raise `ChannelRefused` if it must and does not."""
        try:
            await self._check_login(peer, opening, visitors)
        except ChannelRefused:
            # A public service needs no login. A probe asks about the login itself, so it gets the refusal.
            if visitors != "public" or opening.is_probe:
                raise
            return False
        return True

    async def _check_login(self, peer: str, opening: Opening, visitors: Visitors) -> None:
        app = self._replica.app
        if not opening.ticket:
            raise ChannelRefused(401, "this service needs a login")
        audience = TicketAudience.of(self._seat.links.access.genesis_root, app, peer, opening.origin)
        try:
            account = check_ticket(opening.ticket, audience, time.time()).account
            is_member = await self._consents.is_member(account)
        except InvalidLoginTicket as error:
            raise ChannelRefused(401, str(error)) from None
        except ChainAccessError as error:
            raise ChannelRefused(503, "the running host cannot read the group's members") from error
        if not may_visit(visitors, is_owner=account == app.owner, is_member=is_member):
            reason = "only its owner may visit this service" if is_member else "the account is not a member"
            raise ChannelRefused(403, reason)

    async def _connect(self, *, is_logged_in: bool) -> tuple[ServerInstance, socket.socket] | None:
        """Return a connection, or None if waiting may help. Raises `ChannelRefused`."""
        supervisor = self._supervisor
        readiness = supervisor.readiness
        holds = supervisor.holds()
        if holds and not holds[0].is_brief:
            # The reason of a 503 can name files or the machine's settings. The others are fixed sentences.
            is_secret = holds[0].status == 503 and not is_logged_in
            raise ChannelRefused(holds[0].status, NOT_RUNNING if is_secret else holds[0].reason)
        if holds or not readiness.is_current or readiness.program is None:
            return None
        server = readiness.program.server
        if (instance := server.instance) and server.open_port:
            with suppress(ConnectionError, MachineFailure):
                return instance, await instance.run.jail.connect(server.open_port)
        return None

    async def _watch_access(self, peer: str, opening: Opening, visitors: Visitors) -> None:
        """Return when the visitor may no longer stay."""
        with suppress(ChannelRefused):
            while self._seat.leads:
                await asyncio.sleep(self._intervals.membership)
                await self._admit(peer, opening, visitors)


async def _has_died(instance: ServerInstance) -> bool:
    """Return whether the server has crashed or was killed. Its socket's end alone does not show that."""
    await asyncio.wait([instance.ended], timeout=DEATH_SECONDS)
    return instance.ended.result() != 0 if instance.ended.done() else instance.run.is_closed


# Moves bytes between a visitor's channel and the server's socket.


READ_BYTES: Final = 256 << 10
_RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)


async def pump(
    channel: PipeChannel,
    server: socket.socket,
    gate: Callable[[], Awaitable[None]],
    has_died: Callable[[], Awaitable[bool]],
    hold: Callable[[], Awaitable[None]] | None = None,
) -> None:
    """Work until the server ends or either side fails, and close the socket. The caller closes the channel.

    Each write to the server follows a return of `gate`. The channel gets its `end` only if the server has
    closed in good order. The kernel does that for a killed process too, so `has_died` decides. Otherwise
    the channel is aborted, but only after all that the server has sent: a server that refuses an upload
    answers, and then resets the connection by closing it with unread bytes.

    Each piece of the response waits for `hold`, whose errors pass through. The first piece is not enough,
    because a server may send its headers before it does the work.
    """
    loop = asyncio.get_running_loop()
    is_reset = False
    is_clean = False

    async def inward() -> None:
        nonlocal is_reset
        try:
            while data := await channel.read():
                await _send(server, memoryview(data), gate)
            await gate()
            with suppress(OSError):
                server.shutdown(socket.SHUT_WR)
        except BrokenPipeError:
            pass  # The server has answered before the request's end.
        except OSError:
            # The kernel reports a reset once, so the reader will see an ordinary end.
            is_reset = True
        await asyncio.Event().wait()

    async def outward() -> None:
        nonlocal is_clean, is_reset
        try:
            while data := await loop.sock_recv(server, READ_BYTES):
                if hold:
                    await hold()
                await channel.write(data)
                await asyncio.sleep(0)
        except OSError:
            is_reset = True
        if is_reset or await has_died():
            await channel.flush()
        else:
            # The end completes a response without a length. A gateway that has all it needs says so.
            if hold and not channel.has_ended:
                await hold()
            channel.end()
            is_clean = True

    try:
        with suppress(ChannelBroken):
            await race(inward(), outward())
    finally:
        if not is_clean:
            with suppress(OSError):
                server.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        server.close()


async def _send(server: socket.socket, data: memoryview, gate: Callable[[], Awaitable[None]]) -> None:
    loop = asyncio.get_running_loop()
    while data:
        await gate()
        try:
            data = data[server.send(data) :]
        except BlockingIOError:
            is_writable = asyncio.Event()
            loop.add_writer(server, is_writable.set)
            try:
                await is_writable.wait()
            finally:
                loop.remove_writer(server)
