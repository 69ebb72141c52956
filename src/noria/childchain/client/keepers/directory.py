"""Clients for a child's nodes. A keeper's URL must not lead a stranger into this machine's own network."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Iterable
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from typing import Any, Final, Self

from websockets.exceptions import InvalidURI
from websockets.uri import parse_uri

from noria.account.providers.node_errors import NodeUnreachable
from noria.account.providers.node_socket import NodeSocket
from noria.account.providers.node_url import InvalidUrl, socket_url
from noria.account.providers.rpc_access import RpcAccess
from noria.childchain.snapshots.sources import ChildRpc
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.concurrency.staggered import AllFailed, first_success
from noria.primitives.errors import bad_argument
from noria.primitives.internet.public_addresses import are_permitted
from noria.primitives.system.interfaces import interface_subnets

NETWORKS_VARIABLE: Final = "NORIA_KEEPER_NETWORKS"
NAMED_MAX: Final = 32
"""Clients that stay open. A rotation needs 14, and further rotations must not add connections for ever."""
ADDRESSES_MAX: Final = 4
"""The addresses of one name that are tried. A stranger's name can have hundreds."""
_ALL_NETWORKS: Final = [ip_network("0.0.0.0/0"), ip_network("::/0")]


class RpcDirectory:
    """A `Directory` whose clients connect when they are used. Use it as an asynchronous context manager.

    Raises
    ------
    InvalidUrl, BadArgument
        If one of the user's `urls` or ``NORIA_KEEPER_NETWORKS`` is malformed.
    """

    def __init__(self, urls: Iterable[str] = ()) -> None:
        self.given = [RpcAccess(url) for url in dict.fromkeys(urls)]
        self._networks = _allowed_networks()
        self._named: dict[tuple[str, bool], RpcAccess] = {}
        """The one that was used last comes last."""
        self._closing = BackgroundTasks("directory")

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await asyncio.gather(*(node.close() for node in (*self.given, *self._named.values())))
        await self._closing.wait()

    def named(self, url: str, *, is_trusted: bool = False) -> ChildRpc:
        """See `Directory.named`."""
        node = next((each for each in self.given if each.url == url), None)
        if node is not None:
            return node
        node = self._named.pop((url, is_trusted), None)
        if node is None:
            try:
                node = _StrangersNode(url, _ALL_NETWORKS if is_trusted else self._networks)
            except InvalidUrl:
                return _MalformedNode(url)
        self._named[url, is_trusted] = node
        if len(self._named) > NAMED_MAX:
            oldest = self._named.pop(next(iter(self._named)))
            self._closing.spawn(oldest.close())
        return node


class _MalformedNode:
    """Stands for a keeper whose URL is useless, so that callers treat it like one that is down."""

    def __init__(self, url: str) -> None:
        self.url = url

    async def ask(self, method: str, *params: object, kind: Any) -> Any:
        raise NodeUnreachable(f"the keeper's URL {self.url!r} is malformed: the operator must replace it")


class _StrangersNode(RpcAccess):
    """Connects only to an address that it has checked, because a second lookup could give another one."""

    def __init__(self, url: str, networks: list[IPv4Network | IPv6Network]) -> None:
        super().__init__(url)
        self._networks = networks

    async def _dial(self, url: str) -> NodeSocket:
        addresses = await _addresses_of(url)
        others = [each for each in addresses if not self._is_allowed(each)]
        if not are_permitted(others, (), _own_subnets()):
            raise NodeUnreachable(
                f"{url} leads to a private address or to this machine's own network: if you expect a keeper "
                f"there, set {NETWORKS_VARIABLE}={','.join(addresses)}"
            )
        try:
            return await first_success(
                addresses,
                lambda address: NodeSocket.open(url, self._ping_seconds, address=address),
                NodeUnreachable,
                discard=NodeSocket.abort,
            )
        except AllFailed as failed:
            raise NodeUnreachable(str(failed)) from failed

    def _is_allowed(self, address: str) -> bool:
        return any(ip_address(address) in network for network in self._networks)


async def _addresses_of(url: str) -> list[str]:
    try:
        host = parse_uri(socket_url(url)).host
        found = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, ValueError, InvalidURI) as error:
        raise NodeUnreachable(f"cannot find the address of {url}: {error}") from error
    return list(dict.fromkeys(str(each[4][0]) for each in found))[:ADDRESSES_MAX]


def _own_subnets() -> list[IPv4Network | IPv6Network]:
    try:
        return interface_subnets()
    except OSError:
        return []  # A service may be denied the socket that lists them. Private addresses stay refused.


def _allowed_networks() -> list[IPv4Network | IPv6Network]:
    texts = os.environ.get(NETWORKS_VARIABLE, "").replace(",", " ").split()
    with bad_argument(ValueError, prefix=f"{NETWORKS_VARIABLE} needs networks such as 10.0.0.0/8: "):
        return [ip_network(text, strict=False) for text in texts]
