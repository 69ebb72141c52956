"""The JSON document of a receipt file, and its limits."""

from __future__ import annotations

from typing import Final

import msgspec

from noria.client.receipts.enclaves import EnclaveEntry, entry_of
from noria.market.requester.verification.verified_result import SignedReceipt
from noria.primitives.addresses import checksum_address
from noria.primitives.hexes import format_data

FORMAT: Final = "noria/receipt/1"
FILE_BYTES_MAX: Final = 4 << 20
OUTPUT_BYTES_MAX: Final = 1 << 20
"""Largest output stored in the file. A larger one is represented only by its id."""
REPLICAS_MAX: Final = 64


class ReceiptBatchJson(msgspec.Struct):
    """The approved batch that contains a receipt, as a receipt file has it."""

    root: str
    first_index: int
    count: int
    fuel: int
    weight: int


class ReceiptReplicaJson(msgspec.Struct):
    """One miner's signed receipt, as a receipt file has it."""

    miner: str
    receipt: str
    signature: str
    nonce: str
    seal: str | None
    price: str
    batch: ReceiptBatchJson | None = None
    proof: str | None = None
    enclave: EnclaveEntry | msgspec.UnsetType = msgspec.UNSET


class ReceiptFolderJson(msgspec.Struct):
    """The ids of a unit's folder and of its real program, from which the file's `program` is derived."""

    id: str
    program: str


class ReceiptFileJson(msgspec.Struct):
    """The JSON document of a receipt file, before it is verified."""

    format: str
    function: str
    genesis_root: str
    job: str
    program: str
    input_id: str
    fuel_limit: int
    unit_id: str
    status: str
    output_id: str
    output_bytes: int
    fuel: int
    own_run: bool
    replicas: list[ReceiptReplicaJson]
    output: str | None = None
    input: str | msgspec.UnsetType = msgspec.UNSET
    folder: ReceiptFolderJson | msgspec.UnsetType = msgspec.UNSET


def encode_file(file: ReceiptFileJson) -> bytes:
    """Return a document as indented JSON."""
    return msgspec.json.format(msgspec.json.encode(file))


def replica_entry(signed: SignedReceipt) -> ReceiptReplicaJson:
    """Return a miner's entry, with its batch if that is approved by now."""
    proven = signed.find_proof()
    batch = None
    if proven is not None:
        made = proven.commitment
        batch = ReceiptBatchJson(format_data(made.root), made.first_index, made.count, made.fuel, made.weight)
    return ReceiptReplicaJson(
        miner=checksum_address(signed.receipt.miner),
        receipt=format_data(signed.receipt.encode()),
        signature=format_data(signed.signature),
        nonce=format_data(signed.nonce),
        seal=None if signed.seal is None else format_data(signed.seal),
        price=str(signed.price),
        batch=batch,
        proof=None if proven is None else format_data(proven.proof.encode()),
        enclave=msgspec.UNSET if signed.enclave is None else entry_of(signed.enclave),
    )
