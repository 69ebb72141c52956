"""Who has sent an HTTP request, which may have passed a reverse proxy."""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from ipaddress import IPv6Address, IPv6Network, ip_address, ip_network
from typing import Final

_CACHED_MAX: Final = 1_024


def check_proxies(proxies: Iterable[str]) -> None:
    """Raise `ValueError` unless each entry is an IP address or a network such as ``10.0.0.0/8``."""
    for proxy in proxies:
        ip_network(proxy)


@lru_cache(_CACHED_MAX)
def is_among(address: str, networks: tuple[str, ...]) -> bool:
    """Return whether an IP address is in one of the networks."""
    return any(ip_address(address) in ip_network(network) for network in networks)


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
