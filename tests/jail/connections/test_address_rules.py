"""The rules for addresses, as pure functions. Nothing here connects."""

import sys
from ipaddress import ip_network

import pytest

from noria.primitives.internet.public_addresses import are_permitted
from noria.primitives.system.interfaces import interface_subnets

PUBLIC = "11.22.33.44"


@pytest.mark.parametrize(
    "address",
    [
        *("127.0.0.1", "0.0.0.0", "10.1.2.3", "192.168.1.1", "100.64.0.1", "169.254.1.1", "224.0.0.1"),
        *(
            "::1",
            "::",
            "fe80::1",
            "fd00::1",
            f"::ffff:{PUBLIC}",
            "2002:b16:212c::",
            "2600::1%1",
            "a.test",
            "",
        ),
        *("64:ff9b::10.1.2.3", "64:ff9b::127.0.0.1", f"64:ff9b:1::{PUBLIC}", f"64:ff9b::{PUBLIC}%1"),
    ],
)
def test_one_address_that_is_not_public_spoils_all(address):
    assert not are_permitted([PUBLIC, address], [], [])


@pytest.mark.parametrize("address", [PUBLIC, f"64:ff9b::{PUBLIC}"])
def test_the_machines_own_addresses_and_subnets_are_refused(address):
    assert are_permitted([address], ["11.22.33.45"], [ip_network("11.22.34.0/24"), ip_network("2600::/48")])
    for own in (PUBLIC, f"/ip4/{PUBLIC}/tcp/1", f"64:ff9b::{PUBLIC}"):
        assert not are_permitted([address], [own], [])
    assert not are_permitted([address], [], [ip_network("11.22.33.0/24")])


def test_neighbours_in_an_ipv6_subnet_are_refused():
    assert are_permitted(["2600:0:1::1"], [], [ip_network("2600::/48")])
    assert not are_permitted(["2600:0:0:1::1"], [], [ip_network("2600::/48")])


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has jails")
def test_the_subnets_have_their_interfaces_masks():
    assert ip_network("127.0.0.0/8") in interface_subnets()
