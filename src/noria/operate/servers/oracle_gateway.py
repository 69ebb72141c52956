"""Runs a gateway for the owner's API: publishes its source, follows a node, and listens on loopback."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, suppress
from typing import Final, NoReturn, Self

from noria.account.providers.node_errors import NO_METHOD, CallFailed
from noria.oracle.client.account import OracleAccount
from noria.oracle.gateway.app import OracleGatewayApp
from noria.oracle.gateway.follower import RequestFollower
from noria.oracle.gateway.function import GatewayFunction
from noria.oracle.gateway.results import CALLS_AT_ONCE, PaidResults
from noria.oracle.gateway.waiting_room import WAITING_MAX
from noria.oracle.sources.document import SourceDocument
from noria.primitives.concurrency.background import race, stop_tasks
from noria.primitives.errors import OperationError
from noria.primitives.hexes import format_data
from noria.primitives.system.limits import allow_open_files
from noria.rpc.config import RpcConfig
from noria.rpc.http.server import HttpServer

CONNECTIONS_MAX: Final = 4 * WAITING_MAX
"""Waiting fetches must leave room for those that need not wait."""
HEADER_BYTES_MAX: Final = 16 << 10


class GatewayStuck(OperationError):
    """All calls hang, and only a new process can end their threads."""


class OracleGateway:
    """A running gateway. Entering it publishes the source, unless the chain has it.

    Parameters
    ----------
    account
        Pays for publishing. Its node is the one that the gateway follows, and its `report` gets the log.
    function, source
        The owner's function, and the source that its signature gives.
    port
        The port on 127.0.0.1, or 0 for any.

    Examples
    --------
    ::

        with GatewayFunction(delay) as function:
            source = function.signature.source("https://data.example.com/delay", account.address, "0.005 NOR")
            async with OracleGateway(account, function, source, calls_per_hour=600) as gateway:
                await gateway.wait()
    """

    def __init__(
        self,
        account: OracleAccount,
        function: GatewayFunction,
        source: SourceDocument,
        *,
        calls_per_hour: int,
        port: int = 0,
    ) -> None:
        self._account = account
        self._signature = function.signature
        self._results = PaidResults(function, calls_per_hour, self._report)
        self._rewinds = 0
        self._stack = AsyncExitStack()
        self.source = source
        self.port = port

    async def __aenter__(self) -> Self:
        account = self._account
        async with AsyncExitStack() as stack:
            stack.push_async_callback(self._results.stop)
            count_rewinds = self._count_rewinds if await self._is_rehearsal() else None
            follower = RequestFollower(
                account.access, self.source, self._signature, self._results, self._report, count_rewinds
            )
            self.app = OracleGatewayApp(self.source, follower, self._results)
            server = await self._listen()
            stack.push_async_callback(server.stop)
            await account.publish(self.source)
            await follower.read()
            self._running = asyncio.create_task(race(follower.run(), self._fail_if_stuck()))
            stack.push_async_callback(stop_tasks, [self._running])
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self._stack.aclose()

    async def wait(self) -> None:
        """Serve until cancelled, or raise `GatewayStuck`."""
        await self._running

    def _report(self, line: str) -> None:
        # A full disk or a closed pipe must neither lose a call's result nor end the gateway.
        with suppress(OSError):
            self._account.report(line)

    async def _listen(self) -> HttpServer:
        allow_open_files(2 * CONNECTIONS_MAX)
        limits = RpcConfig(
            port=self.port,
            max_connections=CONNECTIONS_MAX,
            max_header_bytes=HEADER_BYTES_MAX,
            max_body_bytes=1,
            shutdown_seconds=1.0,
        )
        server = HttpServer(self.app, limits)
        server.bind()
        await server.start()
        self.port = server.port
        return server

    async def _is_rehearsal(self) -> bool:
        """Return whether the node is a development chain, which must be told the gateway's port."""
        try:
            await self._announce(0)  # The port 0 changes nothing.
        except CallFailed as error:
            if error.code != NO_METHOD:
                raise
            return False
        return True

    async def _announce(self, port: int) -> int:
        name = format_data(self.source.name)
        return int(await self._account.access.ask("noria_setGateway", name, port, kind=int))

    async def _count_rewinds(self) -> int:
        """Tell a development node the port again, and publish again if the node has gone back."""
        rewinds = await self._announce(self.port)
        if rewinds != self._rewinds:
            await self._account.publish(self.source)
            self._rewinds = rewinds
        return rewinds

    async def _fail_if_stuck(self) -> NoReturn:
        await self._results.stuck.wait()
        raise GatewayStuck(
            f"all {CALLS_AT_ONCE} calls of {self._signature.name} hang: give each of its network calls a "
            "time limit, and start the gateway again"
        )
