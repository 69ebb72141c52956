"""Finds the certificate authorities for HTTPS."""

from __future__ import annotations

import os
import ssl
from contextlib import suppress
from typing import Final

from noria.primitives.system import is_macos

MAC_AUTHORITIES: Final = "/etc/ssl/cert.pem"
_DATE_ERRORS: Final = (9, 10)
"""OpenSSL's ``X509_V_ERR_CERT_NOT_YET_VALID`` and ``X509_V_ERR_CERT_HAS_EXPIRED``."""
_NAME_ERRORS: Final = (62, 64)
"""OpenSSL's ``X509_V_ERR_HOSTNAME_MISMATCH`` and ``X509_V_ERR_IP_ADDRESS_MISMATCH``."""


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


def certificate_remedy(error: ssl.SSLCertVerificationError) -> str:
    """Return what to do about a server's certificate that is not trusted."""
    if error.verify_code in _DATE_ERRORS:
        return "check this machine's clock, or ask the server's operator to renew the certificate"
    if error.verify_code in _NAME_ERRORS:
        return "use the host name for which the certificate was issued"
    installer = ", or run Install Certificates.command in Python's folder under /Applications"
    return f"name its issuer in SSL_CERT_FILE{installer if is_macos() else ''}"
