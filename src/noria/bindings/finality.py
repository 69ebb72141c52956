"""Tells when a fact that was read at the head can no longer be undone.

A block's number proves nothing. Between two readings, a reorganisation can move a transaction into a later
block and leave the state as it was. The old number then becomes final without the transaction. So the hashes
must show that the very blocks in which the fact was read have become final.
"""

from __future__ import annotations

from noria.bindings.access import Head, HistoryAccess


async def is_canonical(access: HistoryAccess, block: Head) -> bool:
    """Return whether the node's chain is known to contain a block."""
    found: Head | None = await access.head()
    if found is not None and found.number != block.number:
        found = await access.block(block.number)
    return found is not None and found.hash == block.hash


class FinalityWatch:
    """A watch that tells when a fact, once read at the head, has become final.

    The fact must be one that only a reorganisation can undo. Calls name no block, so the heads before and
    after the reading stand for the block that has answered it.
    """

    def __init__(self, access: HistoryAccess) -> None:
        self._access = access
        self._blocks: tuple[Head, ...] = ()

    @property
    def number(self) -> int:
        """The block whose finality decides; 0 before the first reading."""
        return max((each.number for each in self._blocks), default=0)

    async def is_final(self, before: Head) -> bool:
        """Return whether a final block has the fact. Call this after each reading that shows it.

        `before` is the head before that reading. If the blocks of the first reading have left the chain, the
        watch starts again from this one.
        """
        # After the loss of a long branch, the old numbers could take days to become final.
        if not self._blocks or before.number < self._blocks[0].number:
            self._blocks = before, await self._access.head()
        if await self._access.finalised_number() < self.number:
            return False
        if all([await is_canonical(self._access, each) for each in self._blocks]):
            return True
        self._blocks = before, await self._access.head()
        return False
