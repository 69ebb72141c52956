"""What a machine's owner has decided about the connections of its jails."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Self

from noria.jail.connections.destinations import AllowList, PinnedHost
from noria.primitives.internet.http_proxy import Proxy, parse_proxy
from noria.primitives.internet.names import system_lookup


@dataclass(frozen=True, slots=True)
class ConnectionPolicy:
    """The destinations that a machine's jails may reach, and the way there. The default allows nothing.

    Attributes
    ----------
    allowed
        The owner's list, with its pins.
    proxy
        The site's HTTP proxy, which carries all connections except the pinned ones.
    own_addresses
        Returns the node's external addresses, which no name may lead to. They may be in libp2p's *multiaddr*
        form, such as ``/ip4/192.0.2.1/tcp/9000``. Any thread may ask.
    lookup
        Returns the addresses of a name, or raises `OSError`. It may block.
    find_member
        Returns the proven address of the member with a label (`noria.network.member_names`), or None. Only
        the jail of a submitted script has it.
    """

    allowed: AllowList = field(default_factory=AllowList)
    proxy: Proxy | None = None
    own_addresses: Callable[[], Iterable[str]] = field(default=tuple, repr=False, compare=False)
    lookup: Callable[[str], Sequence[str]] = field(default=system_lookup, repr=False, compare=False)
    find_member: Callable[[str], Awaitable[PinnedHost | None]] | None = field(default=None, repr=False)

    @classmethod
    def parse(cls, entries: str | Iterable[str], proxy: str | None = None) -> Self:
        """Read an owner's list and a proxy's URL, or raise `InvalidDestination` or `InvalidProxy`."""
        return cls(AllowList.parse(entries), parse_proxy(proxy) if proxy else None)
