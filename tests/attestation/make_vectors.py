"""Adds new cases to ``tests/vectors/attestation``: ``python -m tests.attestation.make_vectors``.

Committed vectors are consensus rules, so this program never changes them.
"""

import json
import lzma
import ssl
from dataclasses import replace

from noria.attestation.collateral import first_pem
from noria.attestation.quotes import INTEL_ROOT, STATUSES, TEST_ROOT
from noria.attestation.simulator import PCK_AUTHORITY, ROOT, TCB_SIGNER
from noria.primitives import rlp
from tests.attestation.forgeries import (
    CHAIN,
    CHAIN_TYPE,
    DAY,
    ISSUED,
    flip,
    flip_piece,
    flip_quote,
    piece,
    reissue,
    signed_flip,
    simulated,
    with_chain,
    with_pieces,
)
from tests.attestation.vectors import INPUTS, VERDICTS, inputs, sample, verdicts

SGX, TDX, SIMULATED = sample("sgx_quote"), sample("tdx_quote"), simulated()
SGX_STATUS = "ConfigurationAndSWHardeningNeeded"
EXPIRES = ISSUED + 30 * DAY


def machines():
    """Yield a name, a case, and its status or kind of error."""
    yield "real SGX", SGX, SGX_STATUS
    yield "real TDX", TDX, "UpToDate"
    yield "real TDX below all levels", sample("tdx_quote_outdated"), "unknown-tcb"
    yield "real TDX version 5", sample("tdx_quote_td15ex"), "UpToDate"
    for kind, statuses in (("sgx", STATUSES[:6]), ("tdx", STATUSES)):
        for status in statuses:
            yield f"{kind} {status}", simulated(kind=kind, status=status), status
        yield f"{kind} Revoked", simulated(kind=kind, status="Revoked"), "revoked-tcb"
        yield f"{kind} debug", simulated(kind=kind, debug=True), "debug"
        yield f"{kind} revoked PCK", simulated(kind=kind, revoked=True), "revoked-certificate"
    for name, mask in {"not initialised": 1, "32-bit": 4, "provisioning key": 16, "launch key": 32}.items():
        yield f"sgx {name}", signed_flip("sgx", 96, mask), "attributes"
    yield "tdx migratable", signed_flip("tdx", 171, 0x20), "attributes"
    yield "tdx foreign module", signed_flip("tdx", 112, 1), "tdx-module"
    yield "foreign QE vendor", signed_flip("sgx", 12, 1), "quoting-enclave"
    yield "foreign QE signer", reissue(SIMULATED, "qe_identity", mrsigner="00" * 32), "quoting-enclave"
    yield "simulated under Intel's root", replace(SIMULATED, root=INTEL_ROOT), "root"
    yield "real under the test root", replace(SGX, root=TEST_ROOT), "root"
    yield "simulated with Intel's collateral", replace(SGX, quote=SIMULATED.quote), "root"
    yield "no root", replace(SGX, root=b""), "root"


def quotes():
    chain = SGX.quote[CHAIN:].rstrip(b"\0")
    pck = ssl.DER_cert_to_PEM_cert(flip(first_pem(chain.decode(), "CERTIFICATE"), -1)).encode()
    root = ssl.DER_cert_to_PEM_cert(INTEL_ROOT).encode()
    yield "empty quote", replace(SGX, quote=b""), "empty"
    yield "last byte missing", replace(SGX, quote=SGX.quote[:-1]), "truncated"
    yield "padding", replace(TDX, quote=TDX.quote + b"\0"), "trailing-bytes"
    yield "slack in the signature data", with_chain(SGX, chain, b"\0"), "trailing-bytes"
    yield "largest quote", with_chain(SGX, chain.ljust(8192 - CHAIN)), SGX_STATUS
    yield "oversized quote", with_chain(SGX, chain.ljust(8193 - CHAIN)), "too-large"
    yield "version 2", flip_quote(SGX, 0), "malformed-quote"
    yield "P-384 key", flip_quote(SGX, 2), "malformed-quote"
    yield "other type around the QE report", flip_quote(TDX, 764), "malformed-quote"
    yield "encrypted PPID", flip_quote(SGX, CHAIN_TYPE, 5 ^ 3), "no-certificates"
    yield "empty chain", with_chain(SGX, b""), "no-certificates"
    yield "four certificates", with_chain(SGX, chain + root), "too-many-certificates"
    yield "forged PCK", with_chain(SGX, pck + chain[chain.index(b"-----BEGIN", 1) :]), "certificate"
    yield "forged MRENCLAVE", flip_quote(SGX, 112), "quote-signature"
    yield "forged RTMR", flip_quote(TDX, 376), "quote-signature"
    yield "forged report data", flip_quote(SGX, 368), "quote-signature"
    yield "forged attestation key", flip_quote(SGX, 500), "attestation-key"
    yield "forged QE report", flip_quote(SGX, 564), "qe-report-signature"


def collateral():
    yield "forged root CRL", flip_piece(SGX, "root_crl"), "root-crl-signature"
    yield "forged PCK CRL", flip_piece(SGX, "pck_crl"), "pck-crl-signature"
    yield "forged signing certificate", flip_piece(SGX, "signing_certificate"), "certificate"
    yield "forged TCB info", reissue(SGX, "tcb_info", tcbEvaluationDataNumber=99), "tcb-info-signature"
    yield "forged QE identity", reissue(SGX, "qe_identity", isvprodid=9), "qe-identity-signature"
    yield "collateral of the other kind", replace(SGX, collateral=TDX.collateral), "wrong-collateral"
    yield "collateral of another family", reissue(SIMULATED, "tcb_info", fmspc="00" * 6), "wrong-collateral"
    yield "CRL of another issuer", with_pieces(SGX, pck_crl=piece(TDX, "pck_crl")), "wrong-collateral"
    yield "unreadable family", reissue(SIMULATED, "tcb_info", fmspc="?"), "unsupported"
    for signer in (ROOT, PCK_AUTHORITY, TCB_SIGNER):
        revoking = ROOT.revocation_list(ISSUED, EXPIRES, [signer])
        yield f"revoked {signer.role}", with_pieces(SIMULATED, root_crl=revoking), "revoked-certificate"
    items = rlp.decode(SGX.collateral)
    for name, encoded in {
        "empty collateral": b"",
        "six items": rlp.encode(items[:6]),
        "eight items": rlp.encode([*items, b""]),
        "nested list": rlp.encode([[items[0]], *items[1:]]),
        "byte after the list": SGX.collateral + b"\0",
        "non-canonical length": b"\xfa\0" + SGX.collateral[1:],
        "padded signature": rlp.encode([*items[:6], items[6][:32] + b"\0" + items[6][32:]]),
    }.items():
        yield name, replace(SGX, collateral=encoded), "malformed-collateral"
    room = 24576 - len(reissue(SIMULATED, "tcb_info", extra="").collateral)
    yield "collateral of 24 KiB", reissue(SIMULATED, "tcb_info", extra="x" * room), "UpToDate"
    yield "collateral above 24 KiB", reissue(SIMULATED, "tcb_info", extra="x" * (room + 1)), "UpToDate"
    room += 24576
    yield "largest collateral", reissue(SIMULATED, "tcb_info", extra="x" * room), "UpToDate"
    yield "oversized collateral", reissue(SIMULATED, "tcb_info", extra="x" * (room + 1)), "too-large"
    yield "lists of 256 items", reissue(SIMULATED, "qe_identity", extra=[[","] * 256] * 2), "UpToDate"
    yield "list of 257 items", reissue(SIMULATED, "qe_identity", extra=[[]] * 257), "too-large"
    nested = json.loads("[" * 15 + "]" * 15)
    for name in ("tcb_info", "qe_identity"):
        yield f"{name} of depth 16", reissue(SIMULATED, name, text='"' + "[" * 99, extra=nested), "UpToDate"
        yield f"{name} of depth 17", reissue(SIMULATED, name, text="]]\\", extra=[nested]), "too-deep"


def times():
    yield "before the first second", replace(SIMULATED, at=ISSUED - 1), "not-yet-valid"
    yield "first second", replace(SIMULATED, at=ISSUED), "UpToDate"
    yield "last second", replace(SIMULATED, at=EXPIRES - 1), "UpToDate"
    yield "after the last second", replace(SIMULATED, at=EXPIRES), "expired"
    yield "time zero", replace(SGX, at=0), "not-yet-valid"
    yield "highest time", replace(SGX, at=2**64 - 1), "expired"
    for name in ("tcb_info", "qe_identity"):
        yield f"expired {name}", reissue(SIMULATED, name, nextUpdate="2026-01-01T12:00:00Z"), "expired"
    for name, signer in (("root_crl", ROOT), ("pck_crl", PCK_AUTHORITY)):
        expired = signer.revocation_list(ISSUED, ISSUED + 1)
        yield f"expired {name}", with_pieces(SIMULATED, **{name: expired}), "expired"


def main():
    cases, results = (inputs(), verdicts()) if INPUTS.exists() else ({}, {})
    surprises = []
    for name, case, expected in (*machines(), *quotes(), *collateral(), *times()):
        verdict = case.verdict()
        if expected != (verdict if isinstance(verdict, str) else verdict["status"]):
            surprises.append(f"{name}: expected {expected}, got {verdict}")
        cases.setdefault(name, case)
        results.setdefault(name, verdict)
    if surprises:
        raise SystemExit("\n".join(surprises))
    rows = [[name.encode(), c.quote, c.collateral, c.root, c.at.to_bytes(8)] for name, c in cases.items()]
    INPUTS.write_bytes(lzma.compress(rlp.encode(rows)))
    VERDICTS.write_text(json.dumps(results, indent=1) + "\n")


if __name__ == "__main__":
    main()
