"""Finds the certificate authorities for HTTPS."""

from __future__ import annotations

import os
import ssl
from contextlib import suppress
from typing import Final

from noria.primitives.system import is_macos

MAC_AUTHORITIES: Final = "/etc/ssl/cert.pem"


def tls_context() -> ssl.SSLContext:
    """Return a client's context that trusts the system's authorities, or those in ``SSL_CERT_FILE``.

    python.org's build for macOS has none until its user runs ``Install Certificates.command``.
    """
    context = ssl.create_default_context()
    is_chosen = "SSL_CERT_FILE" in os.environ or "SSL_CERT_DIR" in os.environ
    if is_macos() and not is_chosen and not context.cert_store_stats()["x509_ca"]:
        with suppress(OSError):
            context.load_verify_locations(MAC_AUTHORITIES)
    return context


def certificate_remedy() -> str:
    """Return what to do about a server's certificate that is not trusted."""
    installer = ", or run Install Certificates.command in Python's folder under /Applications"
    return f"name its issuer in SSL_CERT_FILE{installer if is_macos() else ''}"
