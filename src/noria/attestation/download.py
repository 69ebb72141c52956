"""Downloads collateral from Intel's Provisioning Certification Service (PCS) or from a cache of it (PCCS)."""

from __future__ import annotations

import re
import ssl
import time
import urllib.request
from dataclasses import dataclass
from email.message import Message
from http.client import HTTPException, HTTPResponse
from typing import Final
from urllib.error import URLError
from urllib.parse import unquote, urlsplit

import msgspec

from noria._core import NoriaError
from noria.attestation.collateral import Collateral, first_pem
from noria.attestation.quotes import MAX_COLLATERAL_BYTES, Origin, read_origin
from noria.primitives.concurrency.daemon_calls import call_in_daemon
from noria.primitives.http.retry_after import retry_after_seconds
from noria.primitives.system.certificates import certificate_remedy, tls_context

INTEL_PCS: Final = "https://api.trustedservices.intel.com"
INTEL_ROOT_CRL: Final = "https://certificates.trustedservices.intel.com/IntelSGXRootCA.der"
"""The address in Intel's root certificate. Unlike a PCCS, the PCS does not serve this list itself."""

_MAX_ANSWER_BYTES: Final = 2 * MAX_COLLATERAL_BYTES
_PAUSE_SECONDS: Final = 1.0
"""The shortest pause after status 408 or 429."""
_LOCAL_HOSTS: Final = ("localhost", "127.0.0.1", "::1")
_STATUS_REMEDIES: Final = {
    404: "check the address, and that the service knows this kind of machine",
    429: "try again later, or use a PCCS",
}


class CollateralUnavailable(NoriaError):
    """The service did not deliver the collateral."""


def download_collateral(quote: bytes, url: str, *, early: bool = False, timeout_seconds: float = 30) -> bytes:
    """Download the collateral for a quote, and return it encoded but not verified. This call blocks.

    The service learns the machine's family, but not its platform id. Redirects are not followed.

    Parameters
    ----------
    quote
        A quote without padding.
    url
        `INTEL_PCS` or the address of a PCCS, with or without ``/sgx/certification/v4/``.
    early
        Ask for Intel's newest requirements. Its standard ones trail them by twelve months.
    timeout_seconds
        The limit for all requests together, including the pauses that a rate limit asks for.

    Raises
    ------
    InvalidQuote
        If the quote is malformed.
    CollateralUnavailable
        If the address is invalid, or if the service fails, is too slow or sends something else.
    """
    origin = read_origin(quote)
    service = _CollateralService(service_address(url), time.monotonic() + timeout_seconds)
    update = "early" if early else "standard"
    # Socket timeouts cover neither name resolution nor headers that arrive byte by byte.
    outcome = call_in_daemon(lambda: service.collateral(origin, update), "collateral")
    try:
        return outcome.result(timeout_seconds)
    except OSError as error:
        reason = _connection_problem(error, timeout_seconds)
    except (HTTPException, msgspec.DecodeError, ValueError, KeyError, RecursionError):
        reason = "its answer is not collateral; check that it is a PCCS with API version 4"
    except CollateralUnavailable as error:
        reason = str(error)
    raise CollateralUnavailable(f"cannot download the collateral from {service.address}: {reason}")


def service_address(url: str) -> str:
    """Return a service's address without the API's path. Raise `CollateralUnavailable` if it is invalid."""
    address = re.sub(r"/(sgx|tdx)/certification/v\d$", "", url.strip().rstrip("/"))
    try:
        parts = urlsplit(address)
        is_valid = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or re.search(r"[@?#\s]", address):
        # The message omits the address, which may contain a password.
        raise CollateralUnavailable(
            "the PCCS address is invalid: write it like https://localhost:8081, without a password or a query"
        )
    return address


@dataclass(frozen=True, slots=True)
class _CollateralService:
    """One download from a PCS or PCCS. All its requests share `deadline`, a monotonic time."""

    address: str
    deadline: float

    def collateral(self, origin: Origin, update: str) -> bytes:
        sgx, own = (f"{self.address}/{kind}/certification/v4" for kind in ("sgx", origin.kind))
        tcb_info, headers = self._get(f"{own}/tcb?fmspc={origin.fmspc.hex().upper()}&update={update}")
        chain = headers["TCB-Info-Issuer-Chain"] or headers["SGX-TCB-Info-Issuer-Chain"] or ""
        qe_identity, _ = self._get(f"{own}/qe/identity?update={update}")
        pck_crl, _ = self._get(f"{sgx}/pckcrl?ca={origin.authority}&encoding=der")
        root_crl, _ = self._get(INTEL_ROOT_CRL if self.address == INTEL_PCS else f"{sgx}/rootcacrl")
        encoded = Collateral(
            _revocation_list(root_crl),
            _revocation_list(pck_crl),
            first_pem(unquote(chain), "CERTIFICATE"),
            *_signed_document(tcb_info, "tcbInfo"),
            *_signed_document(qe_identity, "enclaveIdentity"),
        ).encode()
        _check_size(len(encoded), MAX_COLLATERAL_BYTES)
        return encoded

    def _get(self, url: str) -> tuple[bytes, Message]:
        with self._open(url) as response:
            if response.status != 200:
                remedy = _STATUS_REMEDIES.get(response.status, "check the address and the service's log")
                raise CollateralUnavailable(f"HTTP {response.status} for {urlsplit(url).path}; {remedy}")
            body = bytearray()
            while self._seconds_left() and (piece := response.read1(_MAX_ANSWER_BYTES)):
                body += piece
                _check_size(len(body), _MAX_ANSWER_BYTES)
            if response.length:
                raise CollateralUnavailable("its answer was cut short; try again")
            return bytes(body), response.headers

    def _open(self, url: str) -> HTTPResponse:
        """Send a request, and repeat it after a rate limit or a timeout while the deadline allows."""
        while True:
            response: HTTPResponse = _opener(url).open(url, timeout=self._seconds_left())
            pause = max(retry_after_seconds(response.headers["Retry-After"], 0), _PAUSE_SECONDS)
            is_passing = response.status in (408, 429)
            if not is_passing or time.monotonic() + pause + _PAUSE_SECONDS >= self.deadline:
                return response
            response.close()
            time.sleep(pause)

    def _seconds_left(self) -> float:
        seconds = self.deadline - time.monotonic()
        if seconds <= 0:
            raise TimeoutError
        return seconds


def _opener(url: str) -> urllib.request.OpenerDirector:
    """Return an opener that speaks only HTTP and HTTPS, and follows no redirect."""
    opener = urllib.request.OpenerDirector()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if urlsplit(url).hostname in _LOCAL_HOSTS:
        # A PCCS is installed with a self-signed certificate. Intel's signatures protect the content.
        tls.check_hostname = False
        tls.verify_mode = ssl.CERT_NONE
    else:
        tls = tls_context()
        opener.add_handler(urllib.request.ProxyHandler())
    opener.add_handler(urllib.request.HTTPHandler())
    opener.add_handler(urllib.request.HTTPSHandler(context=tls))
    opener.add_handler(urllib.request.UnknownHandler())
    return opener


def _connection_problem(error: OSError, timeout_seconds: float) -> str:
    cause = error.reason if isinstance(error, URLError) else error
    if isinstance(cause, TimeoutError):
        return f"no complete answer within {timeout_seconds:g} s; check the network and the service"
    if isinstance(cause, ssl.SSLCertVerificationError):
        return f"its TLS certificate is not trusted ({cause.verify_message}); {certificate_remedy(cause)}"
    return f"{getattr(cause, 'strerror', None) or 'the connection failed'}; check the address and the network"


def _check_size(size: int, limit: int) -> None:
    if size > limit:
        raise CollateralUnavailable(f"it sent more than {limit:,} bytes; check that it is a PCCS")


def _signed_document(answer: bytes, name: str) -> tuple[bytes, bytes]:
    """Return a document and its signature. Intel signs the text without white space."""
    members = msgspec.json.decode(answer, type=dict[str, msgspec.Raw])
    signature = bytes.fromhex(msgspec.json.decode(members["signature"], type=str))
    return msgspec.json.format(bytes(members[name]), indent=-1), signature


def _revocation_list(answer: bytes) -> bytes:
    """Return the DER form of a list that a service has sent as DER, hexadecimal or PEM."""
    if answer.isascii():
        text = answer.decode()
        answer = first_pem(text, "X509 CRL") if "-----" in text else bytes.fromhex(text)
    if not answer.startswith(b"\x30"):
        raise ValueError("not a DER sequence")
    return answer
