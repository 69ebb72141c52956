"""Resolves the host name in a multiaddress, because the transport dials only IP addresses."""

from __future__ import annotations

import asyncio
import socket
from ipaddress import ip_address
from typing import Final

from noria.network.errors import DialFailed

SECONDS: Final = 10.0
"""Time limit for resolving one name."""
ADDRESSES_MAX: Final = 4
"""Maximum number of IP addresses used per name."""
_FAMILIES: Final = {"dns": socket.AF_UNSPEC, "dns4": socket.AF_INET, "dns6": socket.AF_INET6}


def is_name(host: str) -> bool:
    """Return whether a host is a name, and not an IP address."""
    try:
        ip_address(host)
    except ValueError:
        return True
    return False


def has_name(address: str) -> bool:
    """Return whether a multiaddress has a host name."""
    return address.startswith("/dns")


async def resolve(address: str) -> list[str]:
    """Resolve an address such as ``/dns4/example.org/tcp/30400``, or raise `DialFailed`."""
    _, kind, host, rest = address.split("/", 3)
    if kind not in _FAMILIES:
        return [address]
    try:
        async with asyncio.timeout(SECONDS):
            answers = await asyncio.get_running_loop().getaddrinfo(
                host, None, family=_FAMILIES[kind], type=socket.SOCK_STREAM
            )
    except (OSError, UnicodeError, TimeoutError) as error:
        raise DialFailed(str(error) or f"no answer within {SECONDS:g} s") from error
    ips = dict.fromkeys((family, str(where[0])) for family, _, _, _, where in answers)
    return [
        f"/{'ip4' if family == socket.AF_INET else 'ip6'}/{ip.partition('%')[0]}/{rest}"
        for family, ip in list(ips)[:ADDRESSES_MAX]
    ]
