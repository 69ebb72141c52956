"""The machine's addresses, their subnets, and the one that others should dial."""

import socket
import sys
from types import SimpleNamespace

import psutil
import pytest

from noria.primitives.system import interfaces

ADDRESSES = {
    "lo": [(socket.AF_INET, "127.0.0.1", "255.0.0.0")],
    "bridge": [(socket.AF_INET, "172.17.0.1", "255.255.0.0"), (psutil.AF_LINK, "02:00:00:00:00:01", None)],
    "eth0": [(socket.AF_INET, "192.0.2.7", None), (socket.AF_INET6, "fe80::7%eth0", "ffff:ffff:ffff:ffff::")],
}
ROUTES = "Iface\nbridge 000011AC 0 1 0 0 0 0000FFFF\neth0 00000000 010200C0 3 0 0 100 00000000\n"


@pytest.fixture
def machine(tmp_path, monkeypatch):
    entries = {
        name: [SimpleNamespace(family=family, address=ip, netmask=mask) for family, ip, mask in rows]
        for name, rows in ADDRESSES.items()
    }
    monkeypatch.setattr(psutil, "net_if_addrs", lambda: entries)
    (tmp_path / "route").write_text(ROUTES)
    monkeypatch.setattr(interfaces, "_ROUTES", tmp_path / "route")


def test_this_machine_has_a_loopback_address():
    assert "127.0.0.1" in interfaces.interface_addresses()


def test_each_ip_address_has_a_subnet(machine):
    assert interfaces.interface_addresses() == ["127.0.0.1", "172.17.0.1", "192.0.2.7", "fe80::7"]
    subnets = list(map(str, interfaces.interface_subnets()))
    assert subnets == ["127.0.0.0/8", "172.17.0.0/16", "192.0.2.7/32", "fe80::/64"]


@pytest.mark.parametrize(("platform", "address"), [("linux", "192.0.2.7"), ("darwin", "172.17.0.1")])
def test_the_main_address_has_the_widest_route_if_routes_are_listed(machine, monkeypatch, platform, address):
    monkeypatch.setattr(sys, "platform", platform)
    assert interfaces.main_address() == address
