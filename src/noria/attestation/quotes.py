"""Verification of quotes.

A quote is a processor's signed statement that an enclave runs certain code and has chosen 64 bytes of report
data. Its collateral is Intel's signed assessment of such processors. The precompile uses the same verifier.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from noria import _core
from noria.primitives.hexes import format_data

INTEL_ROOT: Final = _core.INTEL_ROOT
"""Intel's root certificate (DER)."""
TEST_ROOT: Final = _core.TEST_ROOT
"""The simulator's root certificate (DER). Anyone can sign with its key."""
MAX_QUOTE_BYTES: Final = _core.MAX_QUOTE_BYTES
MAX_COLLATERAL_BYTES: Final = _core.MAX_COLLATERAL_BYTES
FRESH_SECONDS: Final = 7 * 86400
"""The maximum age of the collateral for the registry before the fork ``handover``, and for release 0.5.0."""
SIMULATED_NOTICE: Final = "simulated: nothing is secret here"
_RETIRED_TCB_INFO: Final = re.compile(rb'\{"version":([12]),"issueDate":"[^"]*","nextUpdate":"[^"]*","fmspc"')
"""The start of the TCB info of Intel's retired APIs. The verifier takes it for damage."""

KINDS: Final = ("sgx", "tdx")
"""The kinds of enclave. The index is the number on chain."""
STATUSES: Final = (
    "UpToDate",
    "SWHardeningNeeded",
    "ConfigurationNeeded",
    "ConfigurationAndSWHardeningNeeded",
    "OutOfDate",
    "OutOfDateConfigurationNeeded",
    "TDRelaunchAdvised",
    "TDRelaunchAdvisedConfigurationNeeded",
)
"""Intel's assessments of a machine. The index is the number on chain."""
ACCEPTED_STATUSES: Final = STATUSES[:2]
"""The statuses that requesters accept by default, on the conditions in `patch_levels`."""

_TEST_KEY_X: Final = bytes.fromhex("266f548b0baf633b6c4977b458fbe8eab86f99bb2c72d5c27dac8e6eaca2951f")


class InvalidQuote(_core.NoriaError):
    """A quote or its collateral is not valid. `kind` names the reason, such as ``"expired"``."""

    def __init__(self, kind: str, message: str) -> None:
        super().__init__(kind, message)
        self.kind = kind

    def __str__(self) -> str:
        return str(self.args[1])


@dataclass(frozen=True, slots=True)
class Claims:
    """The content of a valid quote. The caller decides whether it trusts the code, status and platform."""

    kind: str
    status: str
    code: bytes
    report_data: bytes
    platform: bytes
    evaluation: int
    """The number of Intel's set of requirements to which `status` refers."""
    issued: int
    """Unix time of the oldest of TCB info, QE identity and PCK revocation list."""
    expires: int
    """Unix time at which the first certificate or piece of collateral expires."""
    measurement: bytes
    """MRENCLAVE for SGX; MRTD and the four RTMRs for TDX."""
    advisories: tuple[str, ...]
    simulated: bool

    def to_json(self) -> dict[str, object]:
        """Return the claims as JSON values."""
        return {
            "simulated": self.simulated,
            "kind": self.kind,
            "status": self.status,
            "advisories": list(self.advisories),
            "code": format_data(self.code),
            "measurement": format_data(self.measurement),
            "platform": format_data(self.platform),
            "report_data": format_data(self.report_data),
            "evaluation": self.evaluation,
            "issued": self.issued,
            "expires": self.expires,
        }


@dataclass(frozen=True, slots=True)
class Origin:
    """A quote's unverified description of its machine, which selects the collateral."""

    kind: str
    fmspc: bytes
    authority: str
    """The issuer of the machine's certificate: ``"processor"`` or ``"platform"``."""
    root: bytes


def verify_quote(
    quote: bytes, collateral: bytes, at: int, *, root: bytes = INTEL_ROOT, max_age_seconds: int | None = None
) -> Claims:
    """Verify a quote and return what it proves.

    Parameters
    ----------
    quote
        An SGX or TDX quote without padding (see `trim_quote`).
    collateral
        The result of `Collateral.encode`.
    at
        The Unix time at which the certificates and the collateral must be valid.
    root
        The trusted root certificate. Never take it from the party that presents the quote.
    max_age_seconds
        The maximum age of the collateral. Without it, collateral counts until it expires.

    Raises
    ------
    InvalidQuote
        If the quote or the collateral is not valid at that time.
    """
    if not 0 <= at < 1 << 64:
        raise InvalidQuote("time", "the time of the verification is out of range: give Unix seconds")
    try:
        fields = _core.quote_verify(quote, collateral, root, at)
    except _core.QuoteError as error:
        kind, message = error.args
        if kind == "root" and is_simulated(quote):
            message = "the quote comes from a simulated enclave, which keeps nothing secret: use a real one"
        elif kind == "malformed-collateral" and (retired := _RETIRED_TCB_INFO.search(collateral)):
            message = (
                f"the collateral's TCB info has version {retired[1].decode()}, but version 3 is needed: "
                "download it from version 4 of Intel's API, or from a PCCS that uses it"
            )
        raise InvalidQuote(kind, message) from None
    fields.update(
        kind=KINDS[fields["kind"]], status=STATUSES[fields["status"]], advisories=tuple(fields["advisories"])
    )
    claims = Claims(**fields, simulated=is_test_root(root))
    if max_age_seconds is not None and at - claims.issued > max_age_seconds:
        raise InvalidQuote(
            "stale",
            f"the collateral is {(at - claims.issued) / 86400:.1f} days old, more than the "
            f"{max_age_seconds / 86400:g} allowed: download it again, or refresh the PCCS",
        )
    return claims


def read_origin(quote: bytes) -> Origin:
    """Read where a quote claims to come from. Raise `InvalidQuote` if it is malformed."""
    try:
        kind, fmspc, authority, root = _core.quote_origin(quote)
    except _core.QuoteError as error:
        raise InvalidQuote(*error.args) from None
    return Origin(KINDS[kind], fmspc, authority, root)


def is_simulated(quote: bytes) -> bool:
    """Return whether a quote names the test root. Only `verify_quote` can show that a quote is genuine."""
    try:
        return is_test_root(read_origin(quote).root)
    except InvalidQuote:
        return False


def is_test_root(root: bytes) -> bool:
    """Return whether a certificate has the test root's key, whatever its name and dates are."""
    return _TEST_KEY_X in root


def trim_quote(quote: bytes) -> bytes:
    """Remove the zeros with which quote services fill their buffers. `verify_quote` rejects them."""
    return _core.quote_trim(quote)
