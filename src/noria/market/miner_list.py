"""List the registered miners."""

from __future__ import annotations

from typing import Final

from eth_abi.abi import decode, encode
from eth_abi.exceptions import DecodingError

from noria.execution.system_contracts import MINER_REGISTRY
from noria.market.access import ChainAccess, ChainAccessError
from noria.primitives.hashes import keccak256
from noria.primitives.types import ZERO_ADDRESS, Address

PAGE: Final = 256
"""Registry rows read per call."""
LISTED_MAX: Final = 4_096
_COUNT: Final = keccak256(b"count()")[:4]
_ROWS: Final = keccak256(b"rows(uint256,uint256)")[:4]


async def read_miner_addresses(access: ChainAccess, limit: int = LISTED_MAX) -> list[Address]:
    """Return up to `limit` miners in the registry's order, or raise `ChainAccessError`."""
    count = min(int.from_bytes(await access.call(MINER_REGISTRY, _COUNT), "big"), limit)
    found: list[Address] = []
    # Miners that have left leave empty rows.
    for first in range(0, 2 * LISTED_MAX, PAGE):
        if len(found) >= count:
            break
        answer = await access.call(MINER_REGISTRY, _ROWS + encode(["uint256", "uint256"], [first, PAGE]))
        try:
            [rows] = decode(["(address,bytes32,bytes16,uint256,uint256,uint256,uint256)[]"], answer)
        except (DecodingError, OverflowError):
            raise ChainAccessError("the node sent an invalid list of miners: use another node") from None
        addresses = (Address(bytes.fromhex(row[0][2:])) for row in rows)
        found += [address for address in addresses if address != ZERO_ADDRESS]
    return found[:limit]
