"""Signed messages and hashes that the contracts, miners and requesters must compute identically.

Signatures that a contract may verify use EIP-712 (protocol 5.2). The domain's salt is the
genesis root, so a signature is invalid on any other chain, even one with the same chain id.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, Protocol

from noria.execution.system_contracts import SETTLEMENT
from noria.primitives.hashes import blake3, keccak256
from noria.primitives.keys import InvalidKey, PrivateKey, recover_address
from noria.primitives.types import (
    ADDRESS_BYTES,
    HASH_BYTES,
    UINT64_MAX,
    UINT256_MAX,
    Address,
    Hash32,
    Signature,
)

TERMS_TAG: Final = b"noria/terms/1"
DETAILS_TAG: Final = b"noria/details/1"
RESULT_COMMITMENT_TAG: Final = b"noria/seal/1"

_WORD: Final = 32
_UINT16_MAX: Final = 2**16 - 1
_UINT32_MAX: Final = 2**32 - 1
_RESULT_COMMITMENT: Final = struct.Struct(">12s32s32s32s32sB32sQ20s")

_DOMAIN_TYPE: Final = keccak256(
    b"EIP712Domain(string name,string version,uint256 chainId,address verifyingContract,bytes32 salt)"
)
_NAME: Final = keccak256(b"Noria")
_VERSION: Final = keccak256(b"1")
_ALLOW_TYPE: Final = keccak256(b"Allow(uint256 job,uint32 k,uint256 total)")
_APPROVAL_TYPE: Final = keccak256(
    b"Approval(uint256 job,uint32 k,bytes32 root,uint64 first_index,uint16 count,uint64 fuel,uint64 weight)"
)
_SESSION_TYPE: Final = keccak256(b"Session(uint256 job,uint32 k,string peer)")


@dataclass(frozen=True, slots=True)
class Domain:
    """The EIP-712 domain of one chain.

    Raises
    ------
    ValueError
        If the root is not 32 bytes or the id does not fit in 256 bits.
    """

    chain_id: int
    genesis_root: Hash32

    def __post_init__(self) -> None:
        if len(self.genesis_root) != HASH_BYTES:
            raise ValueError(f"genesis_root must have {HASH_BYTES} bytes, not {len(self.genesis_root)}")
        _integer("chain_id", self.chain_id, UINT256_MAX)

    @property
    def separator(self) -> Hash32:
        """EIP-712's domain separator."""
        return _separator(self.chain_id, self.genesis_root)


class BatchFields(Protocol):
    """The fields that an approval signs, common to `BatchCommitment`, `BatchOffer` and `SettledBatch`."""

    @property
    def root(self) -> bytes:
        """Root of the batch's Merkle-sum tree."""
        ...

    @property
    def first_index(self) -> int:
        """Index of the first receipt."""
        ...

    @property
    def count(self) -> int:
        """Number of receipts."""
        ...

    @property
    def fuel(self) -> int:
        """Total fuel of the receipts."""
        ...

    @property
    def weight(self) -> int:
        """Total weight of the receipts."""
        ...


# ---------------------------------------------------------------- digests


def voucher_digest(domain: Domain, job: int, k: int, total: int) -> Hash32:
    """Return the digest of a payment voucher: assignment `k` may charge a cumulative `total` in wei.

    Raises
    ------
    ValueError
        If a field is out of range. This applies to all digests and hashes in this module.
    """
    return _digest(
        domain,
        _ALLOW_TYPE
        + _integer("job", job, UINT256_MAX)
        + _integer("k", k, _UINT32_MAX)
        + _integer("total", total, UINT256_MAX),
    )


def approval_digest(domain: Domain, job: int, k: int, batch: BatchFields) -> Hash32:
    """Return the digest of an approval: the batch is correct and may be paid immediately."""
    return _digest(
        domain,
        _APPROVAL_TYPE
        + _integer("job", job, UINT256_MAX)
        + _integer("k", k, _UINT32_MAX)
        + _bytes("root", batch.root, HASH_BYTES)
        + _integer("first_index", batch.first_index, UINT64_MAX)
        + _integer("count", batch.count, _UINT16_MAX)
        + _integer("fuel", batch.fuel, UINT64_MAX)
        + _integer("weight", batch.weight, UINT64_MAX),
    )


def session_digest(domain: Domain, job: int, k: int, peer: str) -> Hash32:
    """Return the digest that authorises `peer`, the requester's peer id, for assignment `k`."""
    return _digest(
        domain,
        _SESSION_TYPE
        + _integer("job", job, UINT256_MAX)
        + _integer("k", k, _UINT32_MAX)
        + keccak256(peer.encode()),
    )


# ---------------------------------------------------------------- signatures


def sign_voucher(key: PrivateKey, domain: Domain, job: int, k: int, total: int) -> Signature:
    """Sign `voucher_digest`."""
    return key.sign(voucher_digest(domain, job, k, total))


def sign_approval(key: PrivateKey, domain: Domain, job: int, k: int, batch: BatchFields) -> Signature:
    """Sign `approval_digest`."""
    return key.sign(approval_digest(domain, job, k, batch))


def sign_session(key: PrivateKey, domain: Domain, job: int, k: int, peer: str) -> Signature:
    """Sign `session_digest`."""
    return key.sign(session_digest(domain, job, k, peer))


def signer_of(digest: Hash32, signature: bytes) -> Address | None:
    """Recover the signer; return None if the signature is malformed, mis-sized or has a high ``s``."""
    try:
        return recover_address(digest, signature)
    except InvalidKey:
        return None


# ---------------------------------------------------------------- hashes


def details_hash(details: bytes) -> Hash32:
    """Return ``K("noria/details/1" ‖ details)``, which stands for a job's details in its terms."""
    return keccak256(DETAILS_TAG + details)


def terms_hash(program_id: bytes, details: Hash32) -> Hash32:
    """Return a job's terms, ``K("noria/terms/1" ‖ program_id ‖ details)``; `details` is a `details_hash`."""
    return keccak256(
        TERMS_TAG + _bytes("program_id", program_id, HASH_BYTES) + _bytes("details_hash", details, HASH_BYTES)
    )


def result_commitment(
    genesis_root: bytes,
    job: int,
    unit_id: bytes,
    nonce: bytes,
    status: int,
    output_id: bytes,
    fuel: int,
    miner: bytes,
) -> Hash32:
    """Return the commitment that a miner sends before it reveals a result (protocol 5.3).

    ``H("noria/seal/1" ‖ genesis_root ‖ job ‖ unit_id ‖ nonce ‖ status ‖ output_id ‖ fuel ‖ miner)``, with 256
    bits for `job`, 8 for `status` and 64 for `fuel`.

    Parameters
    ----------
    nonce
        32 unpredictable bytes that prevent guessing the result from the commitment.
    """
    return blake3(
        _RESULT_COMMITMENT.pack(
            RESULT_COMMITMENT_TAG,
            _bytes("genesis_root", genesis_root, HASH_BYTES),
            _integer("job", job, UINT256_MAX),
            _bytes("unit_id", unit_id, HASH_BYTES),
            _bytes("nonce", nonce, HASH_BYTES),
            _integer("status", status, 255)[-1],
            _bytes("output_id", output_id, HASH_BYTES),
            int.from_bytes(_integer("fuel", fuel, UINT64_MAX), "big"),
            _bytes("miner", miner, ADDRESS_BYTES),
        )
    )


# ---------------------------------------------------------------- helpers


@lru_cache(maxsize=64)
def _separator(chain_id: int, genesis_root: Hash32) -> Hash32:
    return keccak256(
        _DOMAIN_TYPE
        + _NAME
        + _VERSION
        + chain_id.to_bytes(_WORD, "big")
        + SETTLEMENT.rjust(_WORD, b"\0")
        + genesis_root
    )


def _digest(domain: Domain, struct_bytes: bytes) -> Hash32:
    return keccak256(b"\x19\x01" + domain.separator + keccak256(struct_bytes))


def _integer(name: str, value: int, limit: int) -> bytes:
    if not 0 <= value <= limit:
        raise ValueError(f"{name} must be 0 to {limit}, not {value}")
    return value.to_bytes(_WORD, "big")


def _bytes(name: str, value: bytes, length: int) -> bytes:
    if len(value) != length:
        raise ValueError(f"{name} must have {length} bytes, not {len(value)}")
    return value
