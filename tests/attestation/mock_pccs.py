"""A PCCS on the loopback interface that serves a simulated machine's collateral."""

import ssl
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, quote, urlsplit

from noria.attestation.collateral import Collateral
from noria.attestation.quotes import TEST_ROOT


class MockPccs:
    def __init__(self, machine, tls=None):
        self.machine = machine
        self.outdated_early = False
        self.collateral = None
        """Encoded collateral to serve instead of the machine's."""
        self.overrides = {}
        """Maps the last word of a path to a function that answers the request."""
        self.requests = []
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), _Request)
        self._server.pccs = self
        if tls:
            self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.01,))
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self._server.server_port}"

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()

    def answer(self, request):
        self.requests.append(request.path)
        url = urlsplit(request.path)
        name = url.path.rpartition("/")[2]
        if name in self.overrides:
            self.overrides[name](request)
            return
        early = self.outdated_early and parse_qs(url.query).get("update") == ["early"]
        pieces = Collateral.decode(self.collateral or self.machine.collateral(early=early))
        chain = quote("".join(map(ssl.DER_cert_to_PEM_cert, (pieces.signing_certificate, TEST_ROOT))))
        match name:
            case "tcb":
                body = _signed(b"tcbInfo", pieces.tcb_info, pieces.tcb_info_signature)
                request.reply(body, {"TCB-Info-Issuer-Chain": chain})
            case "identity":
                body = _signed(b"enclaveIdentity", pieces.qe_identity, pieces.qe_identity_signature)
                request.reply(body, {"SGX-Enclave-Identity-Issuer-Chain": chain})
            case "pckcrl":
                request.reply(pieces.pck_crl)
            case "rootcacrl":
                request.reply(pieces.root_crl.hex().encode())
            case _:
                request.reply(b"", status=404)


class _Request(BaseHTTPRequestHandler):
    def do_GET(self):
        with suppress(ConnectionError):
            self.server.pccs.answer(self)

    def reply(self, body, headers=(), status=200):
        self.send_response(status)
        for name, value in {"Content-Length": len(body), **dict(headers)}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def _signed(name, document, signature):
    return b'{"%s":%s,"signature":"%s"}' % (name, document, signature.hex().encode())
