"""The addresses to which a machine may connect for a third party."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network, IPv6Network, ip_address, ip_network
from typing import Final

_GLOBAL_UNICAST: Final = ip_network("2000::/3")
_NAT64: Final = ip_network("64:ff9b::/96")
"""A gateway translates these addresses to the IPv4 address in their last four bytes (RFC 6052)."""
# Some versions of Python take each of these, or a part of it, for global.
_SPECIAL: Final = (
    ip_network("168.63.129.16/32"),  # Azure's service for its own virtual machines
    ip_network("192.0.0.0/24"),  # protocol assignments
    ip_network("192.88.99.0/24"),  # 6to4 relays
    ip_network("224.0.0.0/4"),  # multicast
    ip_network("2001::/23"),  # protocol assignments, including Teredo
    ip_network("2001:db8::/32"),  # documentation
    ip_network("2002::/16"),  # 6to4, which embeds any IPv4 address
    ip_network("3fff::/20"),  # documentation
)


def is_public(text: str) -> bool:
    """Return whether a text is an IP address of the public internet."""
    try:
        address = ip_address(text)
    except ValueError:
        return False
    is_global = address.is_global if address.version == 4 else address in _GLOBAL_UNICAST and "%" not in text
    return is_global and not any(address in network for network in _SPECIAL)


def are_permitted(
    addresses: Sequence[str], own: Iterable[str], subnets: Sequence[IPv4Network | IPv6Network]
) -> bool:
    """Return whether all addresses are public, and none is in `own` (addresses or multiaddrs) or `subnets`.

    One bad address spoils all, because a name that has one is either hostile or meant for insiders.
    """
    networks = list(subnets)
    for text in map(_translated, own):
        with suppress(ValueError):
            found = ip_address(text.split("/")[2] if text.startswith(("/ip4/", "/ip6/")) else text)
            # With IPv6, the neighbours behind the same firewall have public addresses too.
            networks.append(ip_network((found.packed, 32 if found.version == 4 else 64), strict=False))
    return all(
        is_public(text) and not any(ip_address(text) in network for network in networks)
        for text in map(_translated, addresses)
    )


def _translated(text: str) -> str:
    try:
        address = ip_address(text)
    except ValueError:
        return text
    return str(IPv4Address(address.packed[-4:])) if address in _NAT64 and "%" not in text else text
