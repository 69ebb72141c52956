"""Finds the batch that earned a block. A certificate with a receipt holds a path, but not the path's root."""

from __future__ import annotations

from noria._core import HistoryRemoved
from noria.chain.consensus_chain import ConsensusChain
from noria.consensus.blocks import Block
from noria.consensus.certificates.certificate import PaidBatch, selected_position
from noria.consensus.lottery import draw
from noria.consensus.slots import epoch_of


def drawn_batch(chain: ConsensusChain, block: Block) -> PaidBatch | None:
    """Return the batch behind a stored block's certificate. Reads the disk.

    Return `None` if a grant earned the block, or if the node has pruned the state behind its snapshot.
    """
    if block.certificate is None:
        return block.paid_batch
    header = block.header
    receipt = block.certificate.proof.receipt
    # Ledgers only grow, so any later state of the block's chain holds the entry.
    view = chain.tree.view(block.root(chain.rules.genesis_root)) or chain.tree.view(chain.tree.final.root)
    snapshot = view.snapshot(epoch_of(chain.rules.parameters, header.slot)) if view else None
    row = snapshot.row(header.proposer) if snapshot else None
    position = selected_position(row, draw(header.vrf_proof, row.weight)) if row else None
    if view is None or position is None:
        return None
    try:
        entry = view.state.contracts.locate(header.proposer, position)
    except HistoryRemoved:
        return None
    return PaidBatch(receipt.job, receipt.k, entry.batch_root) if entry else None
