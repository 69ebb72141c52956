"""`Fetcher` applies all rules to a fetch, from the URL to the page."""

from __future__ import annotations

import asyncio
import re
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from itertools import zip_longest
from typing import TYPE_CHECKING, Final, Self

from noria import _core
from noria.oracle.fetching.connections import Connection, KeptConnections, Response
from noria.oracle.fetching.link import Connector, Link, connect_tcp, open_link
from noria.oracle.fetching.page import TRUSTED_CONTENT_BYTES_MAX, FetchError, Page, Priority
from noria.oracle.fetching.rates import BANNED, Pauses, RateLimit, asks_for_pause
from noria.oracle.fetching.settings import FetchSettings
from noria.oracle.fetching.target import (
    Target,
    check_body,
    check_headers,
    encode_request,
    parse_url,
)
from noria.primitives.concurrency.staggered import AllFailed, first_success
from noria.primitives.internet.names import join_authority, system_lookup
from noria.primitives.internet.public_addresses import are_permitted
from noria.primitives.system.interfaces import interface_addresses, interface_subnets

if TYPE_CHECKING:
    from noria.oracle.fetching.relay import EnclaveRelay, PageEnclave


FETCHES_MAX: Final = {Priority.FEED: 384, Priority.REQUEST: 2_560}
"""The number of unfinished fetches of each priority, including those that wait.

It covers five pages of each served feed, and of two overlapping tries of 256 requests.
"""
TURN_TIMEOUTS: Final = {Priority.FEED: 1, Priority.REQUEST: 4}
"""The longest wait for a site's turn, in time limits. Requests come in bursts, and have only three tries."""
ENDPOINTS_MAX: Final = 3
"""The number of a name's addresses that are tried."""
OTHER_FILES: Final = 2_560
"""The open files that requests leave to feeds, lookups and the rest of the process."""
FILES_WANTED: Final = OTHER_FILES + ENDPOINTS_MAX * FETCHES_MAX[Priority.REQUEST]
REQUEST_FETCHES_MIN: Final = 128
OWN_CERTIFICATE_REMEDIES: Final = {
    "the server's certificate is not valid": "a server may not use a certificate that is marked as a CA, "
    "the default of `openssl req -x509`. If yours is, make it again with `-addext basicConstraints=CA:FALSE`",
    "the server's certificate is for another name": "check the address. Only subjectAltName counts, not the "
    "common name: `openssl req` sets it with `-addext subjectAltName=DNS:NAME` or `IP:ADDRESS`",
    "the server's certificate has an unknown issuer": "if the server is yours, pass its self-signed "
    "certificate or its CA's with --root, or with --oracle-roots to a reporter",
}
"""What to do about a server that may be the user's own, by the problem that TLS reports."""

_Endpoint = tuple[str, int]


@dataclass(frozen=True, slots=True, repr=False)
class _FetchRequest:
    """One fetch in progress: the encoded HTTP request, its place in the queues, and its time limit."""

    target: Target
    request: bytes
    priority: Priority
    rank: int
    deadline: asyncio.Timeout

    @property
    def site(self) -> str:
        return join_authority(self.target.host, self.target.port)


class Fetcher:
    """Fetches pages on one event loop. Use it with ``async with``, or call `close`.

    Parameters
    ----------
    settings
        The operator's settings. The default applies every rule.
    own_addresses
        Returns the IP addresses or multiaddrs under which others reach this node. Like the addresses of the
        machine's interfaces, they are refused.
    enclave
        The enclave that signs pages. While it cannot, pages have no evidence.
    timeout_seconds
        The time limit of a fetch. The wait for a turn does not count.
    open_files
        The process's limit. Below `FILES_WANTED`, fewer requests are fetched at once.
    rate
        Requests per second for each name and for each address.
    lookup, connect
        The resolver, which may block, and the function that opens a TCP connection.
    """

    def __init__(
        self,
        settings: FetchSettings | None = None,
        *,
        own_addresses: Callable[[], Iterable[str]] = tuple,
        enclave: PageEnclave | None = None,
        timeout_seconds: float = 5.0,
        open_files: int = FILES_WANTED,
        rate: int = 4,
        lookup: Callable[[str], Sequence[str]] = system_lookup,
        connect: Connector = connect_tcp,
    ) -> None:
        self.enclave = enclave
        self._settings = settings or FetchSettings()
        self._own_addresses = own_addresses
        self._connect = connect
        self._timeout_seconds = timeout_seconds
        self._trust = {roots: _core.TlsTrust(roots) for roots in {b"", self._settings.roots}}
        self._resolver = Resolver(lookup)
        self._kept = KeptConnections()
        self._rate = RateLimit(rate)
        self._pauses = Pauses()
        # Each fetch may dial `ENDPOINTS_MAX` addresses at once, and each socket is an open file.
        affordable = max(REQUEST_FETCHES_MIN, (min(open_files, FILES_WANTED) - OTHER_FILES) // ENDPOINTS_MAX)
        self._unfinished_max = FETCHES_MAX | {Priority.REQUEST: affordable}
        self._unfinished = dict.fromkeys(Priority, 0)
        self._relay: EnclaveRelay | None = None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        self.close()
        # A transport releases its socket in the loop's next iteration.
        await asyncio.sleep(0)

    def close(self) -> None:
        """Close the kept connections. Unfinished fetches close theirs when they end."""
        self._kept.close()
        self.enclave = None
        if self._relay is not None:
            self._relay.close()

    async def fetch(
        self,
        url: str,
        headers: Mapping[str, str] = {},
        *,
        body: bytes | None = None,
        priority: Priority = Priority.FEED,
        rank: int = 0,
    ) -> Page:
        """Return the page at `url`, or raise `FetchError`. Redirects and requests for a pause give no page.

        A `body` makes a POST request, which needs trusted settings. Among waiting fetches of one priority, a
        lower `rank` goes first.
        """
        trusted = self._settings.trusted
        target = parse_url(url, trusted=trusted)
        check_headers(headers, trusted=trusted, host=target.host)
        check_body(body, trusted=trusted)
        self._unfinished[priority] += 1
        try:
            async with asyncio.timeout(self._timeout_seconds) as deadline:
                got = await self._response(
                    _FetchRequest(target, encode_request(target, headers, body), priority, rank, deadline)
                )
        except TimeoutError:
            problem = f"the page did not arrive within {self._timeout_seconds:g} s: try again, or use another"
            raise FetchError("timeout", f"{target.host}: {problem}") from None
        except (FetchError, _core.HttpError) as error:
            rule, problem = error.args
            if rule == "size" and trusted:
                problem = f"the page is larger than {TRUSTED_CONTENT_BYTES_MAX >> 20} MiB: ask for less"
            elif rule == "redirect" and trusted:
                # The new path and query usually repeat the old ones, with a private API's key.
                origin = re.search(r"moved to (https?://[\w.:-]+/)", problem)
                problem = f"the page has moved to {origin[1] if origin else '/'}…: use its new address"
            elif rule == "certificate" and (trusted or target.host in self._settings.hosts):
                flaw = problem.partition(":")[0]
                if remedy := OWN_CERTIFICATE_REMEDIES.get(flaw):
                    problem = f"{flaw}: {remedy}"
            # The cause is not chained, because it can quote a redirect's URL with an API key.
            raise FetchError(rule, f"{target.host}: {problem}") from None
        finally:
            self._unfinished[priority] -= 1
        return Page(
            url, got.status, got.date, got.certificate, got.content, got.evidence, got.age_seconds, trusted
        )

    async def _response(self, order: _FetchRequest) -> Response:
        priority = order.priority
        if self._settings.denies(order.target.host):
            raise FetchError("denied", "oracle_deny lists this name: use another site")
        if self._unfinished[priority] > self._unfinished_max[priority]:
            raise FetchError("rate", "too many pages are being fetched: try again later")
        self._check_pauses(order)
        response = await self._in_enclave(order) or await self._on_kept(order) or await self._on_new(order)
        status = response.status
        seconds = response.retry_seconds
        if asks_for_pause(status, seconds, response.content):
            site = order.site
            now = asyncio.get_running_loop().time()
            self._pauses.pause(
                site, order.request, priority, now, seconds, order.rank, is_ban=status == BANNED
            )
            # This raises the error for the pause that was just recorded.
            self._pauses.check(site, order.request, priority, now, order.rank)
        return response

    def _check_pauses(self, order: _FetchRequest) -> None:
        now = asyncio.get_running_loop().time()
        self._pauses.check(order.site, order.request, order.priority, now, order.rank)

    # ------------------------------------------------------------ three ways to a response

    async def _in_enclave(self, order: _FetchRequest) -> Response | None:
        enclave = self.enclave
        target = order.target
        if enclave is None or not target.is_tls:
            return None
        if self._relay is None:
            from noria.oracle.fetching.relay import EnclaveRelay

            # An enclave that hangs must leave enough time to fetch without it.
            self._relay = EnclaveRelay(self._timeout_seconds / 5)
        if not self._relay.is_ready(enclave, order.priority):
            return None
        _, link = await self._dial(order)
        with closing(link):
            return await self._relay.exchange(
                enclave, link, target.host, order.request, self._roots(target), order.priority
            )

    async def _on_kept(self, order: _FetchRequest) -> Response | None:
        connection = self._kept.take(order.target)
        if connection is None:
            return None
        try:
            await self._wait_for_turn(order, [connection.endpoint])
        except BaseException:
            self._kept.keep(connection)
            raise
        # The server may have closed the connection during the wait for a turn.
        if not connection.link.is_quiet:
            connection.link.close()
            return None
        try:
            return await self._exchange(connection, order)
        except (FetchError, _core.HttpError) as error:
            # A server may close an idle connection just as the request leaves.
            if error.args[0] == "truncated":
                return None
            raise

    async def _on_new(self, order: _FetchRequest) -> Response:
        target = order.target
        session = _core.HttpSession(target.host, self._trust[self._roots(target)] if target.is_tls else None)
        if self._settings.trusted:
            session.allow_large(TRUSTED_CONTENT_BYTES_MAX)
        endpoint, link = await self._dial(order)
        now = asyncio.get_running_loop().time()
        return await self._exchange(Connection(target, endpoint, link, session, now), order)

    async def _exchange(self, connection: Connection, order: _FetchRequest) -> Response:
        response = None
        try:
            response = await connection.exchange(order.request)
            return response
        finally:
            if response is not None and response.is_reusable:
                self._kept.keep(connection)
            else:
                connection.link.close()

    # ------------------------------------------------------------ the way to the server

    def _roots(self, target: Target) -> bytes:
        settings = self._settings
        return settings.roots if settings.trusted or target.host in settings.hosts else b""

    async def _dial(self, order: _FetchRequest) -> tuple[_Endpoint, Link]:
        async def attempt(endpoint: _Endpoint) -> tuple[_Endpoint, Link]:
            return endpoint, await open_link(endpoint, self._settings.proxy, self._connect)

        endpoints = await self._endpoints(order)
        await self._wait_for_turn(order, endpoints)
        try:
            return await first_success(endpoints, attempt, FetchError, discard=lambda late: late[1].close())
        except AllFailed as failure:
            raise failure.errors[0] from None

    async def _endpoints(self, order: _FetchRequest) -> list[_Endpoint]:
        settings = self._settings
        host = order.target.host
        if host in settings.hosts:
            return [settings.hosts[host]]
        # A failed lookup alone must not hand a name to the proxy, because a stranger's name server could
        # fail here and give the proxy a private address.
        if settings.proxy is not None and settings.proxy.resolves_names:
            return [(host, order.target.port)]
        # The final dot keeps the resolver from trying the machine's search domains.
        addresses = await self._resolver.resolve(host if settings.trusted else f"{host}.", order.priority)
        if not settings.trusted:
            proxy = [] if settings.proxy is None else [settings.proxy.host]
            try:
                own = [*self._own_addresses(), *interface_addresses(), *proxy]
            except OSError as error:
                raise FetchError("address", f"this machine cannot list its addresses: {error}") from error
            check_addresses(addresses, own)
        # The families take turns, because one of them may not work here.
        families: dict[bool, list[str]] = {}
        for address in dict.fromkeys(addresses):
            families.setdefault(":" in address, []).append(address)
        mixed = [address for pair in zip_longest(*families.values()) for address in pair if address]
        return [(address, order.target.port) for address in mixed[:ENDPOINTS_MAX]]

    async def _wait_for_turn(self, order: _FetchRequest, endpoints: Sequence[_Endpoint]) -> None:
        keys = (order.target.host, *endpoints)
        if self._settings.trusted or self._rate.take(keys):
            return
        clock = asyncio.get_running_loop().time
        deadline = order.deadline
        seconds_left = (deadline.when() or 0) - clock()
        # The wait for a turn has its own limit, and does not count against that of the fetch.
        deadline.reschedule(None)
        wait_seconds = TURN_TIMEOUTS[order.priority] * self._timeout_seconds
        await self._rate.wait(keys, (order.priority, order.rank), wait_seconds)
        deadline.reschedule(clock() + seconds_left)
        self._check_pauses(order)


def check_addresses(addresses: Sequence[str], own: Iterable[str]) -> None:
    """Raise `FetchError` unless all addresses are public, and outside `own` and the machine's subnets."""
    try:
        subnets = interface_subnets()
    except OSError:
        # A service may be denied the socket that lists them. It must still report, and `own` still applies.
        subnets = []
    if not are_permitted(addresses, own, subnets):
        raise FetchError(
            "address",
            "the name leads to a private address or to this machine's own network: use a public site, or map "
            "the name to its address with NORIA_ORACLE_HOSTS, or with --oracle-host for a reporter",
        )


# Resolves names in threads of their own, because a hostile name server can stall a lookup.


LOOKUPS_MAX: Final = {Priority.FEED: 384, Priority.REQUEST: 1_280}
"""Most running lookups of each priority: enough for five names of each served feed, and of 256 requests."""


class Resolver:
    """Runs one blocking `lookup` for each name at a time. A stalled one does not delay the process's exit."""

    def __init__(self, lookup: Callable[[str], Sequence[str]]) -> None:
        self._lookup = lookup
        self._running: dict[str, asyncio.Future[Sequence[str]]] = {}
        self._counts = dict.fromkeys(Priority, 0)

    async def resolve(self, name: str, priority: Priority) -> Sequence[str]:
        """Return at least one address, or raise `FetchError`."""
        if name not in self._running:
            self._start(name, priority)
        # Other fetches may share this lookup, so one that is cancelled must not cancel it.
        addresses = await asyncio.shield(self._running[name])
        if not addresses:
            raise FetchError("name", "the name cannot be resolved: check its spelling and the network")
        return addresses

    def _start(self, name: str, priority: Priority) -> None:
        if self._counts[priority] >= LOOKUPS_MAX[priority]:
            raise FetchError("rate", "too many names are being resolved: try again later")
        loop = asyncio.get_running_loop()
        thread = threading.Thread(target=self._run, args=(name, priority, loop), name="resolver", daemon=True)
        try:
            thread.start()
        except RuntimeError as error:
            raise FetchError("rate", "this machine allows no further thread: raise its limit") from error
        self._counts[priority] += 1
        self._running[name] = loop.create_future()

    def _run(self, name: str, priority: Priority, loop: asyncio.AbstractEventLoop) -> None:
        addresses: Sequence[str] = ()
        with suppress(OSError, UnicodeError):
            addresses = self._lookup(name)
        with suppress(RuntimeError):  # The loop has closed.
            loop.call_soon_threadsafe(self._finish, name, priority, addresses)

    def _finish(self, name: str, priority: Priority, addresses: Sequence[str]) -> None:
        self._counts[priority] -= 1
        self._running.pop(name).set_result(addresses)
