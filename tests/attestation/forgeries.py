"""Builds simulated cases, and changes single pieces of a case."""

import json
from dataclasses import replace

from noria.attestation.collateral import Collateral
from noria.attestation.quotes import TEST_ROOT
from noria.attestation.simulator import TCB_SIGNER, SimulatedMachine
from tests.attestation.vectors import Case, seconds

ISSUED = seconds("2026-01-01T00:00Z")
DAY = 86400
DATA = bytes(range(64))
# Positions in an SGX quote.
SIGNED_END, CHAIN_TYPE, CHAIN = 432, 1046, 1052


def simulated(**settings):
    machine = SimulatedMachine(**settings)
    return Case(machine.quote(DATA), machine.collateral(ISSUED), TEST_ROOT, ISSUED + DAY)


def flip(data, position, mask=1):
    changed = bytearray(data)
    changed[position] ^= mask
    return bytes(changed)


def flip_quote(case, position, mask=1):
    return replace(case, quote=flip(case.quote, position, mask))


def signed_flip(kind, position, mask):
    """Return a case in which the machine itself has signed a changed report."""
    case = simulated(kind=kind)
    report = case.quote[: SIGNED_END if kind == "sgx" else 632]
    return replace(case, quote=SimulatedMachine(kind=kind).sign_report(flip(report, position, mask)))


def with_chain(case, chain, slack=b""):
    """Replace the certificates of an SGX quote, and correct its length fields."""
    signature = case.quote[SIGNED_END + 4 : CHAIN - 4] + len(chain).to_bytes(4, "little") + chain + slack
    return replace(case, quote=case.quote[:SIGNED_END] + len(signature).to_bytes(4, "little") + signature)


def piece(case, name):
    return getattr(Collateral.decode(case.collateral), name)


def with_pieces(case, **pieces):
    return replace(case, collateral=replace(Collateral.decode(case.collateral), **pieces).encode())


def flip_piece(case, name):
    return with_pieces(case, **{name: flip(piece(case, name), -1)})


def reissue(case, name, **members):
    """Change members of the TCB info or the QE identity, and sign it again under the test root."""
    text = json.dumps(json.loads(piece(case, name)) | members, separators=(",", ":")).encode()
    return with_pieces(case, **{name: text, f"{name}_signature": TCB_SIGNER.sign(text)})
