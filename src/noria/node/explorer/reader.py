"""Bounded reads of contracts and logs for the listings."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from noria._core import Engine, HistoryRemoved, InvalidRequest
from noria.bindings.access import ChainAccessError, HistoryAccess
from noria.bindings.access_json import LogJson, decode_log
from noria.execution.chain import ExecutionChain
from noria.execution.contract import Contract
from noria.primitives.types import Address

SEARCHED_BLOCKS: Final = 100_000
LOGS_MAX: Final = 10_000
_FIRST_SPAN: Final = 512
_VIEW_GAS: Final = 1_000_000

Topics = Sequence[Sequence[bytes] | None]


class IndexedLog(LogJson, kw_only=True):
    """A log with its position in the block."""

    logIndex: str


LOGS: Final = msgspec.json.Decoder(list[IndexedLog])


@dataclass(frozen=True, slots=True)
class ChainReader:
    """A listing's view of a chain: `access` serves the contracts' bindings, and `execution` direct reads."""

    access: HistoryAccess
    execution: ExecutionChain

    async def newest_logs(
        self, contract: Address, topics: Topics, count: int, oldest: int = 0
    ) -> tuple[list[IndexedLog], int]:
        """Search the last `SEARCHED_BLOCKS`, but not below block `oldest`.

        Returns
        -------
        tuple
            Up to `count` logs, newest first, and the block from which none is missing.
        """
        return await self.execution.read(_newest_logs, self.execution.engine, contract, topics, count, oldest)


def _newest_logs(
    engine: Engine, contract: Address, topics: Topics, count: int, oldest: int
) -> tuple[list[IndexedLog], int]:
    last = engine.head.number
    span = _FIRST_SPAN
    oldest = max(oldest, engine.first_block, last - SEARCHED_BLOCKS)
    found: list[IndexedLog] = []
    while last >= oldest and len(found) < count and span:
        first = max(oldest, last - span + 1)
        try:
            found += reversed(LOGS.decode(engine.logs_range_json(first, last, [contract], topics, LOGS_MAX)))
        except HistoryRemoved:
            break
        except InvalidRequest:
            # The range has more than `LOGS_MAX` logs.
            span //= 8
        else:
            last = first - 1
            span = 2 * span
    if len(found) > count:
        last = decode_log(found[count]).block_number
    return found[:count], last + 1


def numbers_before(before: int, total: int, count: int) -> tuple[range, int | None]:
    """Return a page of the numbers from `total` down to 1, and the cursor of the next page."""
    newest = min(before - 1, total)
    numbers = range(newest, max(newest - count, 0), -1)
    return numbers, numbers[-1] if numbers and numbers[-1] > 1 else None


def view_word(
    engine: Engine, block_hash: bytes, contract: Contract, view: str, argument: bytes, word: int
) -> int:
    """Return one word of a view's result. This is many times faster than the bindings, but it blocks."""
    function = contract.function(view)
    address = contract.address.hex()
    data = function.selector + argument.rjust(32, b"\0")
    request = f'{{"to":"0x{address}","data":"0x{data.hex()}"}}'.encode()
    result = engine.call(block_hash, request, gas_cap=_VIEW_GAS)
    if result.status != "success":
        raise ChainAccessError(f"contract 0x{address} does not answer {function.signature}: use another node")
    return int.from_bytes(result.output[32 * word : 32 * word + 32])
