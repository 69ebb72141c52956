"""The enclaves that are registered on the chain."""

from __future__ import annotations

from typing import Any

from noria._core import Engine
from noria.attestation.quotes import KINDS, STATUSES
from noria.bindings.attestation_registry import read_enclave
from noria.bindings.market.views import read_miner_terms
from noria.execution.contract import AttestationRegistry
from noria.execution.system_contracts import ATTESTATION_REGISTRY, artifact
from noria.node.explorer.reader import ChainReader, numbers_before, view_word
from noria.primitives.addresses import checksum_address
from noria.primitives.hashes import keccak256
from noria.primitives.hexes import format_data
from noria.primitives.types import Address


async def page(reader: ChainReader, before: int, count: int) -> dict[str, Any]:
    """Return the enclaves of the registrations before a position, except for renewed and retired ones."""
    registrations, cursor = await reader.execution.read(
        _registrations, reader.execution.engine, before, count
    )
    rows = [
        row
        for miner, since in dict.fromkeys(registrations)
        if (row := await one(reader, miner)) and row["since"] == since
    ]
    return {"next": cursor, "enclaves": rows}


async def one(reader: ChainReader, miner: Address) -> dict[str, Any] | None:
    """Return a miner's latest registration, if it has one."""
    enclave = await read_enclave(reader.access, miner)
    if enclave is None:
        return None
    terms = await read_miner_terms(reader.access, miner)
    return {
        "miner": checksum_address(miner),
        "signer": checksum_address(enclave.signer),
        "kind": KINDS[enclave.kind],
        "status": STATUSES[enclave.status],
        "code": format_data(enclave.code),
        "platform": format_data(enclave.platform),
        "since": enclave.since,
        "until": enclave.until,
        "expired": reader.execution.head.timestamp >= enclave.until,
        "bonded": terms is not None,
        "askPriceWei": str((terms or enclave).ask_price),
    }


def _registrations(engine: Engine, before: int, count: int) -> tuple[list[tuple[Address, int]], int | None]:
    """Read miners and times from the registry's storage: its views list only miners without a bond."""
    head = engine.head.hash
    slots = artifact("AttestationRegistry").storage
    total = int.from_bytes(engine.storage(head, ATTESTATION_REGISTRY, slots["_length"].to_bytes(32)))
    expired = total - view_word(engine, head, AttestationRegistry, "count", b"", 0)
    numbers, cursor = numbers_before(before - expired, total - expired, count)
    keys = (keccak256(slots["_history"].to_bytes(32) + (expired + n - 1).to_bytes(32)) for n in numbers)
    words = [engine.storage(head, ATTESTATION_REGISTRY, key) for key in keys]
    return [(Address(word[12:]), int.from_bytes(word[:12])) for word in words], cursor and cursor + expired
