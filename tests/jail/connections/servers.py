"""Servers on loopback, and a certificate for the invented names under which jails reach them."""

import queue
import socket
import ssl
import struct
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

PATIENCE = 120


class LoopbackServer:
    """A TCP server that calls ``talk(link)`` in a new thread for each connection. It is a context manager.

    `visits` counts the connections. `outcome` returns what the next `talk` has returned, or its `OSError`.
    """

    def __init__(self, talk: Callable[[socket.socket], object], tls: ssl.SSLContext | None = None) -> None:
        self._talk = talk
        self._tls = tls
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=512)
        self._outcomes = queue.SimpleQueue()
        self._links = []
        self._threads = []
        self.port = self._listener.getsockname()[1]
        self._accepting = threading.Thread(target=self._accept, daemon=True)
        self._accepting.start()

    def __enter__(self):
        return self

    def __exit__(self, *exception) -> None:
        self.close()

    @property
    def visits(self) -> int:
        return len(self._links)

    def pin(self, destination: str) -> str:
        """Return the owner's entry that leads `destination`, such as ``db.noria.test:5432``, here."""
        return f"{destination}=127.0.0.1:{self.port}"

    def outcome(self):
        return self._outcomes.get(timeout=PATIENCE)

    def close(self) -> None:
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._accepting.join(PATIENCE)
        self._listener.close()
        for link in self._links:
            with suppress(OSError):
                # TLS's own method would change the state that the link's thread is using.
                socket.socket.shutdown(link, socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join(PATIENCE)

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                link, _ = self._listener.accept()
                link.settimeout(PATIENCE)
                if self._tls:
                    link = self._tls.wrap_socket(link, server_side=True, do_handshake_on_connect=False)
                self._links.append(link)
                self._threads.append(threading.Thread(target=self._serve, args=(link,), daemon=True))
                self._threads[-1].start()

    def _serve(self, link: socket.socket) -> None:
        try:
            with link:
                outcome = self._talk(link)
        except OSError as error:
            outcome = error
        self._outcomes.put(outcome)


def read_all(link: socket.socket) -> bytes:
    """Return everything that the peer sends before it closes its side."""
    return b"".join(iter(lambda: link.recv(1 << 16), b""))


def echo(link: socket.socket) -> None:
    """Send everything back."""
    while data := link.recv(1 << 16):
        link.sendall(data)


def reset(link: socket.socket) -> None:
    """End a connection with a reset."""
    link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    link.close()


def page(body: bytes) -> Callable[[socket.socket], bytes]:
    """Return a `talk` that answers one HTTP request with `body`, and returns the request's head."""

    def talk(link: socket.socket) -> bytes:
        head = b""
        while b"\r\n\r\n" not in head and (data := link.recv(1 << 16)):
            head += data
        link.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\nConnection: close\r\n\r\n" % len(body) + body)
        return head

    return talk


def certify(folder: Path, names: Sequence[str]) -> tuple[ssl.SSLContext, Path]:
    """Return a server's context for `names`, and the file with its root certificate.

    Jails trust that root if their node has the file's path in ``SSL_CERT_FILE``.
    """
    root_key = ec.generate_private_key(ec.SECP256R1())
    key = ec.generate_private_key(ec.SECP256R1())
    # Python 3.13 and later insist on the key's usage and on the identifiers.
    signs_certificates = x509.KeyUsage(False, False, False, False, False, True, True, False, False)
    root = _certificate("root", root_key, root_key, x509.BasicConstraints(True, None), signs_certificates)
    leaf = _certificate("server", key, root_key, x509.SubjectAlternativeName(map(x509.DNSName, names)))
    roots = folder / "roots.pem"
    roots.write_bytes(root.public_bytes(Encoding.PEM))
    identity = folder / "server.pem"
    secret = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    identity.write_bytes(secret + leaf.public_bytes(Encoding.PEM))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(identity)
    return context, roots


def _certificate(subject: str, key, root_key, *extensions) -> x509.Certificate:
    now = datetime.now(UTC)
    builder = (
        x509.CertificateBuilder()
        .subject_name(x509.Name.from_rfc4514_string(f"CN={subject}"))
        .issuer_name(x509.Name.from_rfc4514_string("CN=root"))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=30))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(root_key.public_key()), False)
    )
    for extension in extensions:
        builder = builder.add_extension(extension, critical=True)
    return builder.sign(root_key, hashes.SHA256())
