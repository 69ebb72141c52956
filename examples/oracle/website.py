"""Serve invented weather as https://weather.test on this machine, with its certificate in weather.pem."""

import argparse
import json
import ssl
import sys
import tempfile
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

PAGES = {
    "/now?city=Berlin": {"celsius": 21.3},
    "/now?city=Oslo": {"celsius": -3.5},
    "/rain?city=Leeds&month=2026-06": {"mm": 21},
    "/rain?city=Bergen&month=2026-06": {"mm": 132},
}


class Weather(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        content = json.dumps(PAGES.get(self.path)).encode()
        self.send_response(200 if self.path in PAGES else 404)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)


def self_signed(public_file: Path) -> ssl.SSLContext:
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    name = x509.Name.from_rfc4514_string("CN=weather.test")
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=30))
        .add_extension(x509.SubjectAlternativeName([x509.DNSName("weather.test")]), critical=False)
        .sign(key, SHA256())
    )
    public_file.write_bytes(certificate.public_bytes(Encoding.PEM))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.NamedTemporaryFile(buffering=0) as file:
        file.write(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
        context.load_cert_chain(public_file, file.name)
    return context


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=8443)
    try:
        server = ThreadingHTTPServer(("127.0.0.1", parser.parse_args().port), Weather)
    except (OSError, OverflowError) as error:
        sys.exit(f"error: {error}: choose another --port")
    tls = self_signed(Path("weather.pem"))
    server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    print(f"weather.test=127.0.0.1:{server.server_port}", flush=True)
    with server, suppress(KeyboardInterrupt):
        server.serve_forever()
