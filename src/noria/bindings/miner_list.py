"""The registered miners by their indices."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

from noria.bindings.access import CallReverted, ChainAccess, ChainAccessError
from noria.bindings.market.views import read_miner_terms
from noria.execution.contract import Consensus, MinerRegistry
from noria.execution.system_contracts import CONSENSUS, MINER_REGISTRY
from noria.primitives.types import ZERO_ADDRESS, Address

PAGE: Final = 256
"""Registry rows read per call."""
LISTED_MAX: Final = 4_096
INDICES_MAX: Final = 65_536


async def read_miner_addresses(access: ChainAccess, limit: int = LISTED_MAX) -> list[Address]:
    """Return up to `limit` miners in the registry's order, or raise `ChainAccessError`."""
    count = min(
        int.from_bytes(await access.call(MINER_REGISTRY, MinerRegistry.encode("count")), "big"), limit
    )
    found: list[Address] = []
    # Miners that have left leave empty rows.
    for first in range(0, 2 * LISTED_MAX, PAGE):
        if len(found) >= count:
            break
        found += [row["miner"] for row in await _read_page(access, first)]
    return found[:limit]


async def read_miner_peers(access: ChainAccess) -> dict[str, Address]:
    """Return the first `PAGE` miners, which are all of a group's, by the peer IDs of their nodes."""
    miners = await read_miner_addresses(access, PAGE)
    return {terms.peer: miner for miner in miners if (terms := await read_miner_terms(access, miner))}


async def find_lapsed_miner(access: ChainAccess, bond_min_wei: int) -> Address | None:
    """Return a miner whose bond is too small for a vote, and for which ``withdraw`` succeeds now."""
    for first in range(0, min(await read_index_count(access), INDICES_MAX), PAGE):
        for row in await _read_page(access, first):
            if 2 * row["bond"] < bond_min_wei:
                with suppress(CallReverted):
                    await access.call(MINER_REGISTRY, MinerRegistry.encode("withdraw", row["miner"]))
                    return Address(row["miner"])
    return None


async def _read_page(access: ChainAccess, first: int) -> list[dict[str, Any]]:
    answer = await access.call(MINER_REGISTRY, MinerRegistry.encode("rows", first, PAGE))
    if (rows := MinerRegistry.decode("rows", answer)) is None:
        raise ChainAccessError("the node sent an invalid list of miners: use another node")
    return [row for row in rows if row["miner"] != ZERO_ADDRESS]


async def read_index_count(access: ChainAccess) -> int:
    """Return the number of indices that the registry has issued, including those that are free again."""
    return int.from_bytes(await access.call(MINER_REGISTRY, MinerRegistry.encode("indices")))


async def read_miner_at(access: ChainAccess, index: int) -> Address:
    """Return the miner with an index, or the zero address."""
    return Address((await access.call(MINER_REGISTRY, MinerRegistry.encode("miner_at", index)))[12:32])


async def read_inactive(access: ChainAccess, index: int) -> bool:
    """Return whether the miner with an index is inactive. Unlike ``is_asleep``, this needs no fork."""
    words = await access.call(CONSENSUS, Consensus.encode("asleep", index // 256 + 1))
    return bool(int.from_bytes(words[-32:]) >> index % 256 & 1)
