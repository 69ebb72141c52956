"""The side of a jail's relay that lives in the relay's thread: it admits queries and connections."""

from __future__ import annotations

import asyncio
import select
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from noria.jail.connections.connection import ConnectionContext, RelayedConnection
from noria.jail.connections.destinations import Destination
from noria.jail.connections.dialer import DestinationUnreachable, JailDialer
from noria.jail.connections.names import NOT_LISTED, QUERY_BYTES_MAX, StandInNames
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.connections.thread import RelayThread
from noria.jail.connections.traffic import TrafficMeter
from noria.network.config import Budget
from noria.network.rate_limit import RateLimit
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.diagnostics.lazy_log import LazyLogger
from noria.primitives.system.tcp import prepare_for_relay

CONNECTIONS_MAX: Final = 256
CONNECTION_RATE: Final = Budget(per_second=50, burst=50)
QUERY_RATE: Final = Budget(per_second=200, burst=200)
BACKLOG: Final = 256
"""The connections that wait at each port. The jail's kernel retries further ones."""
WATCH_SECONDS: Final = 0.05
"""How often the gate is asked while no byte moves. The kernel may send queued bytes for this long."""
_RETRY_SECONDS: Final = 0.02
_FLUSH_STEP_SECONDS: Final = 0.002
_FILES_EACH: Final = 2
"""A connection has its inner socket, and either its outer one or that of its lookup."""

_log = LazyLogger(__name__)


class _SocketReader:
    """Calls `serve` whenever a socket is readable. If that returns false, it stops reading for a moment.

    Requests beyond a limit thus wait in the kernel, and do not keep the event loop busy.
    """

    def __init__(self, source: socket.socket, serve: Callable[[], bool]) -> None:
        self._number = source.fileno()
        self._serve = serve
        self._loop = asyncio.get_running_loop()
        self._retry: asyncio.TimerHandle | None = None

    def start(self) -> None:
        self._loop.add_reader(self._number, self._on_readable)

    def stop(self) -> None:
        self._loop.remove_reader(self._number)
        if self._retry is not None:
            self._retry.cancel()

    def _on_readable(self) -> None:
        if not self._serve():
            self.stop()
            self._retry = self._loop.call_later(_RETRY_SECONDS, self.start)


class RelayServer:
    """The part of a jail's relay that runs in the relay's thread: its name server, listeners and connections.

    `JailRelay` is its interface for other threads, and describes its methods.
    """

    def __init__(
        self,
        thread: RelayThread,
        dns: socket.socket,
        listeners: Sequence[socket.socket],
        listed: Sequence[Destination],
        policy: ConnectionPolicy,
        gate: Callable[[], bool],
        meter: TrafficMeter,
    ) -> None:
        self._thread = thread
        self._dns = dns
        self._listeners = listeners
        self._listed = listed
        self._gate = gate
        self._meter = meter
        self._names = StandInNames(listed, meter)
        self._dialer = JailDialer(policy, self._may_move, thread.lookups)
        self._context = ConnectionContext(thread.buffer, meter, self._may_move, self._forget)
        self._connections: set[RelayedConnection] = set()
        self._dials: dict[RelayedConnection, asyncio.Task[None]] = {}
        self._tasks = BackgroundTasks("relay")
        self._query_rate = RateLimit(QUERY_RATE)
        self._connection_rate = RateLimit(CONNECTION_RATE)
        self._watching: asyncio.TimerHandle | None = None
        self._is_running = False
        self._is_closed = False
        dns.setblocking(False)
        self._readers = [_SocketReader(dns, self._answer)]
        for listener in listeners:
            listener.setblocking(False)
            listener.listen(BACKLOG)
            self._readers.append(_SocketReader(listener, partial(self._admit, listener)))
        thread.files += len(self._readers)

    async def resume(self) -> None:
        """Serve the jail."""
        if self._is_running or self._is_closed:
            return
        self._is_running = True
        for reader in self._readers:
            reader.start()
        for connection in tuple(self._connections):
            connection.thaw()

    async def pause(self, flush_seconds: float) -> None:
        """Let written bytes leave, reset the connections that still have some, and freeze the others."""
        if not self._is_running:
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(flush_seconds):
                await self._flush()
        if self._is_closed:
            return
        self._stop_serving()
        for connection in tuple(self._connections):
            if connection.is_joined and not connection.has_undelivered():
                connection.freeze()
            else:
                connection.close()
        self._reset_backlog()
        await self._tasks.wait()

    async def reset(self) -> None:
        """Reset all connections."""
        if not self._is_closed:
            self._reset_all()
        await asyncio.sleep(0)  # A cancelled dial closes its socket in its next step.

    async def close(self) -> None:
        """Reset all connections, and never touch the jail's sockets again."""
        if not self._is_closed:
            self._is_closed = True
            self._stop_serving()
            self._thread.files -= len(self._readers)
            self._reset_all()
        await self._tasks.wait()

    def _stop_serving(self) -> None:
        self._is_running = False
        for reader in self._readers:
            reader.stop()

    def _may_move(self) -> bool:
        return self._is_running and self._is_gate_open()

    def _is_gate_open(self) -> bool:
        try:
            return self._gate()
        except Exception as error:  # A gate that fails has not said yes.
            _log.error("relay_gate_failed", error=repr(error))
            return False

    def _answer(self) -> bool:
        """Answer one DNS query. Return False if the jail must wait because of its rate."""
        if not self._query_rate.take():
            return False
        with suppress(OSError):
            datagram, sender = self._dns.recvfrom(QUERY_BYTES_MAX)
            if answer := self._names.answer(datagram):
                self._dns.sendto(answer, sender)
        return True

    def _admit(self, listener: socket.socket) -> bool:
        """Accept one connection, and begin to dial its server. Return False if the jail must wait."""
        if not self._has_room() or not self._connection_rate.take():
            return False
        try:
            accepted = self._accept(listener)
        except OSError:
            return False
        if accepted is not None:
            connection, destination = accepted
            self._dials[connection] = self._tasks.spawn(self._dial(connection, destination))
            self._watch_later()
        return True

    def _has_room(self) -> bool:
        """Return whether another connection fits. No jail gets over half of the relay's files."""
        wanted = len(self._connections) + 1
        jails_files = len(self._readers) + wanted * _FILES_EACH
        return (
            wanted <= CONNECTIONS_MAX
            and jails_files <= self._thread.files_max // 2
            and self._thread.files + _FILES_EACH <= self._thread.files_max
        )

    def _accept(self, listener: socket.socket) -> tuple[RelayedConnection, Destination] | None:
        """Take a waiting connection and return it if it is listed. Raise `OSError` if none can be taken."""
        inner, _ = listener.accept()
        try:
            prepare_for_relay(inner)
            address, port = inner.getsockname()
        except OSError:
            inner.close()
            raise
        name = self._names.name_at(address)
        destination = Destination(name or address, port)
        if name is None or not any(entry.covers(destination) for entry in self._listed):
            problem = (
                NOT_LISTED if name else "is an address inside the jail: connect to a listed name instead"
            )
            self._meter.refuse(str(destination), problem)
            inner.close()
            return None
        connection = RelayedConnection(inner, str(destination), self._context)
        self._connections.add(connection)
        self._thread.files += _FILES_EACH
        return connection, destination

    async def _dial(self, connection: RelayedConnection, destination: Destination) -> None:
        try:
            outer, greeting = await self._dialer.dial(destination)
        except Exception as error:
            is_expected = isinstance(error, DestinationUnreachable)
            problem = str(error) if is_expected else "met a fault of the machine: tell the machine's owner"
            self._meter.refuse(str(destination), problem)
            del self._dials[connection]
            connection.abandon()
            if not is_expected:
                raise
        else:
            del self._dials[connection]
            connection.join(outer, greeting)

    def _forget(self, connection: RelayedConnection) -> None:
        self._connections.remove(connection)
        self._thread.files -= _FILES_EACH
        if dial := self._dials.pop(connection, None):
            dial.cancel()

    def _watch_later(self) -> None:
        if self._watching is None and self._connections:
            self._watching = self._thread.loop.call_later(WATCH_SECONDS, self._watch)

    def _watch(self) -> None:
        """Ask the gate, and inspect the connections. Idle ones would otherwise miss a closed gate."""
        self._watching = None
        self._watch_later()
        is_open = self._is_gate_open()
        for connection in tuple(self._connections):
            if is_open:
                connection.inspect()
            else:
                connection.cut_off()

    async def _flush(self) -> None:
        """Return once nothing waits to leave."""
        if not self._connections and not self._has_backlog():
            return
        # The jail's own socket can hold bytes that it sends only after a look has made room for them, so it
        # takes two quiet looks in a row.
        quiet_looks = 0
        while quiet_looks < 2:
            await asyncio.sleep(_FLUSH_STEP_SECONDS)
            if not self._is_running:
                return
            is_busy = self._has_backlog() or any(each.has_undelivered() for each in self._connections)
            quiet_looks = 0 if is_busy else quiet_looks + 1

    def _has_backlog(self) -> bool:
        waiting = select.poll()
        for listener in self._listeners:
            waiting.register(listener, select.POLLIN)
        return bool(waiting.poll(0))

    def _reset_all(self) -> None:
        for connection in tuple(self._connections):
            connection.close()
        self._reset_backlog()

    def _reset_backlog(self) -> None:
        """Reset the connections that the kernel has completed, but that the relay has not accepted yet."""
        for listener in self._listeners:
            # The count is bounded, because the jail may connect as fast as this accepts.
            with suppress(OSError):
                for _ in range(BACKLOG + 1):
                    if accepted := self._accept(listener):
                        accepted[0].close()
