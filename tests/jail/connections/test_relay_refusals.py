"""Where the relay connects, and where it does not. Every lookup here gives only loopback addresses."""

import base64
import socket
import threading
from ipaddress import ip_network

import pytest

from noria.jail.connections import dialer
from noria.jail.connections.destinations import InvalidDestination
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.connections.relay import JailRelay
from tests.jail.connections.outlet import NAME, Outlet, ping
from tests.jail.connections.servers import PATIENCE, LoopbackServer, echo, read_all

UNPINNED = "*.noria.test:{}"


@pytest.fixture
def server():
    with LoopbackServer(echo) as running:
        yield running


def assert_reset(connect):
    with pytest.raises(ConnectionResetError):
        connect().recv(1)


def unresolved(name):
    raise socket.gaierror(socket.EAI_NONAME, name)


def test_a_list_that_the_owner_does_not_cover_gets_no_relay():
    policy = ConnectionPolicy.parse("a.noria.test")
    with (
        socket.socket(type=socket.SOCK_DGRAM) as dns,
        pytest.raises(InvalidDestination, match="native-connect"),
    ):
        JailRelay(dns, [], ["*.noria.test:443"], policy)


def test_a_jail_gets_only_the_users_list(server):
    with Outlet(f"{server.pin('other.noria.test:{}')},{UNPINNED}") as outlet:
        assert outlet.look_up("other.noria.test") is None
        assert outlet.refusal().startswith("other.noria.test is not listed: add it to connect=")


def test_a_name_is_refused_at_the_port_of_another(server):
    allowed = f"{server.pin(NAME + ':{}')},{NAME}:1,{UNPINNED}"
    with Outlet(allowed, f"{NAME}:1,other.noria.test:{{}}") as outlet:
        assert_reset(outlet.connect)
        assert outlet.refusal().startswith(f"{outlet.destination} is not listed")
    assert server.visits == 0


def test_an_address_that_stands_in_for_no_name_is_refused(server):
    with Outlet.to(server) as outlet:
        assert_reset(lambda: outlet.connect_to("127.77.0.1"))
        assert "connect to a listed name" in outlet.refusal()
    assert server.visits == 0


def test_a_name_that_leads_to_this_machine_is_refused(server):
    with Outlet(UNPINNED, port=server.port, lookup=lambda name: ["127.0.0.1"]) as outlet:
        assert_reset(outlet.connect)
        assert "ask its owner to pin the name" in outlet.refusal()
    assert server.visits == 0


def test_each_connection_resolves_again_and_dials_only_what_was_checked(server, monkeypatch):
    answers = [["127.0.0.2", "127.0.0.1"], ["127.0.0.1", "127.0.0.3"]]
    asked = []
    monkeypatch.setattr(dialer, "are_permitted", lambda addresses, *_: "127.0.0.3" not in addresses)

    def lookup(name):
        asked.append(name)
        return answers.pop(0)

    with socket.socket() as deaf, Outlet(UNPINNED, port=server.port, lookup=lookup) as outlet:
        deaf.bind(("127.0.0.2", server.port))
        ping(outlet.connect())
        assert_reset(outlet.connect)
    assert asked == [f"{NAME}."] * 2
    assert server.visits == 1


def test_a_pin_overrides_a_wildcard_and_the_proxy(server):
    with LoopbackServer(echo) as proxy:
        allowed = f"{UNPINNED},{server.pin(NAME + ':{}')}"
        with Outlet(allowed, UNPINNED, proxy=f"http://127.0.0.1:{proxy.port}") as outlet:
            ping(outlet.connect())
        assert (server.visits, proxy.visits) == (1, 0)


def test_a_pin_to_a_name_is_looked_up_for_each_connection_and_may_be_private(server):
    known = {"primary": []}
    with Outlet(f"{NAME}:{{}}=primary:{server.port}", lookup=known.get) as outlet:
        assert_reset(outlet.connect)
        assert "is pinned to a name that cannot be resolved" in outlet.refusal()
        known["primary"] = ["127.0.0.1"]
        ping(outlet.connect())


def test_a_dead_destination_is_a_reset_whose_report_hides_the_pin():
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        with Outlet(f"{NAME}:{{}}=127.0.0.1:{deaf.getsockname()[1]}") as outlet:
            assert_reset(outlet.connect)
            problem = "cannot be reached (Connection refused): check that the server runs"
            assert outlet.refusal() == f"{outlet.destination} {problem}"


def test_a_failed_lookup_is_reported():
    with Outlet(UNPINNED, lookup=unresolved) as outlet:
        assert_reset(outlet.connect)
        assert "cannot be resolved" in outlet.refusal()


def test_a_stalled_lookup_ends_in_a_reset(monkeypatch):
    monkeypatch.setattr(dialer, "DIAL_SECONDS", 0.01)
    release = threading.Event()
    with Outlet(UNPINNED, lookup=lambda name: release.wait(PATIENCE) and []) as outlet:
        outlet.callback(release.set)
        assert_reset(outlet.connect)
        assert "did not answer in time" in outlet.refusal()


def test_the_rules_learn_the_nodes_addresses_its_proxy_and_its_subnets(monkeypatch):
    checks = []
    monkeypatch.setattr(dialer, "are_permitted", lambda *arguments: checks.append(arguments))
    known = {f"{NAME}.": ["127.0.0.2"], "proxy.noria.test": ["127.0.0.3"]}
    options = {"lookup": known.get, "own_addresses": lambda: ["127.0.0.4"]}
    with Outlet(UNPINNED, proxy="http://proxy.noria.test:1", **options) as outlet:
        assert_reset(outlet.connect)
    ((addresses, own, subnets),) = checks
    assert (addresses, own) == (["127.0.0.2"], ["127.0.0.4", "127.0.0.3"])
    assert ip_network("127.0.0.0/8") in subnets


def mock_proxy(answer):
    def talk(link):
        head = b""
        while not head.endswith(b"\r\n\r\n"):
            head += link.recv(1) or b"\r\n\r\n"
        link.sendall(answer)
        link.shutdown(socket.SHUT_WR)
        return head, read_all(link)

    return LoopbackServer(talk)


def test_a_proxy_gets_the_name_and_an_early_greeting_survives():
    with (
        mock_proxy(
            b"HTTP/1.1 100 Continue\r\n\r\n" * 2 + b"HTTP/1.1 200 OK\r\n\r\n220 ready\r\n\r\n"
        ) as proxy,
        Outlet(UNPINNED, proxy=f"http://me:hunter2@127.0.0.1:{proxy.port}", lookup=unresolved) as outlet,
    ):
        link = outlet.connect()
        link.sendall(b"hello")
        link.shutdown(socket.SHUT_WR)
        assert read_all(link) == b"220 ready\r\n\r\n"
        head, rest = proxy.outcome()
    assert head.startswith(f"CONNECT {outlet.destination} HTTP/1.1\r\n".encode())
    assert base64.b64encode(b"me:hunter2") in head
    assert rest == b"hello"


@pytest.mark.parametrize(
    ("answer", "problem"),
    [
        (b"HTTP/1.1 407 hunter2\r\n\r\nhunter2", "with status 407"),
        (b"SSH-2.0\r\n\r\n", "malformed"),
        (b"HTTP/1.1 200 OK\r\n", "malformed"),
        (b"HTTP/1.1 200 OK\r\n" + b"x" * 20_000 + b"\r\n\r\n", "malformed"),
        (b"HTTP/1.1 100 X\r\n\r\n" * 2_000, "malformed"),
    ],
    ids=["refusal", "not HTTP", "cut short", "endless", "never final"],
)
def test_a_proxys_refusal_is_reported_and_its_words_stay_outside(answer, problem):
    with (
        mock_proxy(answer) as proxy,
        Outlet(UNPINNED, proxy=f"http://me:hunter2@127.0.0.1:{proxy.port}", lookup=unresolved) as outlet,
    ):
        assert_reset(outlet.connect)
        assert problem in outlet.refusal()
        assert "hunter2" not in outlet.refusal()


def test_a_proxy_is_not_asked_for_a_name_that_leads_to_a_refused_address(server):
    with Outlet(UNPINNED, proxy=f"http://127.0.0.1:{server.port}", lookup=lambda _: ["127.0.0.2"]) as outlet:
        assert_reset(outlet.connect)
        assert "private address" in outlet.refusal()
    assert server.visits == 0


def test_no_lookup_delays_a_proxy_that_resolves_the_names():
    asked = []
    with (
        mock_proxy(b"HTTP/1.1 200 OK\r\n\r\nready") as proxy,
        Outlet(UNPINNED, proxy=f"http://127.0.0.1:{proxy.port}?dns=proxy", lookup=asked.append) as outlet,
    ):
        assert read_all(outlet.connect()) == b"ready"
    assert asked == []
