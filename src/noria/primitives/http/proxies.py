"""Who has sent an HTTP request, which may have passed a reverse proxy."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import lru_cache
from ipaddress import IPv6Address, IPv6Network, ip_address, ip_network
from typing import Any, Final

_CACHED_MAX: Final = 1_024
_PROXY_HEADERS: Final = frozenset(
    (b"forwarded", b"via", b"x-forwarded-for", b"x-forwarded-host", b"x-forwarded-proto", b"x-real-ip")
)


def check_proxies(proxies: Iterable[str]) -> None:
    """Raise `ValueError` unless each entry is an IP address or a network such as ``10.0.0.0/8``."""
    for proxy in proxies:
        ip_network(proxy)


@lru_cache(_CACHED_MAX)
def is_among(address: str, networks: tuple[str, ...]) -> bool:
    """Return whether an IP address is in one of the networks."""
    return any(ip_address(address) in ip_network(network) for network in networks)


def shows_proxy(scope: Mapping[str, Any]) -> bool:
    """Return whether an ASGI request bears the signs of a proxy.

    nginx adds no header by default, but it then speaks HTTP/1.0, which clients have given up.
    """
    return scope.get("http_version") == "1.0" or any(name in _PROXY_HEADERS for name, _ in scope["headers"])


def forwarded_address(headers: Iterable[tuple[bytes, bytes]]) -> str | None:
    """Return the last value of ``X-Forwarded-For``, or ``None`` if it is no IP address.

    The nearest proxy has added that value. The sender may have invented all earlier ones.
    """
    last = dict(headers).get(b"x-forwarded-for", b"").rpartition(b",")[2]
    try:
        return str(ip_address(last.partition(b"%")[0].strip().decode()))
    except ValueError:
        return None


@lru_cache(_CACHED_MAX)
def subscriber(address: str, ipv6_bits: int) -> str:
    """Return the part of an address that one sender cannot vary: all of IPv4, and a prefix of IPv6."""
    parsed = ip_address(address)
    if not isinstance(parsed, IPv6Address):
        return address
    return str(parsed.ipv4_mapped or IPv6Network((int(parsed), ipv6_bits), strict=False))
