"""Opens the outer half of a jail's connection: to a pin, through a proxy, or to checked addresses."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, suppress
from ipaddress import ip_address
from itertools import zip_longest
from typing import Final

from noria.jail.connections.destinations import Destination, PinnedHost
from noria.jail.connections.policy import ConnectionPolicy
from noria.network.member_names import MEMBERS_SUFFIX
from noria.primitives.concurrency.daemon_calls import call_in_daemon
from noria.primitives.errors import Error
from noria.primitives.internet.http_proxy import (
    PROXY_HEAD_BYTES_MAX,
    Proxy,
    answer_status,
    final_answer,
    tunnel_request,
)
from noria.primitives.internet.public_addresses import are_permitted
from noria.primitives.system.interfaces import interface_subnets
from noria.primitives.system.tcp import prepare_for_relay

LOOKUPS_MAX: Final = 8
"""The most lookups of one jail at a time. Each takes a thread."""
DIAL_SECONDS: Final = 60.0
"""The limit for all steps together, from the wait for a lookup to the proxy's answer."""
ATTEMPT_SECONDS: Final = 3.5
"""How long an address may be silent if another one remains. Linux has sent three requests by then."""
ADDRESSES_MAX: Final = 8
GATE_CLOSED: Final = "is cut off, because this copy may not connect now: try again later"
"""The refusal at a closed gate. "This copy" is the instance of a service that runs on this machine."""
_ASK_OWNER: Final = "ask the machine's owner to check --native-proxy"
_PROXY_UNKNOWN: Final = f"needs the site's proxy, whose name cannot be resolved: {_ASK_OWNER}"
_PIN_UNKNOWN: Final = "is pinned to a name that cannot be resolved: ask the machine's owner to check the pin"


class DestinationUnreachable(Error):
    """A destination is refused or out of reach. The message is a sentence without its subject, the name."""


class JailDialer:
    """Opens the connections from the machine to the servers that one jail asks for.

    Parameters
    ----------
    policy
        The owner's pins, proxy and addresses. The caller has checked the destinations against the lists.
    may_move
        Is asked just before each lookup, dial and write.
    all_lookups
        The places for lookups that all jails share.
    """

    def __init__(
        self, policy: ConnectionPolicy, may_move: Callable[[], bool], all_lookups: asyncio.Semaphore
    ) -> None:
        self._policy = policy
        self._may_move = may_move
        self._lookups = (asyncio.Semaphore(LOOKUPS_MAX), all_lookups)

    async def dial(self, destination: Destination) -> tuple[socket.socket, bytes]:
        """Return a connected socket and any bytes read from it, or raise `DestinationUnreachable`."""
        try:
            async with asyncio.timeout(DIAL_SECONDS):
                return await self._dial(destination)
        except TimeoutError as error:
            raise DestinationUnreachable("did not answer in time: check that the server runs") from error
        except OSError as error:
            raise DestinationUnreachable(
                f"cannot be reached ({_reason(error)}): check that the server runs"
            ) from error

    async def _dial(self, destination: Destination) -> tuple[socket.socket, bytes]:
        if destination.name.endswith(MEMBERS_SUFFIX):
            return await self._connect(await self._find_member(destination.name)), b""
        # The owner has chosen this host, so neither the rules for addresses nor the proxy apply.
        if pin := self._policy.allowed.pin(destination.name, destination.port):
            host, port = pin
            return await self._connect_any(await self._find_host(host, _PIN_UNKNOWN), port), b""
        proxy = self._policy.proxy
        proxy_addresses = await self._find_host(proxy.host, _PROXY_UNKNOWN) if proxy else []
        if proxy and proxy.resolves_names:
            return await self._tunnel(proxy, proxy_addresses, destination)
        # The final dot keeps the resolver from trying the machine's search domains.
        addresses = await self._look_up(f"{destination.name}.")
        if not are_permitted(
            addresses, [*self._policy.own_addresses(), *proxy_addresses], interface_subnets()
        ):
            raise DestinationUnreachable(
                "leads to a private address or to the machine's own network: ask its owner to pin the name"
            )
        # Behind a proxy, a machine often cannot resolve outside names at all.
        if proxy:
            return await self._tunnel(proxy, proxy_addresses, destination)
        if not addresses:
            raise DestinationUnreachable("cannot be resolved: check its spelling")
        # The checked addresses are dialled, and not the name, whose second lookup could give others.
        return await self._connect_any(addresses, destination.port), b""

    async def _find_member(self, name: str) -> PinnedHost:
        """Return a member's peer port. No list of the owner's gives these names to an ordinary call."""
        if self._policy.find_member is None:
            raise DestinationUnreachable("is reserved for submitted scripts: remove it from connect=")
        self._check_gate()
        if (place := await self._policy.find_member(name.removesuffix(MEMBERS_SUFFIX))) is None:
            raise DestinationUnreachable("is no member's node that answers now")
        return place

    async def _find_host(self, host: str, problem: str) -> Sequence[str]:
        """Return the current addresses of a host that the owner has chosen, or fail with `problem`."""
        with suppress(ValueError):
            return [str(ip_address(host))]
        addresses = await self._look_up(host)
        if not addresses:
            raise DestinationUnreachable(problem)
        return addresses

    async def _look_up(self, name: str) -> Sequence[str]:
        """Return a name's addresses, or none if the lookup fails."""
        async with AsyncExitStack() as places:
            for semaphore in self._lookups:
                await places.enter_async_context(semaphore)
            self._check_gate()
            try:
                running = asyncio.wrap_future(call_in_daemon(lambda: self._ask_resolver(name), "lookup"))
            except RuntimeError as error:
                raise DestinationUnreachable(
                    "cannot be resolved, because the machine is overloaded: try again"
                ) from error
            # Nothing can stop the thread, so it keeps its places even if the connection gives up.
            places.pop_all()
        running.add_done_callback(self._free_places)
        return await asyncio.shield(running)

    def _free_places(self, _: object) -> None:
        for semaphore in self._lookups:
            semaphore.release()

    def _ask_resolver(self, name: str) -> Sequence[str]:
        try:
            return self._policy.lookup(name)
        except (OSError, UnicodeError):
            return ()

    async def _connect_any(self, addresses: Sequence[str], port: int) -> socket.socket:
        """Try one address at a time, so that a connection never has more than one outer socket."""
        *earlier, last = _alternate_families(addresses)[:ADDRESSES_MAX]
        for address in earlier:
            with suppress(OSError):
                async with asyncio.timeout(ATTEMPT_SECONDS):
                    return await self._connect((address, port))
        return await self._connect((last, port))

    async def _connect(self, place: tuple[str, int]) -> socket.socket:
        self._check_gate()
        outer = socket.socket(socket.AF_INET6 if ":" in place[0] else socket.AF_INET)
        try:
            prepare_for_relay(outer)
            await asyncio.get_running_loop().sock_connect(outer, place)
        except BaseException:
            outer.close()
            raise
        return outer

    async def _tunnel(
        self, proxy: Proxy, addresses: Sequence[str], destination: Destination
    ) -> tuple[socket.socket, bytes]:
        try:
            outer = await self._connect_any(addresses, proxy.port)
            try:
                self._check_gate()
                request = tunnel_request(proxy, destination.name, destination.port)
                await asyncio.get_running_loop().sock_sendall(outer, request)
                return outer, await _read_proxys_answer(outer)
            except BaseException:
                outer.close()
                raise
        except OSError as error:
            raise DestinationUnreachable(
                f"needs the site's proxy, which fails ({_reason(error)}): {_ASK_OWNER}"
            ) from error

    def _check_gate(self) -> None:
        if not self._may_move():
            raise DestinationUnreachable(GATE_CLOSED)


async def _read_proxys_answer(outer: socket.socket) -> bytes:
    """Return the bytes that follow a consenting answer. A server that speaks first has sent them."""
    received = b""
    while b"\r\n\r\n" not in final_answer(received) and len(received) < PROXY_HEAD_BYTES_MAX:
        data = await asyncio.get_running_loop().sock_recv(outer, PROXY_HEAD_BYTES_MAX - len(received))
        if not data:
            break
        received += data
    head, is_complete, greeting = final_answer(received).partition(b"\r\n\r\n")
    status = answer_status(head)
    if status is not None and status // 100 != 2:
        raise DestinationUnreachable(f"is refused by the site's proxy, with status {status}: {_ASK_OWNER}")
    if status is None or not is_complete:
        raise DestinationUnreachable(f"needs the site's proxy, whose answer is malformed: {_ASK_OWNER}")
    return greeting


def _alternate_families(addresses: Sequence[str]) -> list[str]:
    """Let IPv4 and IPv6 take turns, because one of them may not work here."""
    families: dict[bool, list[str]] = {}
    for address in dict.fromkeys(addresses):
        families.setdefault(":" in address, []).append(address)
    return [address for pair in zip_longest(*families.values()) for address in pair if address]


def _reason(error: OSError) -> str:
    """Describe an error without asyncio's text, which shows the address."""
    return os.strerror(error.errno) if error.errno and error.errno > 0 else "no address works"
