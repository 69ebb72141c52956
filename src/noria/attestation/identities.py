"""The hashes that name an enclave's code, its machine and its keys."""

from __future__ import annotations

from typing import Final

from noria.attestation.quotes import KINDS
from noria.primitives.hashes import keccak256


def report_data(
    genesis_root: bytes, miner: bytes, signer: bytes, seal_key: bytes, block_hash: bytes
) -> bytes:
    """Return the 64 bytes with which a quote binds an enclave's keys to a chain, a miner and a recent block.

    Raises
    ------
    ValueError
        If a value has the wrong length. Otherwise, different values could give the same hash.
    """
    lengths = [len(value) for value in (genesis_root, miner, signer, seal_key, block_hash)]
    if lengths != [32, 20, 20, 32, 32]:
        raise ValueError(f"report data needs values of 32, 20, 20, 32 and 32 bytes, not {lengths}")
    return keccak256(b"noria/enclave/1" + genesis_root + miner + signer + seal_key) + block_hash


def code_id(kind: str, measurement: bytes) -> bytes:
    """Return the id of an enclave image, which is the same on every machine. For SGX, pass MRENCLAVE."""
    return keccak256(b"noria/code/1" + bytes([KINDS.index(kind)]) + measurement)


def platform_id(ppid: bytes) -> bytes:
    """Return the id of the machine with this Platform Provisioning ID."""
    return keccak256(b"noria/platform/1" + ppid)


SIMULATED_MEASUREMENT: Final[bytes] = keccak256(b"noria/simulated-enclave/1")
SIMULATED_CODE: Final = code_id("sgx", SIMULATED_MEASUREMENT)
"""The code that the simulator reports by default."""
