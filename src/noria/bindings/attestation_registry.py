"""Python bindings of `AttestationRegistry` (protocol 5.6).

Before the fork ``enclaves`` the contract has no code and returns no data. The readers then find no enclaves.
All of them raise `ChainAccessError` if the chain is unavailable or its answer does not decode.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from noria.attestation.quotes import FRESH_SECONDS as FRESH_SECONDS
from noria.bindings.access import ChainAccess
from noria.bindings.market.values import MinerTerms
from noria.bindings.market.views import read_miner_terms
from noria.bindings.miner_list import LISTED_MAX, PAGE
from noria.bindings.views import UndecodableReturnData
from noria.execution.contract import AttestationRegistry
from noria.execution.system_contracts import ATTESTATION_REGISTRY as ATTESTATION_REGISTRY
from noria.primitives.types import Address, Hash32, Wei

LIFE_SECONDS: Final = 7 * 86_400
"""Longest duration of a registration."""
RENEW_AFTER_SECONDS: Final = 5 * 86_400
QUOTE_BLOCKS: Final = 256
"""Maximum age of the block that a quote names, in blocks."""


@dataclass(frozen=True, slots=True)
class RegisteredEnclave:
    """A miner's latest registration.

    Attributes
    ----------
    signer
        Address of the key with which the enclave signs results.
    kind, status
        Indices into `KINDS` and `STATUSES` of `noria.attestation.quotes`.
    code, platform
        Ids of the enclave's program and of its machine.
    evaluation
        Number of Intel's TCB evaluation that gave the status.
    since, until
        Time of the registration, and the first time at which it no longer holds, in Unix seconds.
    quote_block
        Number of the block that the quote names.
    ask_price, peer
        Price in wei per fuel, and peer id. They apply only if the miner is not in `MinerRegistry`.
    """

    miner: Address
    signer: Address
    kind: int
    status: int
    code: Hash32
    platform: Hash32
    evaluation: int
    since: int
    until: int
    quote_block: int
    ask_price: int
    peer: str


# ---------------------------------------------------------------- call data


def register_call(
    *,
    signer: bytes,
    seal_key: bytes,
    ask_price: int,
    peer: str,
    block_number: int,
    quote: bytes,
    collateral: bytes,
) -> bytes:
    """Register or renew the sender's enclave, at `ask_price` wei per fuel.

    The quote must contain the hash of payload `block_number`. A gas estimate may run in the head block,
    which cannot read its own hash, so the head must be at least one block further.
    """
    return AttestationRegistry.encode(
        "register", signer, seal_key, ask_price, peer.encode(), block_number, quote, collateral
    )


def retire_call() -> bytes:
    """End the sender's registration."""
    return AttestationRegistry.encode("retire")


def enclave_call(miner: Address) -> bytes:
    """Request a miner's registration. `decode_enclave` reads the answer."""
    return AttestationRegistry.encode("of", miner)


def count_call() -> bytes:
    """Request the number of registrations that may still hold."""
    return AttestationRegistry.encode("count")


def offers_call(first: int, number: int) -> bytes:
    """Request a page of at most `PAGE` registrations, newest first. `decode_offers` reads the answer."""
    return AttestationRegistry.encode("offers", first, number)


# ---------------------------------------------------------------- answers


def decode_enclave(answer: bytes) -> RegisteredEnclave | None:
    """Return the registration in an answer, or None if there is none."""
    if not answer:
        return None
    fields = _decode("of", answer)
    enclave = RegisteredEnclave(peer=fields.pop("peer_id").decode(errors="replace"), **fields)
    return enclave if any(enclave.miner) else None


def decode_offers(answer: bytes) -> list[Address]:
    """Return the miners of a page that a job can hire without a bond."""
    # Offset, length and a full page. A longer list fails to decode.
    page = answer[: 32 * (2 + PAGE)]
    return list(_decode("offers", page)) if page else []


def _decode(function: str, answer: bytes) -> Any:
    if (value := AttestationRegistry.decode(function, answer)) is None:
        raise UndecodableReturnData(
            f"the node sent an invalid answer of AttestationRegistry ({len(answer)} bytes): use another node"
        )
    return value


# ---------------------------------------------------------------- reading


async def has_registry(access: ChainAccess) -> bool:
    """Return whether the fork ``enclaves`` is active at the head."""
    return bool(await access.call(ATTESTATION_REGISTRY, AttestationRegistry.encode("root_hash")))


async def read_enclave(access: ChainAccess, miner: Address) -> RegisteredEnclave | None:
    """Return a miner's latest registration, even an expired one; None if it has none or has retired."""
    return decode_enclave(await access.call(ATTESTATION_REGISTRY, enclave_call(miner)))


async def read_is_live(access: ChainAccess, signer: bytes, code: bytes) -> bool:
    """Return whether a current registration ties `signer` to `code`, on a machine that is up to date."""
    answer = await access.call(ATTESTATION_REGISTRY, AttestationRegistry.encode("is_live", signer, code))
    return bool(answer and _decode("is_live", answer))


async def read_unbonded_terms(access: ChainAccess, miner: Address) -> MinerTerms | None:
    """Return a miner's terms if a directed job can hire it without a bond, otherwise None."""
    answer = await access.call(ATTESTATION_REGISTRY, AttestationRegistry.encode("offer", miner))
    is_eligible = answer and _decode("offer", answer)["eligible"]
    if not is_eligible or (enclave := await read_enclave(access, miner)) is None:
        return None
    return MinerTerms(
        miner=miner,
        capacity=0,
        ask_price=enclave.ask_price,
        peer=enclave.peer,
        bond=Wei(0),
        jailed_until_epoch=0,
    )


async def read_hiring_terms(access: ChainAccess, miner: Address) -> MinerTerms | None:
    """Return a miner's terms in `MinerRegistry`, or else its terms without a bond, or None."""
    return await read_miner_terms(access, miner) or await read_unbonded_terms(access, miner)


async def read_unbonded_miners(access: ChainAccess, limit: int = LISTED_MAX) -> list[Address]:
    """Return up to `limit` miners that a directed job can hire without a bond, newest registration first."""
    count = int.from_bytes(await access.call(ATTESTATION_REGISTRY, count_call()))
    # A registration between two calls shifts the pages, so a miner can appear twice.
    found: dict[Address, None] = {}
    for first in range(0, min(count, 2 * LISTED_MAX), PAGE):
        if len(found) >= limit:
            break
        found |= dict.fromkeys(
            decode_offers(await access.call(ATTESTATION_REGISTRY, offers_call(first, PAGE)))
        )
    return list(found)[:limit]
