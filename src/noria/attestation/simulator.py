"""A simulated machine that signs quotes and collateral in Intel's formats, under the test root."""

from __future__ import annotations

import ssl
import struct
import time
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from hashlib import sha256
from typing import Final

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from cryptography.hazmat.primitives.hashes import SHA256

from noria.attestation.collateral import Collateral
from noria.attestation.identities import SIMULATED_MEASUREMENT, code_id, platform_id
from noria.attestation.patch_levels import SIMULATED_ADVISORY
from noria.attestation.quotes import KINDS, STATUSES, TEST_ROOT

FMSPC: Final = b"\0Noria"
"""The family of all simulated machines."""

_MICROCODE: Final = 3
_CPU_SVN: Final = bytes([_MICROCODE]) + bytes(15)
_PCE_SVN: Final = 13
_QE_SVN: Final = 8
_MODULE_SVN: Final = 4
_QE_VENDOR: Final = bytes.fromhex("939a7233f79c4ca9940a0db3957f0607")
_QE_PRODUCT: Final = 1
_MRSIGNER: Final = sha256(b"noria/simulator/1/mrsigner").digest()
_TDX_MEASUREMENT_BYTES: Final = 5 * 48
_OLDER_LEVELS: Final = 10
"""Gives the collateral a realistic size, so that simulated registrations use a realistic amount of gas."""

# SGX attributes, and TDX attributes.
_INITIALISED = 0x01
_DEBUG = 0x02
_MODE_64 = 0x04
_PROVISION_KEY = 0x10
_TD_DEBUG = 1
_SEPT_VE_DISABLE = 1 << 28

_PLATFORM_STATUS_FOR_RELAUNCH: Final = {
    "TDRelaunchAdvised": "UpToDate",
    "TDRelaunchAdvisedConfigurationNeeded": "ConfigurationNeeded",
}
"""These two statuses arise when the host has updated its TDX module under a running guest."""


_INTEGER = 0x02
_BITS = 0x03
_OCTETS = 0x04
_OID = 0x06
_ENUMERATED = 0x0A
_SEQUENCE = 0x30
_ECDSA_WITH_SHA256: Final = bytes.fromhex("300a06082a8648ce3d040302")
_SGX_EXTENSION: Final = x509.ObjectIdentifier("1.2.840.113741.1.13.1")
_SGX_EXTENSION_DER: Final = bytes.fromhex("2a864886f84d010d01")


# The simulator's certificate authority, which has the same structure as Intel's.
#
# Anyone can derive its private keys from this file. Signatures are deterministic (RFC 6979), so every process
# produces the same certificates.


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


@dataclass(frozen=True, slots=True, kw_only=True)
class SimulatedMachine:
    """A machine with one enclave. Equal machines produce equal bytes.

    Examples
    --------
    >>> from noria.attestation.quotes import verify_quote
    >>> machine = SimulatedMachine(status="OutOfDate")
    >>> verify_quote(machine.quote(bytes(64)), machine.collateral(1000), 2000, root=TEST_ROOT).status
    'OutOfDate'
    """

    seed: bytes = b""
    """Each seed gives another platform."""
    kind: str = "sgx"
    status: str = "UpToDate"
    """One of `STATUSES`, or ``"Revoked"``."""
    advisories: tuple[str, ...] | None = None
    """The advisories that come with the status. By default, every status but ``UpToDate`` has one."""
    measurement: bytes = SIMULATED_MEASUREMENT
    """32 bytes. TDX takes up to 240 bytes and fills the rest with zeros."""
    debug: bool = False
    revoked: bool = False
    """Whether the collateral revokes the machine's certificate."""

    def __post_init__(self) -> None:
        if self.kind not in KINDS:
            raise ValueError(f"the kind {self.kind!r} is unknown: use {' or '.join(KINDS)}")
        if self.status not in (*STATUSES, "Revoked"):
            raise ValueError(f"the status {self.status!r} is unknown: use {', '.join(STATUSES)} or Revoked")
        if self.kind == "sgx" and self.status in _PLATFORM_STATUS_FOR_RELAUNCH:
            raise ValueError(f"only TDX has the status {self.status}: pass kind='tdx'")
        if not 32 <= len(self.measurement) <= self._measurement_bytes:
            raise ValueError(f"the measurement has {len(self.measurement)} bytes: pass 32")

    @property
    def code(self) -> bytes:
        """The code id in the claims of this machine's quotes."""
        return code_id(self.kind, self._registers)

    @property
    def platform(self) -> bytes:
        """The platform id in the claims of this machine's quotes."""
        return platform_id(self._ppid)

    def quote(self, report_data: bytes) -> bytes:
        """Return a quote for 64 bytes of report data: version 3 for SGX, and 4 or 5 for TDX."""
        if len(report_data) != 64:
            raise ValueError(f"the report data has {len(report_data)} bytes: pass 64")
        if self.kind == "tdx":
            return self.sign_report(self._tdx_report(report_data))
        attributes = _INITIALISED | _MODE_64 | (_DEBUG if self.debug else 0)
        return self.sign_report(self._header(3) + _sgx_report(attributes, self.measurement, report_data))

    def sign_report(self, report: bytes) -> bytes:
        """Complete a header and a report to a quote, as the quoting enclave does."""
        key = Signer("Attestation Key", self.seed)
        authentication = bytes(range(32))
        binding = sha256(key.public_key + authentication).digest()
        qe_report = _sgx_report(_INITIALISED | _MODE_64 | _PROVISION_KEY, bytes(32), binding)
        pck = PCK_AUTHORITY.certify(self._pck, machine_extension(self._ppid, FMSPC, _CPU_SVN, _PCE_SVN))
        chain = "".join(map(ssl.DER_cert_to_PEM_cert, (pck, ROOT.certify(PCK_AUTHORITY), TEST_ROOT)))
        certification = qe_report + self._pck.sign(qe_report) + struct.pack("<H32s", 32, authentication)
        certification += _typed(5, chain.encode() + b"\0")
        if self.kind == "tdx":
            certification = _typed(6, certification)
        signature = key.sign(report) + key.public_key + certification
        return report + struct.pack("<I", len(signature)) + signature

    def collateral(
        self,
        issued: int | None = None,
        *,
        lifetime_seconds: int = 30 * 86400,
        evaluation: int = 17,
        early: bool = False,
    ) -> bytes:
        """Return encoded collateral that gives this machine its status.

        Parameters
        ----------
        issued
            The Unix time from which it is valid. The default is an hour ago, to allow for slow clocks.
        lifetime_seconds
            The time until it expires.
        evaluation
            The number of the current set of requirements.
        early
            Return the next set instead, which requires newer microcode than this machine has.
        """
        issued = int(time.time()) - 3600 if issued is None else issued
        expires = issued + lifetime_seconds
        common = {
            "issueDate": datetime.fromtimestamp(issued, UTC),
            "nextUpdate": datetime.fromtimestamp(expires, UTC),
            "tcbEvaluationDataNumber": evaluation + 1 if early else evaluation,
        }
        status = "OutOfDate" if early else _PLATFORM_STATUS_FOR_RELAUNCH.get(self.status, self.status)
        tcb_info = msgspec.json.encode({**common, **self._tcb_info(status)})
        qe_identity = msgspec.json.encode({**common, **self._qe_identity()})
        return Collateral(
            ROOT.revocation_list(issued, expires),
            PCK_AUTHORITY.revocation_list(issued, expires, [self._pck] if self.revoked else []),
            ROOT.certify(TCB_SIGNER),
            tcb_info,
            TCB_SIGNER.sign(tcb_info),
            qe_identity,
            TCB_SIGNER.sign(qe_identity),
        ).encode()

    @property
    def _pck(self) -> Signer:
        return Signer("PCK Certificate", self.seed)

    @property
    def _ppid(self) -> bytes:
        return sha256(b"noria/simulator/1/ppid/" + self.seed).digest()[:16]

    @property
    def _measurement_bytes(self) -> int:
        return 32 if self.kind == "sgx" else _TDX_MEASUREMENT_BYTES

    @property
    def _registers(self) -> bytes:
        return self.measurement.ljust(self._measurement_bytes, b"\0")

    def _header(self, version: int) -> bytes:
        p256 = 2
        tee = 0 if self.kind == "sgx" else 0x81
        return struct.pack("<HHIHH16s20x", version, p256, tee, _QE_SVN, _PCE_SVN, _QE_VENDOR)

    def _tdx_report(self, report_data: bytes) -> bytes:
        was_updated = self.status in _PLATFORM_STATUS_FOR_RELAUNCH
        at_launch = bytes([_MODULE_SVN - 1 if was_updated else _MODULE_SVN, 1])
        current = bytes([_MODULE_SVN, 1])
        attributes = _SEPT_VE_DISABLE | (_TD_DEBUG if self.debug else 0)
        mrtd = self._registers[:48]
        rtmrs = self._registers[48:]
        report = struct.pack("<16s104xQ8x48s144x192s64s", at_launch, attributes, mrtd, rtmrs, report_data)
        if was_updated:
            return self._header(5) + _typed(3, report + struct.pack("16s48x", current))
        return self._header(4) + report

    def _tcb_info(self, status: str) -> dict[str, object]:
        levels = [
            self._platform_level("UpToDate", _MICROCODE + 1, _PCE_SVN),
            self._platform_level(status, _MICROCODE, _PCE_SVN),
            *(self._platform_level("OutOfDate", 1, _PCE_SVN - age) for age in range(_OLDER_LEVELS)),
        ]
        if self.advisories is not None:
            levels[1]["advisoryIDs"] = self.advisories
        info: dict[str, object] = {
            "id": self.kind.upper(),
            "version": 3,
            "fmspc": FMSPC.hex().upper(),
            "pceId": "0000",
            "tcbType": 0,
            "tcbLevels": levels,
        }
        if self.kind == "tdx":
            module = {"mrsigner": "00" * 48, "attributes": "00" * 8, "attributesMask": "FF" * 8}
            info["tdxModule"] = module
            info["tdxModuleIdentities"] = [{"id": "TDX_01", **module, "tcbLevels": _levels(_MODULE_SVN)}]
        return info

    def _platform_level(self, status: str, microcode: int, pce_svn: int) -> dict[str, object]:
        first = {"svn": microcode, "category": "BIOS", "type": "Early Microcode Update"}
        tcb: dict[str, object] = {"sgxtcbcomponents": [first, *[{"svn": 0}] * 15], "pcesvn": pce_svn}
        if self.kind == "tdx":
            tcb["tdxtcbcomponents"] = [{"svn": 0}] * 16
        return _level(status, tcb)

    def _qe_identity(self) -> dict[str, object]:
        return {
            "id": "QE" if self.kind == "sgx" else "TD_QE",
            "version": 2,
            "miscselect": "00000000",
            "miscselectMask": "FFFFFFFF",
            "attributes": "11" + "00" * 15,
            "attributesMask": "FB" + "FF" * 7 + "00" * 8,
            "mrsigner": _MRSIGNER.hex().upper(),
            "isvprodid": _QE_PRODUCT,
            "tcbLevels": _levels(_QE_SVN),
        }


def _sgx_report(attributes: int, measurement: bytes, report_data: bytes) -> bytes:
    fields = (_CPU_SVN, attributes, measurement, _MRSIGNER, _QE_PRODUCT, _QE_SVN, report_data)
    return struct.pack("<16s32xQ8x32s32x32s96xHH60x64s", *fields)


def _typed(number: int, content: bytes) -> bytes:
    """Prefix a section of a quote with its type and length."""
    return struct.pack("<HI", number, len(content)) + content


def _levels(current_svn: int) -> list[dict[str, object]]:
    """Return the levels of a component for which every earlier version is out of date."""
    return [
        _level("UpToDate" if svn == current_svn else "OutOfDate", {"isvsvn": svn})
        for svn in range(current_svn, 0, -1)
    ]


def _level(status: str, tcb: dict[str, object]) -> dict[str, object]:
    advisories = [] if status == "UpToDate" else [SIMULATED_ADVISORY]
    return {"tcb": tcb, "tcbDate": "2024-01-01T00:00:00Z", "tcbStatus": status, "advisoryIDs": advisories}
