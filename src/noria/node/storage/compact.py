"""Deletes the old history of a stopped node and shrinks its two stores.

Each deletion and each replacement of a file is atomic. After an interruption the node starts as usual, and a
second run finishes the work.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria._core import Engine, compact_store
from noria.chain.blocks.store import BlockStore
from noria.chain.pruning import Horizon, Pruner, Retention
from noria.chain.recovery import require_matching_stores
from noria.consensus.rules import chain_rules
from noria.consensus.signatures import BLS
from noria.node.storage.node_folder import NodeFolder
from noria.primitives.errors import NodeError

SPARE_BYTES: Final = 64 << 20
"""Free space that every stage needs in addition to its copy."""

Progress = Callable[[str, int, int], None]
"""Receives the name of a stage, the amount of its finished work and the total amount."""


class CannotCompact(NodeError):
    """The folder holds no chain, or its disk lacks the space for a copy."""


@dataclass(frozen=True, slots=True)
class Compacted:
    """The size of both stores before and after compaction, and the history that they now hold."""

    bytes_before: int
    bytes_after: int
    horizon: Horizon


def compact_chain(data_dir: Path, retention: Retention | None, progress: Progress) -> Compacted:
    """Prune a stopped node's stores and return their free space to the file system.

    Parameters
    ----------
    data_dir
        The node's data directory.
    retention
        The history to keep; `None` keeps all of it. Any other value also lets the node prune from now on.
    progress
        Called after each step.

    Raises
    ------
    CannotCompact, DataDirectoryInUse
        If the folder holds no chain, the disk is too full or the node is running.
    StoreError, BlockStoreError
        If a store is unusable.
    """
    folder = NodeFolder(data_dir)
    if not folder.blocks.is_file() or not folder.engine.is_dir():
        raise CannotCompact(f"{data_dir} holds no chain: give a node's folder with --dir")
    with ExitStack() as stack:
        folder.lock()
        stack.callback(folder.release)
        spec = folder.specification(None)
        before = _size(folder)
        with closing(Engine(str(folder.engine), spec.engine_json())) as engine:
            _require_space(folder.engine, 0)
            genesis = engine.header(engine.genesis_hash)
            assert genesis is not None
            store = BlockStore(folder.blocks, chain_rules(spec, genesis, BLS).genesis_root)
            stack.callback(store.close)
            require_matching_stores(engine, store)
            if retention is not None:
                progress("finding losing forks", 0, 1)
                store.enable_pruning()
                engine.enable_pruning()
                _prune(Pruner(engine, store, spec, retention), engine, store, progress)
            horizon = Horizon(engine.first_state, engine.first_block)
            _require_space(folder.engine, engine.used_bytes())
        compact_store(str(folder.engine), lambda done, total: progress("copying the states", done, total))
        # SQLite writes a temporary copy, and then passes that copy through its log.
        _require_space(data_dir, 2 * store.used_bytes())
        progress("copying the blocks", 0, 1)
        store.compact()
    return Compacted(before, _size(folder), horizon)


def _prune(pruner: Pruner, engine: Engine, store: BlockStore, progress: Progress) -> None:
    goal = pruner.plan()
    while goal is not None and not pruner.step(goal):
        if engine.first_state < goal.first_state:
            progress("deleting old states", engine.first_state, goal.first_state)
        elif store.first_height < goal.first_block:
            progress("deleting old blocks", store.first_height, goal.first_block)


def _require_space(path: Path, copy_bytes: int) -> None:
    needed = copy_bytes + SPARE_BYTES
    free = shutil.disk_usage(path).free
    if free < needed:
        raise CannotCompact(
            f"compacting {path} needs {needed >> 20:,} MiB of free space, but the disk has {free >> 20:,}"
            " MiB: free some space and run the command again; the node's data is intact"
        )


def _size(folder: NodeFolder) -> int:
    files = [*folder.engine.iterdir(), *folder.path.glob(f"{folder.blocks.name}*")]
    return sum(file.stat().st_size for file in files)
