"""The part of a receipt file that shows which enclave ran a confidential unit."""

from __future__ import annotations

from typing import Annotated, Any, TypeAlias

import msgspec

from noria.attestation.codes import release_codes
from noria.attestation.patch_levels import describe_level, find_shortfall
from noria.attestation.quotes import SIMULATED_NOTICE
from noria.market.enclaves.evidence import EnclaveProof, EnclaveRejected, enclave_signer, verify_attestation
from noria.market.messages import Attestation
from noria.primitives.addresses import checksum_address
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.times import format_iso_time
from noria.primitives.types import Hash32
from noria.work.units.receipts import Receipt

_Time: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=1 << 36)]


class EnclaveEntry(msgspec.Struct):
    """An `EnclaveProof` as JSON. The first four fields repeat the quote's claims for human readers."""

    simulated: bool
    platform: str
    code: str
    status: str
    verified_at: _Time
    received_at: _Time
    signature: str
    kind: int
    block_number: int
    block_hash: Annotated[str, msgspec.Meta(min_length=66, max_length=66)]
    signer: str
    seal_key: str
    endorsement: str
    quote: str
    collateral: str


def entry_of(proof: EnclaveProof) -> EnclaveEntry:
    """Return a proof in the form in which a receipt file stores it."""
    enclave = proof.enclave
    attestation = proof.enclave.attestation
    return EnclaveEntry(
        simulated=proof.simulated,
        platform=format_data(proof.platform),
        code=format_data(enclave.claims.code),
        status=enclave.claims.status,
        verified_at=enclave.verified_at,
        received_at=proof.received_at,
        signature=format_data(proof.signature),
        kind=attestation.kind,
        block_number=attestation.block_number,
        block_hash=format_data(enclave.block_hash),
        signer=format_data(attestation.signer),
        seal_key=format_data(attestation.seal_key),
        endorsement=format_data(attestation.signature),
        quote=format_data(attestation.quote),
        collateral=format_data(attestation.collateral),
    )


def check_entry(entry: EnclaveEntry, receipt: Receipt) -> EnclaveProof:
    """Verify the quote at its recorded time and the enclave's signature, or raise `ValueError`."""
    miner = checksum_address(receipt.miner)
    binary = {
        name: parse_data(getattr(entry, name)) for name in ("signer", "seal_key", "quote", "collateral")
    }
    rest = {
        "kind": entry.kind,
        "block_number": entry.block_number,
        "signature": parse_data(entry.endorsement),
    }
    try:
        enclave = verify_attestation(
            msgspec.convert({**binary, **rest}, Attestation),
            genesis_root=receipt.genesis_root,
            miner=receipt.miner,
            block_hash=Hash32(parse_data(entry.block_hash)),
            at=entry.verified_at,
            simulated=entry.simulated,
        )
    except (EnclaveRejected, msgspec.ValidationError) as error:
        raise ValueError(f"the enclave of {miner} is not proven: {error}") from None
    proof = EnclaveProof(enclave, parse_data(entry.signature), entry.received_at)
    if enclave_signer(receipt, proof.signature) != enclave.attestation.signer:
        raise ValueError(f"the enclave of {miner} did not sign this result")
    if entry_of(proof) != entry:
        raise ValueError(f"the file describes the enclave of {miner} differently from its quote")
    return proof


def enclave_values(proof: EnclaveProof) -> dict[str, Any]:
    """Return what a proof shows, as JSON values."""
    shortfall = find_shortfall(proof.enclave.claims)
    return proof.enclave.claims.to_json() | {
        **({"shortfall": shortfall.reason} if shortfall else {}),
        "verified_at": format_iso_time(proof.enclave.verified_at),
        "received_at": format_iso_time(proof.received_at),
    }


def enclave_lines(proof: EnclaveProof) -> list[str]:
    """Return what a proof shows, as printable lines."""
    claims = proof.enclave.claims
    listed = "lists" if claims.code in release_codes() else "does not list"
    return [
        *([SIMULATED_NOTICE] if proof.simulated else []),
        f"{claims.kind.upper()} enclave on platform 0x{claims.platform.hex()}, "
        f"status {describe_level(claims)}",
        f"code 0x{claims.code.hex()}, which this release {listed}",
        f"quote valid at {format_iso_time(proof.enclave.verified_at)}, "
        f"result received at {format_iso_time(proof.received_at)} (by the requester's clock)",
    ]
