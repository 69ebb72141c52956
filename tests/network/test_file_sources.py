"""Fetching and storing network files."""

import datetime
import ipaddress
import os
import select
import socket
import ssl
import threading
from dataclasses import replace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from noria._core import StoreFull
from noria.light.genesis import genesis_root_of
from noria.network.joining.file_sources import (
    FileUnavailable,
    InvalidLocator,
    Locator,
    load_file,
    parse_locator,
    read_stored,
    refresh_file,
)
from noria.network.joining.network_file import InvalidNetworkFile, NetworkFileError, WrongGenesisRoot
from tests.network.public_files import public_chain, signed_file, web_server

SPEC, KEYS = public_chain()
ROOT = genesis_root_of(SPEC)


def redirect(location):
    def answer(handler):
        handler.send_response(302)
        handler.send_header("Location", location)
        handler.send_header("Content-Length", "0")
        handler.end_headers()

    return answer


def test_only_https_and_paths_may_omit_the_root(tmp_path):
    for place in ("https://example.org/n.json", str(tmp_path / "n.json")):
        assert parse_locator(place) == Locator(place)
        assert parse_locator(f"{place}#{ROOT.hex()}") == Locator(place, ROOT)
    pinned = Locator("http://example.org/n.json", ROOT)
    assert parse_locator(str(pinned)) == pinned
    for text in (
        pinned.place,
        f"https://example.org/n#{ROOT.hex()[:60]}",
        "n#",
        "ftp://example.org",
        "",
        "\0",
    ):
        with pytest.raises(InvalidLocator):
            parse_locator(text)


def test_only_a_higher_serial_of_the_same_chain_replaces_the_copy(tmp_path):
    stored, source = tmp_path / "stored.json", tmp_path / "source.json"
    source.write_bytes(signed_file(SPEC, KEYS, serial=5))
    first = refresh_file(Locator(str(source)), stored).file
    for data in (
        signed_file(SPEC, KEYS, serial=4),
        signed_file(SPEC, KEYS, serial=5, contact="mailto:a@example.org"),
        signed_file(SPEC, KEYS[:2], serial=6),
        signed_file(*public_chain(1), serial=6),
        b"",
    ):
        source.write_bytes(data)
        assert refresh_file(Locator(str(source)), stored).file == first == read_stored(stored)
    source.write_bytes(signed_file(SPEC, KEYS, serial=6))
    assert refresh_file(Locator(str(source)), stored).file.serial == read_stored(stored).serial == 6
    with pytest.raises(WrongGenesisRoot):
        refresh_file(Locator(str(source), bytes(32)), stored)


def test_a_full_disk_neither_hides_a_newer_file_nor_makes_a_copy_invalid(tmp_path, monkeypatch):
    stored, source = tmp_path / "stored.json", tmp_path / "source.json"
    source.write_bytes(signed_file(SPEC, KEYS))
    refresh_file(Locator(str(source)), stored)

    def full(*_, **__):
        raise StoreFull("the disk is full")

    monkeypatch.setattr("noria.light.genesis.Engine", full)
    source.write_bytes(signed_file(SPEC, KEYS, serial=2))
    assert refresh_file(Locator(str(source)), stored).file.serial == 2
    # This process has never computed the root of this chain.
    stored.write_bytes(signed_file(replace(SPEC, gas_limit=SPEC.gas_limit + 1), KEYS))
    with pytest.raises(NetworkFileError, match="TMPDIR"):
        read_stored(stored)


def test_a_mirror_helps_when_the_first_place_is_stale_or_gone(tmp_path):
    pages = {}
    with web_server(pages) as url:
        locator = Locator(f"{url}/first", ROOT)
        pages["/first"] = signed_file(SPEC, KEYS, rpc_urls=[f"{url}/rpc"])
        pages["/rpc/network.json"] = signed_file(SPEC, KEYS, serial=2, rpc_urls=[f"{url}/rpc"])
        assert refresh_file(locator, tmp_path / "stored.json").file.serial == 2
        del pages["/rpc/network.json"]
        result = refresh_file(locator, tmp_path / "stored.json")
    assert (result.file.serial, result.is_confirmed) == (2, False)
    assert "HTTP status 404" in result.failures[0]


def test_a_server_cannot_exceed_the_limits(tmp_path):
    """Attack: a network file or its server exhausts or misleads its reader.

    A file has at most 256 KiB, and its strings suit shells and terminals. A download has 10 s and five
    redirects.
    """
    has_ended = threading.Event()

    def endless(handler):
        handler.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")
        while True:
            handler.wfile.write(b" " * 65536)

    def dripping(handler):
        handler.wfile.write(b"HTTP/1.0 200 OK\r\nSlow: ")
        try:
            while not has_ended.wait(0.02):
                handler.wfile.write(b"a")
        finally:
            has_ended.set()

    pages = {f"/{number}": redirect(f"/{number - 1}") for number in range(1, 7)}
    pages |= {"/0": signed_file(SPEC, KEYS), "/endless": endless, "/dripping": dripping}
    pages["/disk"] = redirect((tmp_path / "network.json").as_uri())
    pages["/garbage"] = lambda handler: handler.wfile.write(b"\x1b[2J\r\n")
    with web_server(pages) as url:
        assert load_file(Locator(f"{url}/5", ROOT)).serial == 1
        for page, reason in [
            ("6", "more than 5 times"),
            ("disk", "less secure"),
            ("garbage", "not valid HTTP"),
        ]:
            with pytest.raises(FileUnavailable, match=reason):
                load_file(Locator(f"{url}/{page}", ROOT))
        with pytest.raises(InvalidNetworkFile, match="more than 262,144 bytes"):
            load_file(Locator(f"{url}/endless", ROOT))
        with pytest.raises(FileUnavailable, match="in time"):
            load_file(Locator(f"{url}/dripping", ROOT), 0.5)
        assert has_ended.wait(30), "the connection is still open"
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(FileUnavailable, match=r"no such file: .* begin a URL with https://"):
        load_file(Locator(str(tmp_path / "pipe")))


@pytest.fixture
def tls(request, tmp_path, monkeypatch):
    """A server's context, whose certificate is in `server.pem`. No proxy is set."""
    first_year, last_year, address = getattr(request, "param", (2020, 2120, "127.0.0.1"))
    for variable in ("https_proxy", "HTTPS_PROXY", "no_proxy", "NO_PROXY"):
        monkeypatch.delenv(variable, raising=False)
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name.from_rfc4514_string("CN=test")
    period = datetime.datetime(first_year, 1, 1), datetime.datetime(last_year, 1, 1)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, *period)
    names = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(address))])
    certificate = builder.add_extension(names, critical=False).sign(key, hashes.SHA256())
    pem = serialization.Encoding.PEM
    secret = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (tmp_path / "server.pem").write_bytes(certificate.public_bytes(pem) + secret)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem")
    return context


def test_https_trusts_a_private_authority_and_never_falls_back(tmp_path, monkeypatch, tls):
    pages = {"/file": signed_file(SPEC, KEYS)}
    with web_server(pages, tls) as url, web_server(pages) as plain:
        pages["/plain"] = redirect(f"{plain}/file")
        with pytest.raises(FileUnavailable, match="SSL_CERT_FILE"):
            load_file(Locator(f"{url}/file"))
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "server.pem"))
        assert load_file(Locator(f"{url}/file")).genesis_root == ROOT
        with pytest.raises(FileUnavailable, match="less secure"):
            load_file(Locator(f"{url}/plain"))


@pytest.mark.parametrize(
    ("tls", "remedy"),
    [
        ((2020, 2021, "127.0.0.1"), "clock, or ask .* to renew"),
        ((2119, 2120, "127.0.0.1"), "clock, or ask .* to renew"),
        ((2020, 2120, "127.0.0.2"), "use the host name"),
    ],
    indirect=["tls"],
)
def test_a_wrong_date_or_name_is_not_blamed_on_the_issuer(tmp_path, monkeypatch, tls, remedy):
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "server.pem"))
    with web_server({}, tls) as url, pytest.raises(FileUnavailable, match=remedy):
        load_file(Locator(f"{url}/file"))


def test_https_goes_through_the_proxy_of_the_environment(tmp_path, monkeypatch, tls):
    logins = []

    def tunnel(handler):
        logins.append(handler.headers["Proxy-Authorization"])
        with socket.create_connection(("127.0.0.1", port)) as server:
            handler.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")
            other = {server: handler.connection, handler.connection: server}
            while data := (ready := select.select(other, [], [], 30)[0][0]).recv(65536):
                other[ready].sendall(data)

    targets = {}
    with web_server({"/file": signed_file(SPEC, KEYS)}, tls) as url, web_server(targets) as proxy:
        locator, port = Locator(f"{url}/file"), int(url.rpartition(":")[2])
        monkeypatch.setenv("HTTPS_PROXY", proxy.replace("//", "//me:a%40b@"))
        with pytest.raises(FileUnavailable, match="HTTPS_PROXY"):
            load_file(locator)
        targets[f"127.0.0.1:{port}"] = tunnel
        with pytest.raises(FileUnavailable, match="not trusted"):
            load_file(locator)
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "server.pem"))
        assert load_file(locator).genesis_root == ROOT
        for unusable in (proxy.replace("http://", "socks5://me:secret@"), "http://me:secret@127.0.0.1:x"):
            monkeypatch.setenv("HTTPS_PROXY", unusable)
            with pytest.raises(FileUnavailable, match="HTTPS_PROXY must") as caught:
                load_file(locator)
            assert "secret" not in str(caught.value)
        monkeypatch.setenv("NO_PROXY", "127.0.0.1")
        assert load_file(locator).genesis_root == ROOT
    assert logins == ["Basic bWU6YUBi"] * 2
