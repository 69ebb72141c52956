"""Lets a member start at a checkpoint again after a long absence, as `noria network rejoin` would."""

from __future__ import annotations

from pathlib import Path

import structlog

from noria.node.full import FullNode
from noria.node.storage.node_folder import NodeFolder
from noria.node.storage.old_chain import Rejoining, free_name
from noria.node.sync.checkpoint.service import named_nodes
from noria.node.sync.long_absence import CheckpointSource, LongAbsenceWatch
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import NodeError

_log = structlog.get_logger(__name__)


class LeftBehind(NodeError):
    """The node has stopped in order to start at the checkpoint of `source`."""

    def __init__(self, source: CheckpointSource) -> None:
        super().__init__(f"this machine must start at a checkpoint: run `noria network rejoin {source.peer}`")
        self.source = source


async def stop_if_left_behind(full: FullNode) -> None:
    """Hold a started node's miner while its branch is dead, and stop the node once it has a source."""
    watch = LongAbsenceWatch(
        full.chain, full.access, full.sync, full.folder.journal, lambda: named_nodes(full)
    )
    if full.miner is not None:
        full.miner.holds.add(watch.hold)
    needs_all_blocks = full.config.archive or not full.config.keep_blocks_days
    source = await watch.run(needs_all_blocks=needs_all_blocks)
    # The log is closed between the node's two runs.
    _log.warning("left_behind", checkpoint_from=source.peer, old_chain=free_name(full.folder.path))
    full.stop_for(LeftBehind(source))


def give_up_branch(node_folder: Path, source: CheckpointSource) -> str:
    """Move a stopped node's chain aside, and return a notice for its owner."""
    node = NodeFolder(node_folder)
    node.lock()
    try:
        choice = Rejoining(source.peer, source.addresses, source.epoch, free_name(node_folder))
        with writing(node_folder):
            node.set_chain_aside(choice)
    finally:
        node.release()
    return (
        "this machine was away for so long that the others have deleted the blocks that it needs, so it "
        f"starts at the checkpoint of {source.peer}. It keeps its keys, signing record and work. Payments "
        f"that only its own branch has no longer count. Its old chain is in {node_folder / choice.aside}"
    )
