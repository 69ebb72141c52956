"""The lists of users and owners, and a call's list on the wire."""

import base64

import msgspec
import pytest

from noria.jail.connections.destinations import AllowList, InvalidDestination, parse_destinations
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.protocol.calls import Call, InvalidCall, pack_header, split_input
from noria.primitives.internet.http_proxy import InvalidProxy

COMMAND = Call(1, 1 << 30, 10, b"", command=("true",))


def test_entries_become_canonical():
    parsed = parse_destinations([" B.noria.test., *.noria.test:80", "b.noria.test:443", "b.noria.test:5", ""])
    assert list(map(str, parsed)) == ["*.noria.test:80", "b.noria.test:443", "b.noria.test:5"]


@pytest.mark.parametrize(
    "entry",
    [
        *("*", "*.test", "*.*.noria.test", "a*.noria.test", "a.*.noria.test", "localhost", ".noria.test"),
        *("127.0.0.1", "127.1", "0x7f.0x1", "[::1]:443", "::1", "*.0.0.1"),
        *("noria.test:0", "noria.test:65536", "noria.test:", "noria.test:x", "noria.test:1:2"),
        *(
            "a\0.noria.test",
            "a b.noria.test",
            "\N{KELVIN SIGN}.noria.test",
            "a." * 130 + "test",
            5,
            b"a.test",
        ),
    ],
)
@pytest.mark.parametrize("parse", [parse_destinations, AllowList.parse])
def test_malformed_entries_are_refused(parse, entry):
    with pytest.raises(InvalidDestination):
        parse([entry])


def test_a_url_is_refused_without_its_password():
    with pytest.raises(InvalidDestination, match="not a URL") as caught:
        parse_destinations("postgresql://me:hunter2@db.noria.test/rows")
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize("parse", [parse_destinations, AllowList.parse])
def test_a_list_has_at_most_64_entries_and_16_ports(parse):
    full = [f"n{index}.noria.test:{1 + index % 16}" for index in range(64)]
    assert parse(full)
    with pytest.raises(InvalidDestination, match="at most 64"):
        parse([*full, "more.noria.test:1"])
    with pytest.raises(InvalidDestination, match="at most 16"):
        parse([*full[1:], "more.noria.test:17"])


def test_a_wildcard_covers_only_what_is_below_it_at_its_port():
    allowed = AllowList.parse("*.files.noria.test,hub.noria.test")
    assert not allowed.missing(
        "a.files.noria.test,a.b.files.noria.test,*.a.files.noria.test,*.files.noria.test"
    )
    outside = "files.noria.test,xfiles.noria.test,*.noria.test,a.files.noria.test:80,*.hub.noria.test"
    assert allowed.missing(outside) == parse_destinations(outside)
    assert not AllowList()
    assert AllowList().missing(["hub.noria.test"]) == parse_destinations("hub.noria.test")


def test_only_an_owner_pins_and_only_an_exact_name_and_port():
    allowed = AllowList.parse("*.noria.test:5,db.noria.test:5=10.0.0.5,six.noria.test=[fd00::5]:8")
    assert allowed.pin("db.noria.test", 5) == ("10.0.0.5", 5)
    assert allowed.pin("six.noria.test", 443) == ("fd00::5", 8)
    assert allowed.pin("db.noria.test", 443) is None
    assert allowed.pin("a.db.noria.test", 5) is None
    assert AllowList.parse(str(allowed)) == allowed
    with pytest.raises(InvalidDestination, match="only a machine's owner"):
        parse_destinations("db.noria.test=10.0.0.5")
    for entries in ("*.noria.test=10.0.0.5", "a.test=10.0.5", "a.test=", "a.test=10.0.0.5,a.test=10.0.0.6"):
        with pytest.raises(InvalidDestination):
            AllowList.parse(entries)


def test_a_policy_shows_no_password():
    policy = ConnectionPolicy.parse("", "http://me:hunter2@proxy.noria.test:3128")
    assert policy.proxy.credentials not in repr(policy)
    with pytest.raises(InvalidProxy) as caught:
        ConnectionPolicy.parse("", "socks5://me:hunter2@proxy.noria.test:3128")
    assert "hunter2" not in str(caught.value)


def test_a_proxy_needs_neither_a_port_nor_a_password():
    proxy = ConnectionPolicy.parse("", "http://me@proxy.noria.test").proxy
    assert (proxy.port, base64.b64decode(proxy.credentials)) == (80, b"me:")


def test_a_call_carries_its_list_only_if_it_has_one():
    assert b"connect" not in pack_header(COMMAND)
    call = msgspec.structs.replace(COMMAND, connect=("*.noria.test:443", "db.noria.test:5432"))
    assert split_input(pack_header(call))[0] == call


@pytest.mark.parametrize(
    "entries",
    [("a.test",), ("A.test:1",), ("b.test:1", "a.test:1"), ("a.test:1",) * 2, ("a.test:1,b.test:1",), ("",)],
)
def test_a_call_with_a_list_that_is_not_canonical_is_invalid(entries):
    with pytest.raises(InvalidCall, match="lower-case name:port"):
        pack_header(msgspec.structs.replace(COMMAND, connect=entries))


def test_a_call_cannot_bring_a_pin():
    with pytest.raises(InvalidCall, match="only a machine's owner"):
        pack_header(msgspec.structs.replace(COMMAND, connect=("a.test:1=127.0.0.1",)))
