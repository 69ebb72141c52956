"""The schedule in a node's data directory, and the blocks that may stand in the way of another one."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Final

from noria._core import Engine, StoreForeign
from noria.chain.blocks.store import BlockStore
from noria.consensus.slots import slot_start_seconds
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.upgrades import first_difference, upgrades_of
from noria.light.genesis import genesis_root_of
from noria.node.storage.data_dir import SPEC_FILE
from noria.node.storage.node_folder import NodeFolder
from noria.node.storage.old_chain import MOVING_FILE
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.times import format_time

_NO_SLOT: Final = 1 << 62


class StoredChain:
    """A node's chain at one moment. The node may be running, except during `store`.

    Attributes
    ----------
    node, spec, genesis_root
        The data directory and its chain.
    newest_seconds, final_seconds
        The Unix times of the newest block on any branch, and of the last final block.
    """

    def __init__(self, path: Path) -> None:
        self.node = node = NodeFolder(path)
        if not (path / SPEC_FILE).is_file():
            raise BadArgument(f"{path} holds no chain: pass the folder of a node that has run")
        if node.is_discarding or (path / MOVING_FILE).exists():
            node.lock()
            node.release()
        self.spec = spec = node.specification(None)
        self.genesis_root = genesis_root_of(spec)
        self.newest_seconds = self.final_seconds = spec.timestamp
        if node.blocks.exists():
            with closing(BlockStore(node.blocks, self.genesis_root, read_only=True)) as store:
                final = store.last_final_before(_NO_SLOT)
                slots = [0 if final is None else final.slot, *(block.slot for block in store.not_final())]
            self.final_seconds = slot_start_seconds(spec.parameters, spec.timestamp, slots[0])
            self.newest_seconds = slot_start_seconds(spec.parameters, spec.timestamp, max(slots))
        elif node.engine.exists():
            # A development chain has only this store.
            with closing(Engine(str(node.engine), spec.engine_json())) as engine:
                self.newest_seconds = engine.head.timestamp

    def differs_from(self, wanted: ChainSpec) -> int | None:
        """Return the time from which another schedule has other rules, or None if it is the same."""
        return first_difference(upgrades_of(self.spec), upgrades_of(wanted))

    def is_late_for(self, wanted: ChainSpec) -> bool:
        """Return whether another schedule would change a stored block."""
        seconds = self.differs_from(wanted)
        return seconds is not None and seconds <= self.newest_seconds

    def obstacle(self, wanted: ChainSpec) -> str:
        """Describe the blocks that another schedule would change."""
        seconds = self.differs_from(wanted) or 0
        kind = "final blocks" if seconds <= self.final_seconds else "blocks"
        return f"{self.node.path} holds {kind} from {format_time(seconds)} or later that follow other rules"

    def store(self, wanted: ChainSpec, confirm: Callable[[], None]) -> bool:
        """Store a schedule, and return whether the stored chain was discarded for it.

        `confirm` is called before the chain is discarded, and can raise to prevent that.
        """
        node = self.node
        node.lock()
        try:
            if node.specification(None) != self.spec:
                raise OperationError(f"another command has changed the forks in {node.path}: try again")
            if not self.is_late_for(wanted):
                try:
                    node.reschedule(wanted)
                    return False
                except StoreForeign:
                    pass  # The node has stored another block meanwhile.
            if not node.blocks.exists():
                raise BadArgument(f"{self.obstacle(wanted)}: pass a later time with --at")
            confirm()
            node.discard_chain(wanted)
            return True
        finally:
            node.release()
