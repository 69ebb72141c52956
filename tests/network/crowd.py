"""Many peers of one node, each with a real transport and, on loopback, a source address of its own."""

from __future__ import annotations

import asyncio
import secrets
import time
from contextlib import AsyncExitStack, suppress
from dataclasses import replace

from noria.network.config import TransportConfig
from noria.network.discovery.outbound import named_peer
from noria.network.discovery.peer_lists import PEERS_MAX, decode_peers, encode_peers_request, socket_of
from noria.network.errors import TransportError
from noria.network.topics import chain_topics, protocol_specs
from noria.network.transport import Transport
from noria.primitives.backoff import Backoff


class PeerCrowd(AsyncExitStack):
    """Connects peers to the node at `address`, and closes them all when the context ends.

    A transport cannot choose its source address, so a peer with a `source` such as 127.1.2.3 goes through a
    forwarder that binds it. With `None`, the peer dials directly, as from a machine of the lab.
    """

    def __init__(self, address: str, genesis_root: bytes, parameters) -> None:
        super().__init__()
        self._address, self.node = address, named_peer(address)
        self._topics = chain_topics(genesis_root)
        self._config = TransportConfig(
            genesis_root.hex(),
            "crowd/1",
            protocols=protocol_specs(self._topics, parameters),
            listen=("/ip4/127.0.0.1/tcp/0",),
            peers_wanted=0,
            hole_punching=False,
        )
        self._routes: dict[str | None, str] = {None: address}
        self.reconnections = 0

    async def route(self, source: str | None) -> str:
        """Return an address through which the node sees `source` connect."""
        if source not in self._routes:
            target = socket_of(self._address)

            async def forward(reader, writer) -> None:
                with suppress(OSError, asyncio.CancelledError):
                    far = await asyncio.open_connection(str(target.ip), target.port, local_addr=(source, 0))
                    await asyncio.gather(_copy(reader, far[1]), _copy(far[0], writer))
                writer.close()

            server = await asyncio.start_server(forward, "127.0.0.1", 0)
            self.callback(server.close)
            self._routes[source] = f"/ip4/127.0.0.1/tcp/{server.sockets[0].getsockname()[1]}/p2p/{self.node}"
        return self._routes[source]

    async def peer(self, **changes) -> Transport:
        """Start a transport with a new identity, which has dialled nobody."""
        transport = await Transport.start(secrets.token_bytes(32), replace(self._config, **changes))
        return await self.enter_async_context(transport)

    async def resident(self, source: str | None) -> Transport:
        """Start a peer that has the node as its bootstrap address, and so returns whenever it is dropped."""
        return await self.peer(bootstrap=(await self.route(source),))

    async def newcomer(self, source: str | None, limit_seconds: float = 30.0) -> float | None:
        """Return the seconds until a new peer has addresses from the node, or `None`. The peer then stays."""
        transport, route = await self.peer(), await self.route(source)
        begun, backoff = time.monotonic(), Backoff(0.5, limit_seconds)
        request = encode_peers_request(PEERS_MAX)
        with suppress(TimeoutError):
            async with asyncio.timeout(limit_seconds):
                while True:
                    with suppress(TransportError):
                        if not transport.is_connected(self.node):
                            await transport.dial(route)
                        if decode_peers(await transport.request(self.node, self._topics.peers, request)):
                            return time.monotonic() - begun
                    await asyncio.sleep(backoff.next_pause())
        return None

    async def keep_reconnecting(self, source: str | None, pause_seconds: float = 0.5) -> None:
        """Until cancelled, connect under a new identity whenever the node has dropped the last one."""
        route = await self.route(source)
        while True:
            async with await Transport.start(secrets.token_bytes(32), self._config) as transport:
                with suppress(TransportError):
                    await transport.dial(route)
                self.reconnections += 1
                await asyncio.sleep(pause_seconds)
                while transport.is_connected(self.node):
                    await asyncio.sleep(pause_seconds)


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        with suppress(OSError):
            while data := await reader.read(1 << 16):
                writer.write(data)
    finally:
        writer.close()
