"""The simulator's certificate authority, which has the same structure as Intel's.

Anyone can derive its private keys from this file. Signatures are deterministic (RFC 6979), so every process
produces the same certificates.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from hashlib import sha256
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from cryptography.hazmat.primitives.hashes import SHA256

_INTEGER = 0x02
_BITS = 0x03
_OCTETS = 0x04
_OID = 0x06
_ENUMERATED = 0x0A
_SEQUENCE = 0x30
_ECDSA_WITH_SHA256: Final = bytes.fromhex("300a06082a8648ce3d040302")
_SGX_EXTENSION: Final = x509.ObjectIdentifier("1.2.840.113741.1.13.1")
_SGX_EXTENSION_DER: Final = bytes.fromhex("2a864886f84d010d01")


@dataclass(frozen=True, slots=True)
class Signer:
    """A P-256 key that is derived from its role and a seed. Certificates and revocation lists are DER."""

    role: str
    seed: bytes = b""
    is_authority: bool = False

    @property
    def public_key(self) -> bytes:
        """The public key as a quote holds it: x ‖ y."""
        point = self._key().public_key().public_numbers()
        return point.x.to_bytes(32) + point.y.to_bytes(32)

    def sign(self, message: bytes) -> bytes:
        """Return a signature as quotes and collateral hold it: r ‖ s."""
        r, s = decode_dss_signature(self._signature(message))
        return r.to_bytes(32) + s.to_bytes(32)

    def certify(self, subject: Signer, *extensions: x509.ExtensionType) -> bytes:
        """Issue a certificate that is valid from 1970 until 2200."""
        builder = x509.CertificateBuilder(
            issuer_name=self._name(),
            subject_name=subject._name(),
            public_key=subject._key().public_key(),
            serial_number=subject._serial(),
            not_valid_before=datetime(1970, 1, 1),
            not_valid_after=datetime(2200, 1, 1),
        ).add_extension(x509.BasicConstraints(subject.is_authority, None), critical=True)
        for extension in extensions:
            builder = builder.add_extension(extension, critical=False)
        return self._signed(builder.sign(self._key(), SHA256()).tbs_certificate_bytes)

    def revocation_list(self, issued: int, expires: int, revoked: Iterable[Signer] = ()) -> bytes:
        """Issue a certificate revocation list (CRL). The times are Unix seconds."""
        date = datetime.fromtimestamp(issued, UTC)
        builder = (
            x509.CertificateRevocationListBuilder()
            .issuer_name(self._name())
            .last_update(date)
            .next_update(datetime.fromtimestamp(expires, UTC))
            .add_extension(x509.CRLNumber(1), critical=False)
        )
        for subject in revoked:
            entry = x509.RevokedCertificateBuilder().serial_number(subject._serial()).revocation_date(date)
            builder = builder.add_revoked_certificate(entry.build())
        return self._signed(builder.sign(self._key(), SHA256()).tbs_certlist_bytes)

    def _digest(self) -> bytes:
        return sha256(f"noria/simulator/1/{self.role}/".encode() + self.seed).digest()

    def _key(self) -> ec.EllipticCurvePrivateKey:
        return ec.derive_private_key(int.from_bytes(self._digest()[:31]), ec.SECP256R1())

    def _serial(self) -> int:
        return int.from_bytes(self._digest()[:19])

    def _name(self) -> x509.Name:
        return x509.Name.from_rfc4514_string(f"O=Nothing is secret here,CN=Noria Simulated {self.role}")

    def _signature(self, message: bytes) -> bytes:
        return self._key().sign(message, ec.ECDSA(SHA256(), deterministic_signing=True))

    def _signed(self, content: bytes) -> bytes:
        """Sign an X.509 structure again, because the library's builders use a random nonce."""
        return _der(_SEQUENCE, content + _ECDSA_WITH_SHA256 + _der(_BITS, b"\0" + self._signature(content)))


ROOT: Final = Signer("Root CA", is_authority=True)
PCK_AUTHORITY: Final = Signer("PCK Platform CA", is_authority=True)
TCB_SIGNER: Final = Signer("TCB Signing")


def machine_extension(ppid: bytes, fmspc: bytes, cpu_svn: bytes, pce_svn: int) -> x509.ExtensionType:
    """Return the extension in which a PCK certificate describes its machine. Versions must be below 128."""

    def field(path: list[int], tag: int, content: bytes) -> bytes:
        return _der(_SEQUENCE, _der(_OID, _SGX_EXTENSION_DER + bytes(path)) + _der(tag, content))

    versions = [field([2, index], _INTEGER, bytes([svn])) for index, svn in enumerate([*cpu_svn, pce_svn], 1)]
    fields = [
        field([1], _OCTETS, ppid),
        field([2], _SEQUENCE, b"".join(versions) + field([2, 18], _OCTETS, cpu_svn)),
        field([3], _OCTETS, bytes(2)),  # PCE id
        field([4], _OCTETS, fmspc),
        field([5], _ENUMERATED, b"\1"),  # SGX type: scalable
    ]
    return x509.UnrecognizedExtension(_SGX_EXTENSION, _der(_SEQUENCE, b"".join(fields)))


def _der(tag: int, content: bytes) -> bytes:
    size = len(content)
    if size < 0x80:
        return bytes([tag, size]) + content
    width = (size.bit_length() + 7) // 8
    return bytes([tag, 0x80 | width]) + size.to_bytes(width) + content
