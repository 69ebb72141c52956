"""Reading logs for ``eth_getLogs``, filters and subscriptions, within the limits."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Raw

from noria._core import Engine, Header, InvalidRequest
from noria.execution.fetched_history import require_fetched
from noria.execution.hub_history import TooMuchHistory
from noria.execution.system_contracts import CHAIN_HUB
from noria.rpc.errors import invalid_params, limit_exceeded, server_error
from noria.rpc.fork_history import old_logs
from noria.rpc.params import LATEST, BlockRef, LogFilter

if TYPE_CHECKING:
    from noria.execution.events import HeadEvent
    from noria.rpc.context import Services

_encoder = msgspec.json.Encoder()
_log_object = msgspec.json.Decoder(dict[str, Raw])
_raw_list = msgspec.json.Decoder(list[Raw])
_TRUE = Raw(b"true")
_NO_LOGS = bytes(256)
_EVERY_LOG: Final = 2**63 - 1
"""No explicit limit: the block gas limit already bounds the number of logs."""
PAGE_BYTES: Final = 4 << 20
"""Approximate size limit for one page of logs."""


async def query_logs(node: Services, criteria: LogFilter, *, is_installed: bool = False) -> Raw:
    """Return all logs that match, as a JSON array. Only an installed filter may reach beyond the head.

    Raises
    ------
    RpcError
        -32602 for a range that runs backwards or beyond the head, -32005 for one that is too long or
        matches too much, -32000 for an unknown block.
    """
    topics = list(criteria.topics)
    fork = node.fork
    if criteria.block_hash is not None:
        header = node.engine.header(criteria.block_hash)
        if fork is not None and (header is None or header.number == fork.block.number):
            found = await old_logs(node, criteria, {"blockHash": "0x" + criteria.block_hash.hex()})
            return Raw(_encoder.encode(found))
        if header is None:
            raise server_error("unknown block")
        require_fetched(node.engine, header.number, header.number)
        read = node.engine.logs_json
        return await _limited(node, read, [criteria.block_hash], list(criteria.addresses), topics, _EVERY_LOG)
    head = node.chain.head.number
    first = node.number_of(criteria.first or LATEST)
    last = node.number_of(criteria.last or LATEST)
    has_number = criteria.last is not None and criteria.last.number is not None
    if first > last and has_number and (criteria.first is not None or not is_installed):
        raise invalid_params(f"invalid block range params: from block {first} is after to block {last}")
    # A client that asks for everything after the head gets the true answer: nothing.
    if (last > head or first > head + 1) and not is_installed:
        raise invalid_params(
            f"block range extends beyond current head block: requested {max(first, last)}, head {head}"
        )
    last = min(last, head)
    if first > last:
        return Raw(b"[]")
    if fork is not None and first <= fork.block.number:
        base = fork.block.number
        found = await old_logs(node, criteria, {"fromBlock": hex(first), "toBlock": hex(min(last, base))})
        if last > base:
            found += _raw_list.decode(
                await query_logs(
                    node, replace(criteria, first=BlockRef(number=base + 1), last=BlockRef(number=last))
                )
            )
        return Raw(_encoder.encode(found))
    if last - first >= node.config.max_log_blocks:
        raise limit_exceeded(
            f"block range too large: {last - first + 1} blocks, at most {node.config.max_log_blocks}; "
            "ask for a smaller range"
        )
    # A client cannot ask for less than one block.
    limit = _EVERY_LOG if first == last else node.config.max_logs
    if set(criteria.addresses) == {CHAIN_HUB}:
        return await _limited(node, node.chain.hub_history.logs_json, first, last, topics, limit)
    require_fetched(node.engine, first, last)
    read_range = node.engine.logs_range_json
    return await _limited(node, read_range, first, last, list(criteria.addresses), topics, limit)


@dataclass(frozen=True, slots=True)
class LogCursor:
    """A position in a head change: the number of blocks read, and of logs read in the next block."""

    blocks: int = 0
    logs: int = 0


BEGINNING: Final = LogCursor()


async def change_logs(
    node: Services, change: HeadEvent, criteria: LogFilter, cursor: LogCursor = BEGINNING, *, limit: int
) -> tuple[list[Raw], LogCursor | None]:
    """Return the next page of matching logs in a head change, and the next cursor (``None`` at the end).

    Reverted logs come first, newest first and with ``removed: true``, then the new logs. A page has at most
    ``limit`` logs and about `PAGE_BYTES` bytes.
    """
    blocks = [(block, True) for block in change.removed]
    blocks += [(header.hash, False) for header in change.added if header.logs_bloom != _NO_LOGS]
    if not blocks:
        return [], None
    return await node.workers.run(_read_page, node.engine, blocks, criteria, cursor, limit)


@dataclass(frozen=True, slots=True)
class PastBlocks:
    """The existing blocks whose logs a new filter must report, from number `first` to the header `newest`.

    The header's hash identifies them even after a reorganisation.
    """

    first: int
    newest: Header


async def past_logs(
    node: Services, past: PastBlocks, criteria: LogFilter, cursor: LogCursor
) -> tuple[list[Raw], LogCursor | None]:
    """Like `change_logs`, for past blocks. On a fork, the first page begins with all upstream logs."""
    first = past.first
    old: list[Raw] = []
    if node.fork is not None and first <= (base := node.fork.block.number):
        last = (
            base if criteria.last is None or criteria.last.number is None else min(criteria.last.number, base)
        )
        if cursor == BEGINNING and first <= last:
            old = await old_logs(node, criteria, {"fromBlock": hex(first), "toBlock": hex(last)})
        first = base + 1

    def read() -> tuple[list[Raw], LogCursor | None]:
        blocks = []
        header: Header | None = past.newest
        while header is not None and header.number >= first:
            if header.logs_bloom != _NO_LOGS:
                blocks.append((header.hash, False))
            header = node.engine.header(header.parent_hash)
        return _read_page(node.engine, blocks[::-1], criteria, cursor, node.config.max_logs)

    logs, next_cursor = await node.workers.run(read)
    return old + logs, next_cursor


def _read_page(
    engine: Engine, blocks: Sequence[tuple[bytes, bool]], criteria: LogFilter, cursor: LogCursor, limit: int
) -> tuple[list[Raw], LogCursor | None]:
    found: list[Raw] = []
    size = 0
    for index in range(cursor.blocks, len(blocks)):
        block, is_removed = blocks[index]
        if not _is_in_range(engine, block, criteria):
            continue
        read = engine.logs_json([block], list(criteria.addresses), list(criteria.topics), _EVERY_LOG)
        logs = _raw_list.decode(read)
        if is_removed:
            logs.reverse()
        first = cursor.logs if index == cursor.blocks else 0
        for number in range(first, len(logs)):
            if len(found) >= limit or size >= PAGE_BYTES:
                return found, LogCursor(index, number)
            # Copy, because a `Raw` slice keeps the whole buffer alive.
            log = _mark_removed(logs[number]) if is_removed else logs[number].copy()
            size += len(log)
            found.append(log)
    return found, None


def _is_in_range(engine: Engine, block: bytes, criteria: LogFilter) -> bool:
    """Return whether a block is within a filter's numeric bounds. Tags do not restrict the range."""
    first = None if criteria.first is None else criteria.first.number
    last = None if criteria.last is None else criteria.last.number
    if first is None and last is None:
        return True
    header = engine.header(block)
    return header is not None and (first or 0) <= header.number and (last is None or header.number <= last)


def _mark_removed(log: Raw) -> Raw:
    return Raw(_encoder.encode(_log_object.decode(log) | {"removed": _TRUE}))


async def _limited(node: Services, read: Callable[..., bytes], *args: object) -> Raw:
    try:
        return Raw(await node.workers.run(read, *args))
    except TooMuchHistory as error:
        raise limit_exceeded(str(error)) from error
    except InvalidRequest as error:
        raise limit_exceeded(
            f"query returned more than {node.config.max_logs} results; ask for a smaller range or filter"
        ) from error
