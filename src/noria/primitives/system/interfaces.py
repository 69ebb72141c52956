"""The addresses of this machine's network interfaces."""

from __future__ import annotations

import socket
from contextlib import suppress
from ipaddress import IPv4Interface, IPv4Network, IPv6Interface, IPv6Network, ip_address, ip_interface
from pathlib import Path
from typing import Final

from noria.primitives.system import is_linux

_ROUTES: Final = Path("/proc/net/route")


def interface_addresses() -> list[str]:
    """Return all addresses of this machine's interfaces, or raise `OSError`."""
    return [str(address.ip) for _, address in _interfaces()]


def interface_subnets() -> list[IPv4Network | IPv6Network]:
    """Return the subnet of each address of this machine's interfaces, or raise `OSError`."""
    return [address.network for _, address in _interfaces()]


def main_address() -> str | None:
    """Return the IPv4 address of the interface with the widest route, or else the first outward one."""
    with suppress(OSError):
        found = [(name, address.ip) for name, address in _interfaces() if address.version == 4]
        routed = [ip for routed_name in _routed_names() for name, ip in found if name == routed_name]
        outward = [ip for _, ip in found if not ip.is_loopback and not ip.is_link_local]
        return next(map(str, routed or outward), None)
    return None


def _routed_names() -> list[str]:
    """Return the interface of each route that Linux lists, the widest first."""
    routes = []
    with suppress(OSError):
        routes = [line.split() for line in _ROUTES.read_text().splitlines()[1:]] if is_linux() else []
    # Columns 0, 6 and 7 are the interface, the metric and the mask.
    routes.sort(key=lambda route: (int(route[7], 16).bit_count(), int(route[6])))
    return [route[0] for route in routes]


def _interfaces() -> list[tuple[str, IPv4Interface | IPv6Interface]]:
    import psutil

    found = []
    for name, entries in psutil.net_if_addrs().items():
        for entry in entries:
            if entry.family in (socket.AF_INET, socket.AF_INET6):
                # A link-local address ends in the name of its interface, as in ``fe80::1%eth0``.
                address = entry.address.partition("%")[0]
                prefix = f"/{int(ip_address(entry.netmask)).bit_count()}" if entry.netmask else ""
                found.append((name, ip_interface(address + prefix)))
    return found
