"""The extracts of pruned blocks, which the block store keeps for child chains."""

from __future__ import annotations

import zlib
from collections.abc import Iterable

from noria.chain.blocks.store import BlockStore, BlockStoreError
from noria.execution.hub_extract import HubExtract


class StoredExtracts:
    """Packs extracts into a block store, and unpacks them. Any method can raise `BlockStoreError`."""

    def __init__(self, store: BlockStore) -> None:
        self._store = store

    def first(self) -> int | None:
        """Return the number of the oldest extract's block, if there is one."""
        return self._store.first_extract

    def get(self, number: int) -> HubExtract | None:
        """Return a block's extract, if it is stored."""
        packed = self._store.extract(number)
        try:
            return None if packed is None else HubExtract.unpack(packed)
        except zlib.error as error:
            raise BlockStoreError(
                f"the extract of block {number} is damaged: stop the node, and delete only store/ and"
                f" {self._store.path.name}* to sync again. If no other node has the child chains' history,"
                " restore both from a backup instead"
            ) from error

    def put(self, extracts: Iterable[HubExtract]) -> None:
        """Store extracts atomically and durably."""
        self._store.put_extracts([(each.header.number, each.pack()) for each in extracts])
