"""Searches logs from the newest block backwards, within a node's limits and its history."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final

from noria.bindings.access import ChainAccess, ChainAccessError, EventLog, TrailingAccess
from noria.primitives.types import Address, Hash32

FIRST_BLOCKS: Final = 64
BLOCKS_MAX: Final = 65_536
QUERIES_MAX: Final = 2_048

Topics = Sequence[Sequence[Hash32] | None]


def logs_are_hints(access: ChainAccess) -> bool:
    """Return whether this is a light client, whose nodes can invent or withhold events without a trace."""
    return isinstance(access, TrailingAccess)


async def pages(
    access: ChainAccess,
    address: Address,
    topics: Topics,
    first: int = 0,
    last: int | None = None,
    *,
    on_removed: Callable[[int], None] | None = None,
) -> AsyncIterator[list[EventLog]]:
    """Yield the logs of ever older blocks, from `last` or the head down to `first` or the node's oldest.

    Each page is in the chain's order, and may be empty. If the node has removed some of the blocks,
    `on_removed` gets the number of its oldest one. Raises `ChainAccessError`.
    """
    last = (await access.head()).number if last is None else last
    span = FIRST_BLOCKS
    for _ in range(QUERIES_MAX):
        if last < first:
            return
        start = max(last - span + 1, first)
        try:
            found = await access.logs([address], topics, start, last)
        except ChainAccessError as error:
            if error.oldest_block is not None and error.oldest_block > start:
                first = error.oldest_block
                if on_removed is not None:
                    on_removed(first)
            elif start == last:
                raise
            else:
                # Nodes word their limits in different ways. If this node answers at all, ask for less.
                await access.head()
                span = max((last - start + 1) // 4, 1)
            continue
        yield found
        last = start - 1
        span = min(2 * span, BLOCKS_MAX)
    raise ChainAccessError(f"{QUERIES_MAX:,} queries for logs reached only block {last:,}: use another node")


async def scan(
    access: ChainAccess,
    address: Address,
    topics: Topics,
    first: int,
    last: int | None = None,
    *,
    on_removed: Callable[[int], None] | None = None,
) -> list[EventLog]:
    """Return all logs of `pages` in the chain's order."""
    found = [page async for page in pages(access, address, topics, first, last, on_removed=on_removed)]
    return [log for page in reversed(found) for log in page]
