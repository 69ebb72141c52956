"""Collateral downloads from a mock service on the loopback interface."""

import json
import socket
import ssl
import threading
import time
from types import SimpleNamespace

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from noria.attestation import download
from noria.attestation.download import CollateralUnavailable, download_collateral, service_address
from noria.attestation.quotes import INTEL_ROOT, TEST_ROOT, InvalidQuote, verify_quote
from noria.attestation.simulator import ROOT, SimulatedMachine
from tests.attestation.forgeries import piece
from tests.attestation.mock_pccs import MockPccs
from tests.attestation.vectors import sample

SGX = sample("sgx_quote")


@pytest.fixture
def pccs():
    with MockPccs(SimulatedMachine()) as server:
        server.collateral = SGX.collateral
        yield server


@pytest.mark.parametrize(
    ("kind", "fmspc", "issuer"), [("sgx", "00A067110000", "processor"), ("tdx", "B0C06F000000", "platform")]
)
def test_real_collateral_arrives_byte_for_byte(pccs, kind, fmspc, issuer):
    case = sample(f"{kind}_quote")
    pccs.collateral = case.collateral
    assert download_collateral(case.quote, f"{pccs.url}/sgx/certification/v4/") == case.collateral
    assert pccs.requests == [
        f"/{kind}/certification/v4/tcb?fmspc={fmspc}&update=standard",
        f"/{kind}/certification/v4/qe/identity?update=standard",
        f"/sgx/certification/v4/pckcrl?ca={issuer}&encoding=der",
        "/sgx/certification/v4/rootcacrl",
    ]


@pytest.mark.parametrize(("early", "expected"), [(False, ("UpToDate", 17)), (True, ("OutOfDate", 18))])
def test_the_early_set_shows_the_next_status(pccs, early, expected):
    pccs.collateral, pccs.outdated_early = None, True
    quote = pccs.machine.quote(bytes(64))
    collateral = download_collateral(quote, pccs.url, early=early)
    claims = verify_quote(quote, collateral, int(time.time()), root=TEST_ROOT)
    assert (claims.status, claims.evaluation) == expected


def test_intel_serves_the_root_list_at_the_address_in_its_certificate(pccs, monkeypatch):
    assert download.INTEL_ROOT_CRL.encode() in INTEL_ROOT
    monkeypatch.setattr(download, "INTEL_PCS", pccs.url)
    monkeypatch.setattr(download, "INTEL_ROOT_CRL", f"{pccs.url}/root.der")
    pccs.overrides["root.der"] = lambda request: request.reply(piece(SGX, "root_crl"))
    assert download_collateral(SGX.quote, pccs.url) == SGX.collateral
    assert pccs.requests[-1] == "/root.der"


def test_pem_lists_and_indented_documents_are_read(pccs):
    pem = ssl.DER_cert_to_PEM_cert(piece(SGX, "pck_crl")).replace("CERTIFICATE", "X509 CRL")
    identity = {
        "signature": piece(SGX, "qe_identity_signature").hex(),
        "enclaveIdentity": json.loads(piece(SGX, "qe_identity")),
    }
    pccs.overrides["pckcrl"] = lambda request: request.reply(pem.encode())
    pccs.overrides["identity"] = lambda request: request.reply(json.dumps(identity, indent=2).encode())
    assert download_collateral(SGX.quote, pccs.url) == SGX.collateral


@pytest.mark.parametrize(
    ("name", "answer", "reason"),
    [
        ("tcb", lambda r: r.reply(b"", status=404), "HTTP 404 .* knows this kind of machine"),
        ("tcb", lambda r: r.reply(b"", {"Location": "/moved"}, status=302), "HTTP 302"),
        ("tcb", lambda r: r.reply(b"", {"Retry-After": 3600}, status=429), "HTTP 429 .* later"),
        ("tcb", lambda r: r.reply(b"{}"), "not collateral"),
        ("tcb", lambda r: r.wfile.write(b"SSH-2.0\r\n"), "not collateral"),
        ("tcb", lambda r: r.reply(bytes(1 << 20)), "more than 98,304 bytes"),
        ("identity", lambda r: r.reply(b"<html>"), "not collateral"),
        ("identity", lambda r: r.reply(b"{}"), "not collateral"),
        ("identity", lambda r: r.reply(b'{"a":' + b"[" * 40_000), "not collateral"),
        ("pckcrl", lambda r: r.reply(b"\x30\x82", {"Content-Length": 300}), "cut short"),
        ("pckcrl", lambda r: r.reply(b"\x30\x82" * 24_000), "more than 49,152 bytes"),
        ("rootcacrl", lambda r: r.reply(b""), "not collateral"),
    ],
)
def test_a_bad_answer_is_named(pccs, name, answer, reason):
    pccs.overrides[name] = answer
    with pytest.raises(CollateralUnavailable, match=reason):
        download_collateral(SGX.quote, pccs.url)
    assert "/moved" not in pccs.requests


@pytest.mark.parametrize("status", [408, 429])
def test_a_passing_refusal_is_waited_out(pccs, monkeypatch, status):
    def limit(request):
        del pccs.overrides["identity"]
        request.reply(b"", {"Retry-After": 7}, status=status)

    pauses, pccs.overrides["identity"] = [], limit
    monkeypatch.setattr(download, "time", SimpleNamespace(monotonic=time.monotonic, sleep=pauses.append))
    assert (download_collateral(SGX.quote, pccs.url), pauses) == (SGX.collateral, [7])


def test_a_trickling_answer_meets_the_time_limit(pccs):
    finished = threading.Event()

    def trickle(request):
        while not finished.wait(0.01):
            request.wfile.write(b"H")

    pccs.overrides["tcb"] = trickle
    try:
        with pytest.raises(CollateralUnavailable, match=r"within 0\.2 s"):
            download_collateral(SGX.quote, pccs.url, timeout_seconds=0.2)
    finally:
        finished.set()


def test_a_closed_port_is_named():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        with pytest.raises(CollateralUnavailable, match="Connection refused"):
            download_collateral(SGX.quote, f"http://127.0.0.1:{reserved.getsockname()[1]}")


def test_only_a_local_service_may_have_a_self_signed_certificate(tmp_path, monkeypatch):
    key = ROOT._key().private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    (tmp_path / "tls.pem").write_text(key.decode() + ssl.DER_cert_to_PEM_cert(TEST_ROOT))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "tls.pem")
    with MockPccs(SimulatedMachine(), tls) as pccs:
        pccs.collateral = SGX.collateral
        assert download_collateral(SGX.quote, pccs.url) == SGX.collateral
        monkeypatch.setenv("no_proxy", "*")
        monkeypatch.setattr(download, "_LOCAL_HOSTS", ())
        with pytest.raises(CollateralUnavailable, match="SSL_CERT_FILE"):
            download_collateral(SGX.quote, pccs.url)


def test_a_bad_quote_causes_no_request(pccs):
    with pytest.raises(InvalidQuote, match="sgx_default_qcnl"):
        download_collateral(b"", pccs.url)
    assert pccs.requests == []


@pytest.mark.parametrize("url", ["", "pccs:8081", "file:///x", "http://[", "http://a:x", "http://a:hidden@b"])
def test_an_invalid_address_is_refused(url):
    with pytest.raises(CollateralUnavailable, match="write it like") as caught:
        service_address(url)
    assert "hidden" not in str(caught.value)
