"""Lets a jail's relay work only while a call runs, and tells the client and the owner what it has done."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, wait
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from noria.jail.connections.destinations import parse_destinations
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.connections.relay import FLUSH_SECONDS, JailRelay
from noria.jail.exchange import Exchange
from noria.jail.process import TICK_SECONDS, Jail
from noria.jail.protocol.notes import REFUSED, UNDELIVERED, connection_lines
from noria.primitives.diagnostics.lazy_log import LazyLogger

_log: Final = LazyLogger(__name__)


class CallRelay:
    """Runs a jail's relay only while a call runs, and reports each call's traffic. Close it before the jail.

    `entries` are the destinations of the jail's calls.

    If the calls are the owner's own, their list needs no consent, and nothing enters the owner's log.
    """

    def __init__(
        self, jail: Jail, entries: Sequence[str], policy: ConnectionPolicy, *, is_owners: bool
    ) -> None:
        assert jail.sockets is not None
        if is_owners:
            policy = replace(policy, allowed=replace(policy.allowed, entries=parse_destinations(entries)))
        self._jail = jail
        self._is_owners = is_owners
        self._stopping: threading.Event | None = None
        self._relay = JailRelay(jail.sockets.dns, jail.sockets.listeners, entries, policy, gate=self._is_open)

    @contextmanager
    def serve(self, exchange: Exchange, stopping: threading.Event, requester: str) -> Iterator[None]:
        """Relay for the call that runs in this context, and then add the refusals to its log.

        `stopping` or an exception resets all connections. The jail is still alive then, because its death
        would close them in the ordinary way, and a server could take half of an upload for the whole.
        """
        self._stopping = stopping
        # The call's paid time stops before the jail sends its output files to the node, which can take long.
        # The exchange calls `on_end` between the two, so the jail has no network in that unpaid time.
        exchange.on_end = self.finish
        try:
            self._relay.resume()
            yield
        except BaseException:
            self.close()
            raise
        finally:
            self._stopping = None
            report = self._relay.take_report()
            exchange.notes += connection_lines(REFUSED, report.refusals)
            exchange.notes += connection_lines(UNDELIVERED, report.undelivered)
            if not self._is_owners:
                _log.info("native_call_connections", requester=requester, **report.log_fields())

    def finish(self) -> None:
        """Wait until the call's last bytes have left or are reset, and pause the relay.

        Another thread waits for the relay, because this one must go on checking the jail's limits.
        """
        paused: Future[None] = Future()
        threading.Thread(target=self._pause, args=(paused,), name="noria-flush", daemon=True).start()
        while not wait([paused], TICK_SECONDS).done:
            self._jail.tick()
        paused.result()
        # A stop resets the connections, which can end the wait before its next tick. The call has then lost
        # its last bytes, and must not pass for a success.
        self._jail.tick()

    def close(self) -> None:
        """Reset all connections, for good."""
        self._relay.close()

    def _pause(self, paused: Future[None]) -> None:
        try:
            self._relay.pause(FLUSH_SECONDS)
        except Exception as error:
            paused.set_exception(error)
        else:
            paused.set_result(None)

    def _is_open(self) -> bool:
        """Return whether connections may stay. They may between calls, when the relay moves nothing."""
        stopping = self._stopping
        return stopping is None or not stopping.is_set()
