"""The node's end of the socket to a service's worker, whose packets and descriptors are hostile."""

from __future__ import annotations

import asyncio
import itertools
import os
import socket
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from noria.hosting.services.jail.worker import CONNECT, PACKET, PORTS, PORTS_MAX
from noria.jail.process import JailBroken

PACKET_BYTES_MAX: Final = PACKET.size + 2 * PORTS_MAX
_CLOSE_ON_EXEC: Final = 0x40000000
"""``MSG_CMSG_CLOEXEC``."""
_DESCRIPTOR_BYTES: Final = 4


@dataclass(frozen=True, slots=True)
class JailWorkerAnswer:
    """The worker's answer to one order. Only that to CONNECT may have a `link`, a connected TCP socket."""

    value: int
    rest: bytes
    link: socket.socket | None


class JailWorkerClient:
    """The node's client of a jail's worker. It sends orders in sequence, and matches the answers to them.

    It calls `on_broken` once: with the error if the worker breaks the protocol, or with None if it ends.
    """

    def __init__(self, channel: socket.socket, on_broken: Callable[[JailBroken | None], None]) -> None:
        self._channel = channel
        self._on_broken = on_broken
        self._loop = asyncio.get_running_loop()
        self._numbers = itertools.count(1)
        self._open: dict[tuple[int, int], asyncio.Future[JailWorkerAnswer | None]] = {}
        self._unsent: deque[tuple[bytes, Sequence[int]]] = deque()
        self._is_closed = False
        channel.setblocking(False)
        self._loop.add_reader(channel, self._receive)

    def ask(
        self, kind: int, value: int = 0, descriptors: Sequence[int] = ()
    ) -> tuple[int, asyncio.Future[JailWorkerAnswer | None]]:
        """Send an order, and return its id and its answer, which is None after `close`."""
        number = next(self._numbers)
        answer: asyncio.Future[JailWorkerAnswer | None] = self._loop.create_future()
        if self._is_closed:
            answer.set_result(None)
        else:
            self._open[kind, number] = answer
        self.tell(kind, number, value, descriptors)
        return number, answer

    def tell(self, kind: int, number: int, value: int, descriptors: Sequence[int] = ()) -> None:
        """Send a packet, and close the descriptors afterwards."""
        self._unsent.append((PACKET.pack(kind, number, value), descriptors))
        if self._is_closed:
            self._drop_unsent()
        elif len(self._unsent) == 1 and not self._send():
            self._loop.add_writer(self._channel, self._send_later)

    def close(self) -> None:
        """Stop using the socket, which stays open."""
        if not self._is_closed:
            self._is_closed = True
            self._loop.remove_reader(self._channel)
            self._loop.remove_writer(self._channel)
            self._drop_unsent()
            for answer in self._open.values():
                if not answer.done():
                    answer.set_result(None)
            self._open.clear()

    def _drop_unsent(self) -> None:
        while self._unsent:
            _close_all(self._unsent.popleft()[1])

    def _send(self) -> bool:
        """Return whether nothing is left to send."""
        while self._unsent:
            packet, descriptors = self._unsent[0]
            try:
                if descriptors:
                    socket.send_fds(self._channel, [packet], descriptors)
                else:
                    self._channel.send(packet)
            except BlockingIOError:
                return False
            except OSError:
                self._break(None)
                return True
            _close_all(self._unsent.popleft()[1])
        return True

    def _send_later(self) -> None:
        if self._send() and not self._is_closed:
            self._loop.remove_writer(self._channel)

    def _receive(self) -> None:
        try:
            room = socket.CMSG_LEN(_DESCRIPTOR_BYTES)
            packet, extras, flags, _ = self._channel.recvmsg(PACKET_BYTES_MAX, room, _CLOSE_ON_EXEC)
        except BlockingIOError:
            return
        except OSError:
            self._break(None)
            return
        rights = (data for _, kind, data in extras if kind == socket.SCM_RIGHTS)
        descriptors = [descriptor for data in rights for descriptor in memoryview(data).cast("i")]
        try:
            if not packet:
                self._break(None)
            elif flags & socket.MSG_TRUNC or len(packet) < PACKET.size:
                raise JailBroken("the jail has sent a message of the wrong size")
            else:
                self._accept(packet, descriptors)
        except JailBroken as error:
            self._break(error)
        finally:
            _close_all(descriptors)

    def _accept(self, packet: bytes, descriptors: list[int]) -> None:
        kind, number, value = PACKET.unpack_from(packet)
        rest = packet[PACKET.size :]
        is_misshapen = (rest and kind != PORTS) or len(rest) % 2 or (descriptors and kind != CONNECT)
        if is_misshapen or (kind, number) not in self._open:
            raise JailBroken("the jail has sent a message that nobody has asked for")
        link = _connected(descriptors) if descriptors else None
        answer = self._open.pop((kind, number))
        if not answer.done():
            answer.set_result(JailWorkerAnswer(value, rest, link))
        # The caller has given up, so nobody else would close the socket.
        elif link is not None:
            link.close()

    def _break(self, error: JailBroken | None) -> None:
        self.close()
        self._on_broken(error)


def _connected(descriptors: list[int]) -> socket.socket | None:
    """Take a TCP socket out of the list. Return None if it has no peer, as after a reset."""
    wrong = "the jail has passed something other than a TCP socket"
    try:
        link = socket.socket(fileno=descriptors[0])
    except OSError:
        raise JailBroken(wrong) from None
    del descriptors[0]
    is_internet = link.family in (socket.AF_INET, socket.AF_INET6)
    if not is_internet or (link.type, link.proto) != (socket.SOCK_STREAM, socket.IPPROTO_TCP):
        link.close()
        raise JailBroken(wrong)
    try:
        link.getpeername()
        link.setblocking(False)
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    except OSError:
        link.close()
        return None
    return link


def _close_all(descriptors: Sequence[int]) -> None:
    for descriptor in descriptors:
        os.close(descriptor)
