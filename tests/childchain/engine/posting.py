"""An operator that posts whatever a test gives it to the first child of a real hub."""

from dataclasses import replace

from noria._core import keccak256, split_blocks
from noria.childchain.hub.calls import commit_call
from noria.childchain.hub.views import read_child
from noria.childchain.messages import Batch, BlockLeaf, blocks_root


def leaves(posted: bytes) -> list[BlockLeaf]:
    return [BlockLeaf(row[1], keccak256(row[0])) for row in split_blocks(posted)]


async def commit(parent, anchor, blocks, posted=None, **changes) -> Batch:
    """Commit blocks, optionally with other posted bytes or other fields in the batch."""
    posted = posted or b"".join(block.posted for block in blocks)
    state, rows, last = await read_child(parent.access, 1), split_blocks(posted), blocks[-1]
    batch = Batch(
        child=1,
        n=state.batches + 1,
        first=state.last + 1,
        last=state.last + len(rows),
        before=state.last_hash,
        last_hash=last.header.hash,
        blocks_root=blocks_root(leaves(posted)),
        anchor=anchor.number,
        anchor_hash=anchor.hash,
        inbox=last.inbox,
        inbox_hash=last.inbox_hash,
        outbox_root=last.outbox_root,
        first_time=rows[0][2],
        last_time=rows[-1][2],
    )
    [committed] = await parent.transact(parent.keys[0], commit_call(replace(batch, **changes), posted))
    return committed.batch
