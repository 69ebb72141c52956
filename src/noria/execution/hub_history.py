"""The history that child chains are rebuilt from: the logs of ``ChainHub``, and the anchors' headers.

Recent blocks are in the engine. Below them, an unbroken row of extracts reaches back to the first child's
earliest possible anchor. Pruning adds to its upper end, and a new node's backfill to its lower end.

Versions up to 0.5.0 made no extracts. They left the anchors and the blocks with such logs in the engine,
where they still answer queries. The headers between them are gone, so they prove nothing to a peer.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, Protocol

import msgspec

from noria._core import Engine, HistoryRemoved, InvalidRequest
from noria.execution.contract import ChainHub
from noria.execution.fetched_history import require_fetched
from noria.execution.hub_extract import HubExtract, TopicFilter
from noria.execution.system_contracts import CHAIN_HUB
from noria.primitives.errors import NodeError
from noria.primitives.hexes import format_data

ANCHOR_DEPTH: Final = 8_191
"""Maximum distance from a batch back to its anchor, whose hash the hub reads from EIP-2935's contract."""
SCAN_BLOCKS: Final = 512
SCAN_GAS: Final = 72_000_000
"""One step of pruning, or one answer to a peer, ends after so many blocks or so much gas in their receipts.
Gas bounds both the bytes that are read and those that result."""
QUERY_BYTES: Final = 32 << 20
"""Bytes of extracts that one query for logs may unpack."""

_CREATED_BYTES: Final = slice(5 * 32, 6 * 32)
"""The block of creation is the sixth word of a child's record."""
_VIEW_GAS: Final = 200_000
_LOGS: Final = msgspec.json.Decoder(list[msgspec.Raw])


class TooMuchHistory(NodeError):
    """A query for the hub's logs would unpack too many extracts."""


class ExtractSource(Protocol):
    """The stored extracts of a node."""

    def first(self) -> int | None:
        """Return the number of the oldest extract's block, if there is one."""

    def get(self, number: int) -> HubExtract | None:
        """Return a block's extract, if it is stored."""


class HubHistory:
    """Reads the hub's history from an engine and from extracts. Thread-safe, also while the node prunes."""

    def __init__(self, engine: Engine, stored: ExtractSource | None = None) -> None:
        self._engine = engine
        self._stored = stored

    def first_needed(self) -> int | None:
        """Return the number of the oldest block that a child can need, or `None` if there is no child."""
        created = self._created(1)
        return max(created - ANCHOR_DEPTH, 1) if created else None

    def first_provable(self) -> int:
        """Return the number from which `extract` knows every block."""
        first_block = self._engine.first_block
        first = None if self._stored is None else self._stored.first()
        return min(first or first_block, first_block)

    def is_complete(self) -> bool:
        """Return whether every child can be rebuilt from this node."""
        first_known = self._first_known()
        return first_known <= 1 or first_known <= (self.first_needed() or first_known)

    def extract(self, number: int) -> HubExtract | None:
        """Return the extract of a canonical block, or `None` if the node has neither."""
        # The engine comes first, because pruning stores an extract before it deletes the block.
        if number >= self._engine.first_block and (found := HubExtract.read(self._engine, number)):
            return found
        return None if self._stored is None else self._stored.get(number)

    def scan(self, numbers: Iterable[int]) -> list[HubExtract]:
        """Return the extracts of the first of these blocks, up to a missing one or the limits of a scan."""
        extracts = []
        gas = 0
        for number in numbers:
            if (extract := self.extract(number)) is None:
                break
            extracts.append(extract)
            gas += extract.header.gas_used if extract.receipts else 0
            if len(extracts) == SCAN_BLOCKS or gas >= SCAN_GAS:
                break
        return extracts

    def logs_json(self, first: int, last: int, topics: TopicFilter, limit: int) -> bytes:
        """Return the hub's logs like `Engine.logs_range_json`, also for pruned blocks.

        Raises
        ------
        HistoryRemoved
            If the answer could be incomplete.
        InvalidRequest, TooMuchHistory
            If the logs exceed ``limit``, or their extracts `QUERY_BYTES`.
        """
        engine = self._engine
        first_known = self._first_known()
        if max(first, 1) < first_known and 0 < self._created(_oldest_child(topics)) < first_known:
            require_fetched(engine, first, last)
        while True:
            horizon = engine.first_block
            logs = self._pruned_logs(first, min(last + 1, horizon), topics, limit)
            left = limit - len(logs)
            try:
                # One call reads all blocks that can still change, so it never mixes two branches.
                recent = engine.logs_range_json(max(first, horizon), last, [CHAIN_HUB], topics, left)
            except HistoryRemoved:
                continue  # Pruning has advanced meanwhile.
            return msgspec.json.encode([*logs, *_LOGS.decode(recent)])

    def _pruned_logs(self, first: int, stop: int, topics: TopicFilter, limit: int) -> list[object]:
        engine = self._engine
        first_provable = self.first_provable()
        whole = filter(None, map(engine.canonical_hash, range(first, min(stop, first_provable))))
        logs: list[object] = [*_LOGS.decode(engine.logs_json(list(whole), [CHAIN_HUB], topics, limit))]
        size = 0
        for number in range(max(first, first_provable), stop):
            if size > QUERY_BYTES:
                raise TooMuchHistory(f"the range holds too much pruned data; end it before block {number}")
            if (extract := self.extract(number)) is None:
                raise HistoryRemoved(f"this node has lost the hub's logs of block {number}: ask another node")
            size += extract.size_bytes
            logs += extract.logs(topics)
            if len(logs) > limit:
                raise InvalidRequest(f"more than {limit} logs match")
        return logs

    def _first_known(self) -> int:
        return min(self.first_provable(), self._engine.history_start)

    def _created(self, child: int) -> int:
        """Return the number of the block that created a child, or 0."""
        data = ChainHub.encode("children", child)
        request = msgspec.json.encode({"to": format_data(CHAIN_HUB), "data": format_data(data)})
        result = self._engine.call(self._engine.head.hash, request, gas_cap=_VIEW_GAS)
        return int.from_bytes(result.output[_CREATED_BYTES])


def _oldest_child(topics: TopicFilter) -> int:
    """Return the oldest child whose logs can match. Their second topic numbers the children by age."""
    children = topics[1] if len(topics) > 1 else None
    return max(min(map(int.from_bytes, children or ()), default=1), 1)
