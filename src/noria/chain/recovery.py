"""Opens a consensus chain and reconciles the engine's store with the block store.

The engine stores a payload before the block store stores its block. After ``kill -9`` the engine may be
ahead, and the node ignores its extra payloads. If the engine is behind (a replaced folder, or a power cut
without durable writes), the node executes the missing blocks again.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final

import structlog

from noria._core import Engine, StoreTruncated, StoreUnsettled
from noria.chain.blocks.extracts import StoredExtracts
from noria.chain.blocks.import_queue import ReceivedBlock
from noria.chain.blocks.store import BlockStore, BlockStoreError, StoredBlock
from noria.chain.blocks.tree import BlockTree
from noria.chain.certificates.unit_runner import UnitRunner
from noria.chain.consensus_chain import PROGRESS_BLOCKS, ConsensusChain
from noria.chain.contract_view import ContractView
from noria.chain.pruning import Pruner, Retention
from noria.chain.slot_clock import SlotClock
from noria.consensus.blocks import decode_block
from noria.consensus.payloads import read_payload_header
from noria.consensus.rules import chain_rules
from noria.consensus.signatures import BLS, SignatureScheme
from noria.consensus.validity import InvalidBlock, NotYet
from noria.consensus.votes.messages import Checkpoint
from noria.execution.call_cache import CallCache
from noria.execution.chain import ExecutionChain
from noria.execution.consensus_state import ConsensusState, TallyState
from noria.execution.hub_history import HubHistory
from noria.execution.spec.chain_spec import ChainSpec
from noria.primitives.types import Hash32

CLOSED_MAX: Final = 4096
"""Maximum number of closed tallies cached in memory."""

_log = structlog.get_logger(__name__)


class StoresDisagree(BlockStoreError):
    """One store is lost or outdated, and pruning has deleted the history that would repair it."""


async def open_chain(
    execution: ExecutionChain,
    path: Path,
    *,
    wall: Callable[[], float],
    runner: UnitRunner,
    scheme: SignatureScheme = BLS,
    durable: bool = True,
    retention: Retention | None = None,
    progress: Callable[[str], None] = lambda line: None,
) -> ConsensusChain:
    """Open a node's consensus chain. The caller starts it, and closes its store after stopping it.

    Parameters
    ----------
    execution
        The execution chain, already started.
    path
        The block store's file, created if missing.
    wall
        Returns the current time in Unix seconds.
    runner
        Re-executes the units of work certificates.
    scheme
        The signature scheme for blocks and votes.
    durable
        Whether durable writes to the block store survive a power cut.
    retention
        The history to keep; `None` keeps all of it. Stores that began without pruning also keep all of it,
        until `noria.node.storage.compact` converts them.
    progress
        Receives lines for the user while many blocks are loaded.

    Raises
    ------
    BlockStoreError
        If the block store is unusable.
    """
    engine = execution.engine
    spec = execution.spec
    genesis_header = engine.header(engine.genesis_hash)
    assert genesis_header is not None
    rules = chain_rules(spec, genesis_header, scheme)
    store = BlockStore(path, rules.genesis_root, durable=durable)
    try:
        require_matching_stores(engine, store)
        genesis = engine.block_rlp(engine.genesis_hash)
        assert genesis is not None
        tree = BlockTree(
            rules,
            spec.grants,
            read_payload_header(genesis),
            store,
            contract_views(engine, spec, rules.genesis_root),
        )
        clock = SlotClock(spec.parameters, spec.timestamp, wall)
        chain = ConsensusChain(rules, tree, store, execution, clock, runner)
        execution.hub_history = HubHistory(engine, StoredExtracts(store))
        if retention is not None and _may_prune(engine, store):
            chain.pruner = Pruner(engine, store, spec, retention)
        await _restore(chain, progress)
    except BaseException:
        store.close()
        raise
    return chain


def require_matching_stores(engine: Engine, store: BlockStore) -> None:
    """Raise `StoresDisagree` if one store has deleted history that the other one still needs."""
    folder = store.path.parent
    name = store.path.name
    if store.first_height > max(engine.first_state, 1):
        problem = f"store/ is lost or outdated, and the blocks before {store.first_height} were removed"
    elif engine.first_state > store.first_needed_state:
        problem = f"{name} is lost or outdated, and the states before {engine.first_state} were removed"
    else:
        return
    raise StoresDisagree(
        f"{folder}: {problem}: replace store/ and {name}* with those of another stopped node, or delete both"
        " to start from a recent checkpoint; keep the other files"
    )


def _may_prune(engine: Engine, store: BlockStore) -> bool:
    """Enable pruning in new stores, and return whether both stores permit it."""
    if engine.head.number == 0 and (store.is_empty or store.prunable):
        store.enable_pruning()
        engine.enable_pruning()
    if engine.prunable and store.prunable:
        return True
    _log.warning(
        "history_kept",
        reason="this folder began without pruning, so it keeps every state and block",
        remedy=f"stop the node, run `noria chain compact --dir {store.path.parent}`; or set `archive`",
    )
    return False


def contract_views(engine: Engine, spec: ChainSpec, genesis_root: Hash32) -> Callable[[Hash32], ContractView]:
    """Return a function that maps a payload hash to a view of its post-state. The views share caches."""
    closed: dict[tuple[int, Hash32], TallyState] = {}
    reader = CallCache(engine)

    def view(payload_hash: Hash32) -> ContractView:
        if len(closed) > CLOSED_MAX:
            closed.clear()
        contracts = ConsensusState(reader, payload_hash, spec.parameters.leak_epochs, closed)
        return ContractView(contracts, genesis_root, spec.origin)

    return view


def engine_remedy(path: Path) -> str:
    """Return the remedy for a damaged store of the engine."""
    return f"Delete only the folder {path} while the node is stopped: the folders above it hold the keys"


def open_engine(path: Path, spec: ChainSpec) -> Engine:
    """Open the engine's store, or recreate it if the machine stopped while disk flushes were deferred.

    `open_chain` then executes the blocks of the block store again, and sync fetches the rest.

    Raises
    ------
    StoreError
        If the store is unusable.
    OSError
        If the old store cannot be removed.
    """
    try:
        return Engine(str(path), spec.engine_json())
    except StoreTruncated as error:
        raise StoreTruncated(f"{error}. {engine_remedy(path)}") from None
    except StoreUnsettled as error:
        _log.warning("engine_begun_anew", reason=str(error))
        shutil.rmtree(path)
        return Engine(str(path), spec.engine_json())


async def _restore(chain: ConsensusChain, progress: Callable[[str], None]) -> None:
    """Rebuild the tree from the block store, executing the payloads that the engine lacks."""
    store = chain.store
    tree = chain.tree
    engine = chain.execution.engine
    checkpoint: Checkpoint | None = None
    lost = False
    for candidate in store.final_checkpoints():
        stored = store.block(candidate.root)
        # The final chain has no forks: if the engine has its last block, it has all of it.
        if stored is not None and engine.header(stored.payload) is not None:
            checkpoint = candidate
            break
        lost = True
    if lost:
        _log.warning("engine_behind", final_epoch=checkpoint.epoch if checkpoint else 0)
        store.rewind_finality(checkpoint)
    if checkpoint is not None:
        stored = store.block(checkpoint.root)
        assert stored is not None
        tree.final = checkpoint
        _restore_one(chain, stored)
        tree.begin_at(checkpoint)
    again = 0
    for count, stored in enumerate(store.not_final(), 1):
        if count % PROGRESS_BLOCKS == 0:
            progress(f"loading the blocks that are not final: {count:,} so far")
        if stored.parent not in tree:
            continue
        if engine.header(stored.payload) is not None:
            _restore_one(chain, stored)
        else:
            again += await _execute_again(chain, stored)
    if again:
        _log.warning("blocks_executed_again", count=again)


def _restore_one(chain: ConsensusChain, stored: StoredBlock) -> None:
    body = chain.store.body(stored.root)
    assert body is not None
    block = decode_block(body.block)
    known = chain.tree.restore(block, stored, read_payload_header(block.payload))
    chain.restored.append(known)


async def _execute_again(chain: ConsensusChain, stored: StoredBlock) -> bool:
    body = chain.store.body(stored.root)
    assert body is not None
    block = decode_block(body.block)
    try:
        known = await chain.importer.run(ReceivedBlock(block, stored.root, body.block, body.input, ""))
    except (InvalidBlock, NotYet) as error:
        _log.error("stored_block_rejected", block=stored.root.hex(), reason=str(error))
        return False
    chain.restored.append(known)
    if known.node.finalised.epoch > chain.tree.final.epoch:
        # Finalise during the replay, so that neither memory nor the states grow with the chain.
        await chain.finalise()
        await chain.prune()
        chain.restored = [each for each in chain.restored if each.root in chain.tree]
    return True
