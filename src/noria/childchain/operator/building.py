"""Building and storing a run of blocks, in the writer thread."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from noria._core import Engine, Header, Transaction
from noria.childchain.messages import Entry
from noria.childchain.operator.anchors import Anchor
from noria.childchain.operator.backlog import Announced
from noria.childchain.rules import MAX_WORK
from noria.execution.chain import TRANSFER_GAS

BLOCK_CANDIDATES: Final = MAX_WORK // TRANSFER_GAS


@dataclass(slots=True)
class Branch:
    """A builder of consecutive new blocks, which all have one anchor and one time.

    Attributes
    ----------
    tip
        The parent of the next block.
    is_head
        Whether each block becomes the head as soon as it is stored.
    blocks, included
        The new blocks, and the hashes of each one's transactions.
    rejected
        (hash, kind, message) of the candidates that are invalid or fit into no block.
    """

    engine: Engine
    tip: Header
    anchor: Anchor
    time: int
    fee_recipient: bytes
    is_head: bool = False
    blocks: list[Announced] = field(default_factory=list)
    included: list[list[bytes]] = field(default_factory=list)
    rejected: list[tuple[bytes, str, str]] = field(default_factory=list)

    def add_entries(self, entries: Sequence[Entry]) -> None:
        """Add one block with the first entries that fit."""
        self._add(entries, ())

    def add_empty(self, count: int) -> None:
        """Add `count` empty blocks."""
        for _ in range(count):
            self._add((), ())

    def add_transactions(self, candidates: Sequence[Transaction], *, blocks: int | None = None) -> None:
        """Add the valid candidates in their order, in at most `blocks` attempts at a block."""
        for _ in range(blocks or len(candidates)):
            if not candidates or not (done := self._add((), candidates[:BLOCK_CANDIDATES])):
                return
            left = [each for each in candidates[:BLOCK_CANDIDATES] if each.hash not in done]
            candidates = [*left, *candidates[BLOCK_CANDIDATES:]]

    def _add(self, entries: Sequence[Entry], candidates: Sequence[Transaction]) -> set[bytes]:
        """Return the hashes of the candidates that were included or rejected."""
        block = self.engine.build_child(
            self.tip.hash,
            self.anchor.header,
            entries,
            candidates,
            timestamp=max(self.time, self.tip.timestamp, self.anchor.time),
            fee_recipient=self.fee_recipient,
        )
        executed = block.executed
        hashes = executed.transaction_hashes
        rejected = executed.rejected
        self.rejected += rejected
        if hashes or not candidates:
            if self.engine.header(block.header.hash) is None:
                self.engine.commit(executed, make_head=self.is_head)
            elif self.is_head:
                self.engine.set_head(block.header.hash)
            self.tip = block.header
            self.blocks.append(Announced.of(block, self.anchor))
            self.included.append(hashes)
        return {*hashes, *(tx_hash for tx_hash, _, _ in rejected)}
