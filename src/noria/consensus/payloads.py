"""Decoding and checking the header of an execution payload (protocol 4.1).

A payload is Ethereum's block encoding ``[header, transactions, [], []]``. Consensus checks that the header
matches the envelope. The engine checks that the body matches the header, and executes it.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from noria.consensus.lottery import prev_randao
from noria.consensus.wire import Reader, WrongShape
from noria.primitives.errors import Error
from noria.primitives.hashes import keccak256
from noria.primitives.types import ADDRESS_BYTES, HASH_BYTES, Address, BlsSignature, Hash32

PAYLOAD_BYTES_MAX: Final = 8 << 20
"""Maximum block size under the Osaka rules (EIP-7934)."""
HEADER_BYTES_MAX: Final = 1024
"""An Osaka header has about 640 bytes."""
BLOOM_BYTES: Final = 256
EXTRA_DATA_BYTES_MAX: Final = 32
GAS_BOUND_DIVISOR: Final = 1024
"""A valid block's gas limit differs from its parent's by less than the parent's over this (EIP-1559)."""


class PayloadError(Error, ValueError):
    """A payload does not match its envelope. Base class of the errors below."""


class WrongPayloadParent(PayloadError):
    """The payload does not extend the parent block's payload."""


class WrongTimestamp(PayloadError):
    """The timestamp is not the start of the slot."""


class WrongPrevRandao(PayloadError):
    """prevRandao does not follow from the parent's prevRandao and the lottery proof."""


class WrongBeaconRoot(PayloadError):
    """parentBeaconBlockRoot is not the envelope's parent root."""


class WrongGasLimit(PayloadError):
    """The gas limit is not the one that the fork ``handover`` prescribes."""


@dataclass(frozen=True, slots=True)
class PayloadHeader:
    """The payload header fields that consensus uses (protocol 4.1).

    Attributes
    ----------
    block_hash
        Ethereum's block hash: Keccak-256 of the header's RLP.
    """

    block_hash: Hash32
    parent_hash: Hash32
    fee_recipient: Address
    state_root: Hash32
    number: int
    timestamp: int
    prev_randao: Hash32
    parent_beacon_block_root: Hash32
    gas_limit: int = 0


def read_payload_header(payload: bytes) -> PayloadHeader:
    """Decode a payload's header without decoding its transactions (protocol 4.1).

    Raises
    ------
    InvalidMessage
        If the bytes are not an Osaka block, or contain uncles or withdrawals.
    """
    block = Reader.open(payload, "payload", max_bytes=PAYLOAD_BYTES_MAX)
    raw = block.raw("header", max_bytes=HEADER_BYTES_MAX)
    block.raw("transactions", max_bytes=PAYLOAD_BYTES_MAX)
    for name in ("uncles", "withdrawals"):
        if not block.list(name).at_end:
            raise WrongShape(f"payload: contains {name}, which are not allowed")
    block.close()
    return decode_payload_header(raw)


def check_links(
    header: PayloadHeader,
    *,
    parent_payload: PayloadHeader,
    parent_root: Hash32,
    vrf_proof: BlsSignature,
    slot_seconds: int,
) -> None:
    """Check a payload header against its envelope and its parent (protocol 4.1).

    Parameters
    ----------
    parent_payload
        Payload header of the parent block.
    parent_root, vrf_proof
        The corresponding fields of the envelope.
    slot_seconds
        Start of the block's slot, in Unix seconds.

    Raises
    ------
    PayloadError
        If a check fails. The subclass names the check.
    """
    if header.parent_hash != parent_payload.block_hash or header.number != parent_payload.number + 1:
        raise WrongPayloadParent(
            f"payload {header.number} on 0x{header.parent_hash.hex()} does not follow"
            f" {parent_payload.number},"
            f" 0x{parent_payload.block_hash.hex()}"
        )
    if header.timestamp != slot_seconds:
        raise WrongTimestamp(
            f"the payload's timestamp is {header.timestamp}, the slot starts at {slot_seconds}"
        )
    expected = prev_randao(parent_payload.prev_randao, vrf_proof)
    if header.prev_randao != expected:
        raise WrongPrevRandao(f"prevRandao is 0x{header.prev_randao.hex()}, not 0x{expected.hex()}")
    if header.parent_beacon_block_root != parent_root:
        raise WrongBeaconRoot(
            f"parentBeaconBlockRoot is 0x{header.parent_beacon_block_root.hex()}, not 0x{parent_root.hex()}"
        )


def next_gas_limit(parent_gas: int, target_gas: int) -> int:
    """Return the gas limit nearest to the target that Ethereum allows after a parent's (protocol 4.1).

    Before the fork ``handover``, any proposer may move the limit, so the target itself can be out of reach.
    The step is the largest valid one, so that a minority of the proposers cannot drag the limit away.
    """
    step = parent_gas // GAS_BOUND_DIVISOR - 1
    return min(max(target_gas, parent_gas - step), parent_gas + step)


def check_gas_limit(header: PayloadHeader, parent_payload: PayloadHeader, target_gas: int) -> None:
    """Raise `WrongGasLimit` unless the gas limit is as near to the target as it can be (protocol 4.1)."""
    expected = next_gas_limit(parent_payload.gas_limit, target_gas)
    if header.gas_limit != expected:
        raise WrongGasLimit(f"the gas limit is {header.gas_limit}, not {expected}")


def decode_payload_header(raw: bytes) -> PayloadHeader:
    """Decode the RLP of a header alone, or raise `InvalidMessage`."""
    reader = Reader.open(raw, "payload header", max_bytes=HEADER_BYTES_MAX)
    parent_hash = reader.fixed("parentHash", HASH_BYTES)
    reader.fixed("sha3Uncles", HASH_BYTES)
    fee_recipient = reader.fixed("miner", ADDRESS_BYTES)
    state_root = reader.fixed("stateRoot", HASH_BYTES)
    reader.fixed("transactionsRoot", HASH_BYTES)
    reader.fixed("receiptsRoot", HASH_BYTES)
    reader.fixed("logsBloom", BLOOM_BYTES)
    reader.integer("difficulty", 256)
    number = reader.integer("number", 64)
    gas_limit = reader.integer("gasLimit", 64)
    reader.integer("gasUsed", 64)
    timestamp = reader.integer("timestamp", 64)
    reader.blob("extraData", max_bytes=EXTRA_DATA_BYTES_MAX)
    randao = reader.fixed("mixHash", HASH_BYTES)
    reader.fixed("nonce", 8)
    reader.integer("baseFeePerGas", 256)
    reader.fixed("withdrawalsRoot", HASH_BYTES)
    reader.integer("blobGasUsed", 64)
    reader.integer("excessBlobGas", 64)
    beacon_root = reader.fixed("parentBeaconBlockRoot", HASH_BYTES)
    reader.fixed("requestsHash", HASH_BYTES)
    reader.close()
    return PayloadHeader(
        block_hash=keccak256(raw),
        parent_hash=Hash32(parent_hash),
        fee_recipient=Address(fee_recipient),
        state_root=Hash32(state_root),
        number=number,
        timestamp=timestamp,
        prev_randao=Hash32(randao),
        parent_beacon_block_root=Hash32(beacon_root),
        gas_limit=gas_limit,
    )
