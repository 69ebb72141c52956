"""One relayed connection: the bytes, half-closes and resets between a jail's socket and a server's."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from noria.jail.connections.dialer import GATE_CLOSED
from noria.jail.connections.thread import BUFFER_BYTES
from noria.jail.connections.traffic import TrafficMeter
from noria.primitives.system.tcp import SpliceBuffer, unacknowledged_bytes, unread_bytes

LAST_WORDS_SECONDS: Final = 5.0
"""How long the bytes that came before a reset may take to reach the other side, before the reset follows."""
READS_IN_A_ROW: Final = 8
"""Each return to the event loop slows a fast stream, but the other connections and the watch need turns."""
_NOTHING: Final = memoryview(b"")


@dataclass(frozen=True, slots=True)
class ConnectionContext:
    """The buffer, meter and callbacks that all relayed connections of one jail use.

    Attributes
    ----------
    may_move
        Is asked just before each write. If it says no, the connection is reset.
    ended
        Learns of each connection that has closed its sockets.
    """

    buffer: SpliceBuffer
    meter: TrafficMeter
    may_move: Callable[[], bool]
    ended: Callable[[RelayedConnection], None]


@dataclass(slots=True, eq=False)
class _ConnectionSide:
    """One of a connection's two sockets, and the bytes that wait to be written to it."""

    stream: socket.socket
    waiting: memoryview = _NOTHING
    is_exhausted: bool = False
    """Whether everything has been read from it."""
    is_shut: bool = False
    """Whether the end of the stream has been written to it."""
    is_broken: bool = False
    """The kernel reports a reset only once. Later reads look like an orderly end, so this remembers it."""
    is_reading: bool = False
    is_writing: bool = False


class RelayedConnection:
    """One TCP connection from a jail to a server, whose bytes it copies between two sockets.

    It lives in the relay's thread.

    `prepare_for_relay` has set ``SO_LINGER`` to zero, so closing either socket resets it. After an orderly
    end, both therefore stay open until their peers have confirmed everything. No byte ever waits in a socket
    that the relay could no longer reset.
    """

    def __init__(self, inner: socket.socket, destination: str, context: ConnectionContext) -> None:
        self._destination = destination
        self._context = context
        self._loop = asyncio.get_running_loop()
        self._inner = _ConnectionSide(inner)
        self._outer: _ConnectionSide | None = None
        self._is_frozen = False
        self._is_closed = False
        self._reset_at: float | None = None

    @property
    def is_joined(self) -> bool:
        """Whether the server has been reached."""
        return self._outer is not None

    def join(self, outer: socket.socket, greeting: bytes) -> None:
        """Begin to copy bytes to and from a server, which has already sent the `greeting`."""
        self._outer = _ConnectionSide(outer)
        self._inner.waiting = memoryview(greeting)
        self._context.meter.count(self._destination)
        self._update()

    def freeze(self) -> None:
        """Move nothing until `thaw`."""
        self._is_frozen = True
        self._update()

    def thaw(self) -> None:
        """Move bytes again."""
        self._is_frozen = False
        # A pool of connections must learn that the server has hung up meanwhile, before it uses this one.
        if self._outer is not None and self._wants_more(self._outer, self._inner):
            self._read(self._outer, self._inner)
        self._update()

    def has_undelivered(self) -> bool:
        """Return whether the jail has written bytes that have not reached the server."""
        outer = self._outer
        if unread_bytes(self._inner.stream):
            return True
        if outer is None:
            return False
        if outer.waiting:
            return True
        # A server that resets has refused what was under way, as it could on a direct connection.
        if outer.is_broken:
            return False
        # The end of the stream counts as one unacknowledged byte, but is no data.
        return unacknowledged_bytes(outer.stream) > (1 if outer.is_shut else 0)

    def inspect(self) -> None:
        """Notice what no event announces: an emptied queue, or a reset of a socket that nobody reads."""
        # The watch also visits connections that are still being dialled, and have no outer socket. It skips
        # closed ones only as a precaution, because their sockets can no longer be asked.
        if self._outer is None or self._is_closed:
            return
        directions = ((self._inner, self._outer), (self._outer, self._inner))
        unwatched = [source for source, sink in directions if not self._wants_more(source, sink)]
        for leg in unwatched:
            if leg.stream.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                self._note_break(leg)
        # Thousands of idle connections come here twenty times a second, and hold the node's interpreter.
        if unwatched:
            self._update()

    def close(self) -> None:
        """Close both sockets at once, which resets them unless both directions have ended in order."""
        if self._is_closed:
            return
        self._is_closed = True
        if self.has_undelivered():
            self._context.meter.lose(self._destination)
        self.abandon()

    def cut_off(self) -> None:
        """Reset the connection because the gate has closed, and say so."""
        self._context.meter.refuse(self._destination, GATE_CLOSED)
        self.close()

    def abandon(self) -> None:
        """Close without a remark about lost bytes, because the caller reports a refusal."""
        self._is_closed = True
        for leg in (self._outer, self._inner):
            if leg is not None:
                self._listen(leg, leg, reads=False, writes=False)
                leg.stream.close()
        self._context.ended(self)

    def _on_readable(self, source: _ConnectionSide, sink: _ConnectionSide) -> None:
        for _ in range(READS_IN_A_ROW):
            may_have_more = self._read(source, sink) == BUFFER_BYTES
            if not may_have_more or self._is_closed or not self._wants_more(source, sink):
                return

    def _read(self, source: _ConnectionSide, sink: _ConnectionSide) -> int:
        """Pass on what has arrived, and return how many bytes went through the shared buffer."""
        size = 0
        try:
            if size := self._context.buffer.fill(source.stream):
                self._pour(sink)
            else:
                # A splice, which moves bytes inside the kernel, also takes nothing when it meets TCP's urgent
                # data. Only an ordinary read shows whether the stream has ended.
                sink.waiting = memoryview(source.stream.recv(BUFFER_BYTES))
                source.is_exhausted = not sink.waiting
        except BlockingIOError:
            return 0
        except OSError:
            self._note_break(source)
            source.is_exhausted = True
        # A splice that stops midway reports only its number of bytes, and so can hide a reset of the sink. An
        # ordinary write must notice that reset now, because a later read would take it for an orderly end.
        has_rest = bool(sink.waiting) and not sink.is_broken
        if has_rest or (source.is_exhausted and not source.is_broken):
            self._write(sink)
        self._update()
        return size

    def _pour(self, sink: _ConnectionSide) -> None:
        """Pass on the bytes in the shared buffer. Those that cannot leave now wait for `_write`."""
        buffer = self._context.buffer
        try:
            if self._context.may_move():
                self._count(sink, buffer.pour(sink.stream))
        except BlockingIOError:
            return
        except OSError:
            self._note_break(sink)
        finally:
            sink.waiting = memoryview(buffer.take_rest())

    def _write(self, sink: _ConnectionSide) -> None:
        """Pass on the waiting bytes, or the end of the stream if none wait."""
        if not self._context.may_move():
            self.cut_off()
            return
        try:
            if sink.waiting:
                size = sink.stream.send(sink.waiting)
                sink.waiting = sink.waiting[size:] or _NOTHING
                self._count(sink, size)
            else:
                sink.stream.shutdown(socket.SHUT_WR)
                sink.is_shut = True
        except BlockingIOError:
            return
        except OSError:
            self._note_break(sink)
        self._update()

    def _count(self, sink: _ConnectionSide, size: int) -> None:
        if sink is self._outer:
            self._context.meter.count(self._destination, sent_bytes=size)
        else:
            self._context.meter.count(self._destination, received_bytes=size)

    def _note_break(self, leg: _ConnectionSide) -> None:
        """Note that a socket was reset. The bytes that came before get `LAST_WORDS_SECONDS` to pass."""
        leg.is_broken = True
        if self._reset_at is None:
            self._reset_at = self._loop.time() + LAST_WORDS_SECONDS

    def _update(self) -> None:
        """Close the connection if it is over, and otherwise wait for the events that let it go on."""
        if self._outer is None or self._is_closed:
            return
        directions = ((self._inner, self._outer), (self._outer, self._inner))
        is_overdue = self._reset_at is not None and self._loop.time() >= self._reset_at
        if is_overdue or all(self._is_over(source, sink) for source, sink in directions):
            self.close()
            return
        for leg, other in directions:
            reads = self._wants_more(leg, other) and not self._is_frozen
            writes = bool(leg.waiting) and not leg.is_broken and not self._is_frozen
            self._listen(leg, other, reads=reads, writes=writes)

    @staticmethod
    def _wants_more(source: _ConnectionSide, sink: _ConnectionSide) -> bool:
        """Return whether to read from `source`. Reading pauses while bytes wait for `sink`."""
        return not (source.is_exhausted or sink.waiting or sink.is_broken)

    @staticmethod
    def _is_over(source: _ConnectionSide, sink: _ConnectionSide) -> bool:
        """Return whether one direction has delivered everything, or can deliver nothing more."""
        return sink.is_broken or (source.is_exhausted and not unacknowledged_bytes(sink.stream))

    def _listen(self, leg: _ConnectionSide, other: _ConnectionSide, *, reads: bool, writes: bool) -> None:
        if reads and not leg.is_reading:
            self._loop.add_reader(leg.stream.fileno(), self._on_readable, leg, other)
        elif leg.is_reading and not reads:
            self._loop.remove_reader(leg.stream.fileno())
        if writes and not leg.is_writing:
            self._loop.add_writer(leg.stream.fileno(), self._write, leg)
        elif leg.is_writing and not writes:
            self._loop.remove_writer(leg.stream.fileno())
        leg.is_reading = reads
        leg.is_writing = writes
