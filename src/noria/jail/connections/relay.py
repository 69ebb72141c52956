"""The TCP relay through which a jail without a network reaches its listed destinations."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, Final, TypeVar

from noria.jail.connections.destinations import Destination, InvalidDestination, parse_destinations
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.connections.switchboard import RelayServer
from noria.jail.connections.thread import shared_thread
from noria.jail.connections.traffic import TrafficMeter, TrafficReport
from noria.work.errors import NodeFault

FLUSH_SECONDS: Final = 5.0
ANSWER_SECONDS: Final = 60.0
"""The relay's thread never blocks, so only a machine in trouble takes this long."""

Result = TypeVar("Result")


class RelayStalled(NodeFault):
    """The relay's thread has not answered in time. A `NodeFault` blames the machine, not the call."""


class JailRelay:
    """The relay of one jail. It starts paused. Any thread may call its methods, which block briefly.

    Bytes move only between `resume` and `pause`, and only while the gate is open. A call's jail is resumed
    for each call. A service's jail is resumed once, and has a gate.

    Parameters
    ----------
    dns, listeners
        Bound sockets in the jail's network namespace. The caller closes them, but only after `close`.
    listed
        The user's destinations. The jail reaches no others, whatever the owner allows.
    policy
        The owner's decisions.
    gate
        Is asked in the relay's thread before each lookup, dial and write, and regularly while connections
        are idle. Whenever it says no, they are all reset. It must not block.

    Raises
    ------
    InvalidDestination
        If the owner's list does not cover the user's.
    """

    def __init__(
        self,
        dns: socket.socket,
        listeners: Iterable[socket.socket],
        listed: Iterable[Destination | str],
        policy: ConnectionPolicy,
        gate: Callable[[], bool] = lambda: True,
    ) -> None:
        destinations = parse_destinations(map(str, listed))
        if missing := policy.allowed.missing(destinations):
            raise InvalidDestination(
                f"this machine does not allow {missing[0]}: ask its owner to add it to --native-connect"
            )
        self._thread = shared_thread()
        self._meter = TrafficMeter()

        async def attach() -> RelayServer:
            return RelayServer(self._thread, dns, tuple(listeners), destinations, policy, gate, self._meter)

        self._server = self._run(attach())

    def resume(self) -> None:
        """Answer the jail's queries, and carry its connections."""
        self._run(self._server.resume())

    def pause(self, flush_seconds: float = FLUSH_SECONDS) -> None:
        """Wait for written bytes to leave, and then move nothing until `resume`.

        Connections that still have such bytes after `flush_seconds` are reset and reported. Those that have
        not reached their server are reset too. The others stay open.
        """
        self._run(self._server.pause(flush_seconds), flush_seconds)

    def reset(self) -> None:
        """Reset all connections at once. The jail may open new ones."""
        self._run(self._server.reset())

    def close(self) -> None:
        """Reset all connections, and end the relay. Afterwards, only `take_report` has an effect."""
        self._run(self._server.close())

    def take_report(self) -> TrafficReport:
        """Return the traffic since the last report."""
        return self._meter.take()

    def _run(self, work: Coroutine[Any, Any, Result], extra_seconds: float = 0) -> Result:
        running = asyncio.run_coroutine_threadsafe(work, self._thread.loop)
        try:
            return running.result(ANSWER_SECONDS + extra_seconds)
        except TimeoutError as error:
            raise RelayStalled(
                "the relay for outgoing connections does not answer: restart the node"
            ) from error
