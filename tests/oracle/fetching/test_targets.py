"""URLs, headers, addresses and settings. These tests open no socket."""

import asyncio
import threading
from ipaddress import ip_network

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.oracle.fetching import fetcher
from noria.oracle.fetching.page import FetchError, Priority
from noria.oracle.fetching.settings import FetchSettings, InvalidFetchSetting
from noria.oracle.fetching.target import Target, check_headers, encode_request, parse_url
from noria.primitives.internet.public_addresses import is_public
from tests.cases import CASES
from tests.oracle.fetching.offline import PRICE, PUBLIC, PUBLIC_6, Offline, broken

BAD_HOSTS = r"""localhost 127.0.0.1 127.1 0x7f000001 0x7f.0x1 2130706433 ①②⑦.⓪.⓪.① [::1] api.test.
    api..test -a.test api.test:8443 api.test:0 api.test: me@api.test a.test\@b.test api%2etest bücher.test"""
NOT_PUBLIC = """0.0.0.0 10.0.0.1 100.64.0.1 127.0.0.1 168.63.129.16 169.254.169.254 172.16.0.1 192.0.0.9
    192.0.2.1 192.88.99.1 192.168.0.1 198.18.0.1 224.0.1.1 240.0.0.1 255.255.255.255 :: ::1 ::127.0.0.1
    ::ffff:11.22.33.44 64:ff9b::a9fe:a9fe 2001::1 2001:1ff::1 2001:db8::1 2002:a9fe:a9fe::1 3fff::1
    4000::1 fc00::1 fe80::1 fec0::1 ff0e::1 2e00::1%eth0 api.test"""


def test_only_https_urls_with_a_name_are_accepted():
    others = [
        "",
        "api.test",
        "http://api.test",
        "ftp://api.test",
        "https:///x",
        "https://" + "a." * 127 + "test",
    ]
    paths = [PRICE + end for end in ("\n", "\r\nhost: b.test", " HTTP/1.0", "\0", "é", "x" * 4096)]
    for url in [*others, *paths, *(f"https://{host}/" for host in BAD_HOSTS.split())]:
        with broken("url", "reporters fetch only https://name/…"):
            parse_url(url)
    assert parse_url("HTTPS://API.Test:443?A=[1]#@b.test") == Target("api.test", 443, "/?A=[1]", True)
    assert parse_url("https://1.xn--bcher-kva.test//a").path == "//a"


def test_a_trusted_url_may_be_local():
    assert parse_url("http://localhost", trusted=True) == Target("localhost", 80, "/", False)
    assert b"\r\nhost: [::1]:8080\r\n" in encode_request(parse_url("http://[::1]:8080", trusted=True), {})


@pytest.mark.parametrize("trusted", [False, True])
def test_headers_cannot_change_the_transfer(trusted):
    names = [
        "Host",
        "Range",
        "Content-Length",
        "Transfer-Encoding",
        "Accept-Encoding",
        "Upgrade",
        "",
        "a\nkey",
    ]
    if not trusted:
        names += [
            "Cookie",
            "X-RapidAPI-Host",
            "X-Forwarded-Host",
            "X-HTTP-Method-Override",
            "Transfer_Encoding",
        ]
    for headers in [
        *({name: "secret"} for name in names),
        *({"key": "secret" + end} for end in ("\r\nhost: b.test", "\n", "\0", "é", "x" * 8192)),
        {"Key": "secret", "key": "secret"},
        {f"{number}-key": "" for number in range(17)},
    ]:
        with broken("header") as caught:
            check_headers(headers, trusted=trusted)
        assert "secret" not in str(caught.value)


@settings(max_examples=100 * CASES, deadline=None)
@given(*[st.text("ab/?#@:.\\ \r\n\x85", max_size=3)] * 2)
def test_an_accepted_source_gives_exactly_one_request(end, value):
    try:
        target = parse_url("https://api.test" + end)
        check_headers({"key": value})
    except FetchError:
        return
    lines = encode_request(target, {"key": value}).decode().splitlines()
    assert (len(lines), len(lines[0].split()), lines[1]) == (7, 3, f"host: {target.host}")


async def test_one_address_that_is_not_public_refuses_the_name():
    """Attack: a source points into a reporter's private network.

    Reporters connect only to public addresses that they have checked, and follow no redirect.
    """
    for address in NOT_PUBLIC.split():
        network = Offline([PUBLIC, PUBLIC_6, "11.0.0.1", address])
        with broken("address"):
            await network.fetch(PRICE)
        assert not network.dialled
    assert all(map(is_public, [PUBLIC, PUBLIC_6, "192.0.1.0", "2001:200::", "3fff:1000::"]))


async def test_each_connection_has_one_resolution_and_uses_its_addresses():
    network = Offline([PUBLIC_6, "2e00::2", "2e00::3", PUBLIC])
    with broken("connection", "refused"):
        await network.fetch(PRICE)
    assert network.names == ["api.test."]
    for network.addresses, rule in (["127.0.0.1"], "address"), ([], "name"):
        with broken(rule):
            await network.fetch(PRICE)
    assert network.dialled == [(PUBLIC_6, 443), (PUBLIC, 443), ("2e00::2", 443)]


@pytest.mark.parametrize("own", [PUBLIC, f"/ip4/{PUBLIC}/tcp/1", "/ip6/2e00::99/tcp/1"])
async def test_the_nodes_own_addresses_are_refused(own):
    with broken("address"):
        await Offline([PUBLIC, PUBLIC_6], own_addresses=lambda: ["/dns/a.test/tcp/1", own]).fetch(PRICE)


async def test_the_addresses_of_the_interfaces_are_refused(monkeypatch):
    monkeypatch.setattr(fetcher, "interface_addresses", lambda: [PUBLIC, PUBLIC_6])
    with broken("address"):
        await Offline().fetch(PRICE)


async def test_a_translated_address_is_judged_like_its_original_and_a_neighbour_needs_a_mapping(monkeypatch):
    both = [f"64:ff9b::{PUBLIC}", PUBLIC]
    with broken("connection"):
        await Offline(both).fetch(PRICE)
    monkeypatch.setattr(fetcher, "interface_subnets", lambda: [ip_network("11.22.33.0/24")])
    for address in both:
        with broken("address", "--oracle-host"):
            await Offline([address]).fetch(PRICE)
    with broken("connection"):
        await Offline(both, FetchSettings(hosts={"api.test": PUBLIC})).fetch(PRICE)


async def test_stalled_lookups_of_requests_leave_threads_for_feeds(monkeypatch):
    monkeypatch.setitem(fetcher.LOOKUPS_MAX, Priority.REQUEST, 1)
    release = threading.Event()
    names = fetcher.Resolver(lambda name: [PUBLIC] * (name == "fast.test" or release.wait(120)))
    first, second = (asyncio.create_task(names.resolve("slow.test", Priority.REQUEST)) for _ in range(2))
    await asyncio.sleep(0)
    first.cancel()
    with broken("rate"):
        await names.resolve("fast.test", Priority.REQUEST)
    assert await names.resolve("fast.test", Priority.FEED) == [PUBLIC]
    release.set()
    assert await second == [PUBLIC]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("deny", ["https://api.test"]),
        ("deny", [""]),
        ("proxy", "socks5://me:secret@proxy.test:1080"),
        ("proxy", "http://me:secret@proxy.test:0"),
        ("hosts", {"api": "127.0.0.1:1"}),
        ("hosts", {"api.test": "other.test:1"}),
        ("hosts", {"api.test": "127.0.0.1:65536"}),
        ("roots", __file__),
        ("roots", __file__ + ".missing"),
    ],
)
def test_a_bad_setting_is_named(name, value):
    with pytest.raises(InvalidFetchSetting, match=f"^oracle_{name}: (?!.*secret)"):
        FetchSettings(**{name: value})
