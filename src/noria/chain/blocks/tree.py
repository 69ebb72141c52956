"""The in-memory tree of the final block and its descendants, each with its post-state."""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Final
from weakref import WeakValueDictionary

from noria._core import HistoryRemoved
from noria.chain.blocks.store import BlockStore, StoredBlock
from noria.chain.contract_view import ContractView
from noria.chain.system_call import positions_in
from noria.consensus.blocks import Block
from noria.consensus.certificates.certificate import Certificate
from noria.consensus.fork_choice import (
    BlockNode,
    UnknownAncestor,
    ancestors,
    genesis_node,
)
from noria.consensus.genesis import genesis_states
from noria.consensus.lottery import tie_break
from noria.consensus.payloads import PayloadHeader
from noria.consensus.slots import epoch_of, first_slot
from noria.consensus.snapshot_encoding import decode_snapshot
from noria.consensus.validity import BlockState, ChainRules
from noria.consensus.votes.finality import FinalityState, Tally
from noria.consensus.votes.messages import Checkpoint
from noria.consensus.votes.voting_sets import VotingSet
from noria.consensus.weight import Snapshot, take_snapshot
from noria.primitives.types import ZERO_HASH, Address, Hash32

SNAPSHOTS_MAX: Final = 64
VOTING_SETS_MAX: Final = 4
VIEWS_MAX: Final = 256


@dataclass(frozen=True, slots=True)
class KnownBlock:
    """An executed block.

    Attributes
    ----------
    node
        The block's entry for fork choice.
    state
        The consensus state after the block.
    proposer
        The proposer's address; zero for genesis.
    certificate
        The work certificate, if it shows a receipt.
    before_epoch
        The root of the last ancestor from an earlier epoch. If the tree lacks that, any root that it lacks.
    """

    node: BlockNode
    state: BlockState
    proposer: Address
    certificate: Certificate | None
    before_epoch: Hash32 = field(default=ZERO_HASH, compare=False)

    @property
    def root(self) -> Hash32:
        """The block's root."""
        return self.node.root

    @property
    def payload_hash(self) -> Hash32:
        """The payload hash, which identifies the block in the engine."""
        return self.state.payload.block_hash


@dataclass(frozen=True, slots=True, eq=False)
class BlockView:
    """Implements `noria.consensus.validity.ParentView` on the engine's state after a known block."""

    _tree: BlockTree
    block: BlockState
    """The consensus state after the block."""
    state: ContractView
    """The system contracts' state after the block."""

    def snapshot(self, epoch: int) -> Snapshot | None:
        """Return an epoch's snapshot on this chain."""
        return self._tree.snapshot(self.block.root, epoch)

    def voting_set(self, tally: Tally) -> VotingSet | None:
        """Return a tally's voters on this chain."""
        return self._tree.voting_set(self.block.root, tally)


class BlockTree:
    """Known blocks by root. Only the chain changes the tree; any thread may read through its views.

    Parameters
    ----------
    rules
        Supplies the genesis root and the parameters.
    grants
        The genesis grant of each miner, in fuel.
    genesis
        Header of the genesis payload.
    store
        Supplies the blocks below the final block.
    contracts
        Returns a view of the contracts' state for a payload hash.

    Attributes
    ----------
    final
        The highest final checkpoint.
    """

    def __init__(
        self,
        rules: ChainRules,
        grants: Mapping[Address, int],
        genesis: PayloadHeader,
        store: BlockStore,
        contracts: Callable[[Hash32], ContractView],
    ) -> None:
        self._rules = rules
        self._grants = grants
        self._store = store
        self._contracts = contracts
        # Epochs without a block share their snapshots' source, whose voting history is slow to read.
        self._snapshot_source = lru_cache(1)(contracts)
        root = rules.genesis_root
        randomness, finality = genesis_states(root)
        state = BlockState(root, 0, 0, genesis, randomness, finality)
        self.genesis = KnownBlock(genesis_node(root), state, Address(bytes(20)), None)
        self.final = finality.finalised
        self._blocks: dict[Hash32, KnownBlock] = {root: self.genesis}
        self.nodes: dict[Hash32, BlockNode] = {root: self.genesis.node}
        self._views: OrderedDict[Hash32, BlockView] = OrderedDict()
        self._snapshots: OrderedDict[tuple[Hash32 | None, int], Snapshot] = OrderedDict()
        self._voting_sets: OrderedDict[tuple[int, ...], VotingSet] = OrderedDict()
        self._computing: WeakValueDictionary[tuple[Hash32 | None, int], threading.RLock] = (
            WeakValueDictionary()
        )

    def __contains__(self, root: Hash32) -> bool:
        """Return whether a block is in the tree."""
        return root in self._blocks

    def __len__(self) -> int:
        """Return the number of blocks."""
        return len(self._blocks)

    def __iter__(self) -> Iterator[KnownBlock]:
        """Iterate over the blocks. The tree may change during the iteration."""
        return iter(list(self._blocks.values()))

    @property
    def final_slot(self) -> int:
        """The slot of the final block."""
        known = self._blocks.get(self.final.root)
        return known.node.slot if known else 0

    def get(self, root: Hash32) -> KnownBlock | None:
        """Return a block, or `None` if it is not in the tree."""
        return self._blocks.get(root)

    def view(self, root: Hash32) -> BlockView | None:
        """Return a view of a block's post-state, or `None` if the block is not in the tree."""
        known = self._blocks.get(root)
        if known is None:
            return None
        view = self._views.get(root)
        if view is None:
            view = BlockView(self, known.state, self._contracts(known.payload_hash))
            self._views[root] = view
            while len(self._views) > VIEWS_MAX:
                self._views.popitem(last=False)
        return view

    def state_at(self, payload_hash: bytes) -> ContractView:
        """Return the contracts' state after a stored payload, even if its block is not in the tree yet."""
        return self._contracts(Hash32(payload_hash))

    def add(self, block: Block, state: BlockState) -> KnownBlock:
        """Add an executed block whose parent is in the tree."""
        header = block.header
        node = BlockNode(
            root=state.root,
            parent_root=header.parent_root,
            slot=state.slot,
            height=state.height,
            tie=tie_break(header.vrf_proof),
            justified=state.finality.justified,
            finalised=state.finality.finalised,
        )
        known = KnownBlock(node, state, header.proposer, block.certificate, self._before_epoch(node))
        self._blocks[node.root] = known
        self.nodes[node.root] = node
        return known

    def _before_epoch(self, node: BlockNode) -> Hash32:
        parameters = self._rules.parameters
        parent = self._blocks.get(node.parent_root)
        if parent is None or epoch_of(parameters, parent.node.slot) < epoch_of(parameters, node.slot):
            return node.parent_root
        return parent.before_epoch

    def discard(self, roots: Iterable[Hash32]) -> None:
        """Remove newly added blocks after the store failed to write them."""
        for root in roots:
            self._blocks.pop(root, None)
            self.nodes.pop(root, None)
            self._views.pop(root, None)

    def restore(self, block: Block, stored: StoredBlock, payload: PayloadHeader) -> KnownBlock:
        """Add a stored block, reading its consensus state from the contracts.

        Restore the final block first, and parents before their children.
        """
        view = self._contracts(stored.payload)
        empty = FinalityState(self.final, self.final)
        state = BlockState(stored.root, stored.slot, stored.height, payload, view.randomness(), empty)
        known = self.add(block, state)
        finality = view.finality(
            lambda tally, indices: positions_in(self._needed(known.root, tally), view, indices)
        )
        node = replace(known.node, justified=finality.justified, finalised=finality.finalised)
        known = replace(known, node=node, state=replace(state, finality=finality))
        self._blocks[stored.root] = known
        self.nodes[stored.root] = node
        return known

    def begin_at(self, final: Checkpoint) -> None:
        """Make a restored final block the root of the tree."""
        if final.root != self.genesis.root:
            del self._blocks[self.genesis.root], self.nodes[self.genesis.root]
        self.final = final

    def dropped_by(self, final: Checkpoint) -> list[Hash32]:
        """Return the blocks that conflict with a final checkpoint."""
        stay = self._descendants(final.root) | {node.root for node in ancestors(self.nodes, final.root)}
        return [root for root in self._blocks if root not in stay]

    def finalise(self, final: Checkpoint) -> None:
        """Advance the final checkpoint and keep only its block and that block's descendants."""
        stay = self._descendants(final.root)
        for root in [root for root in self._blocks if root not in stay]:
            del self._blocks[root]
            self._views.pop(root, None)
        # Replace the mapping, because other threads may still be walking the old one.
        self.nodes = {root: known.node for root, known in self._blocks.items()}
        self.final = final

    def _descendants(self, root: Hash32) -> set[Hash32]:
        """Return a block and its descendants, in one pass over the tree."""
        found = {root}
        for node in sorted(self.nodes.values(), key=lambda node: node.height):
            if node.parent_root in found:
                found.add(node.root)
        return found

    def snapshot(self, root: Hash32, epoch: int) -> Snapshot | None:
        """Return an epoch's snapshot on the chain that ends at ``root`` (protocol 4.3).

        Return `None` if the snapshot's source block is not available on that chain, or its state is pruned.
        """
        where = self._snapshot_payload(root, epoch)
        if where is None and root not in self._blocks:
            return None
        key = (where, epoch)
        if (found := self._snapshots.get(key)) is not None:
            # A stall uses the same old snapshots for days. Another thread may have just evicted this one.
            with suppress(KeyError):
                self._snapshots.move_to_end(key)
            return found
        # A proposer waits for the computation that began with the epoch, instead of competing with it.
        with self._computing.setdefault(key, threading.RLock()):
            if (found := self._snapshots.get(key) or self._load_snapshot(where, epoch)) is None:
                return None
            self._snapshots[key] = found
            while len(self._snapshots) > SNAPSHOTS_MAX:
                self._snapshots.popitem(last=False)
        return found

    def _load_snapshot(self, payload_hash: Hash32 | None, epoch: int) -> Snapshot | None:
        # A node that started at a checkpoint never had the states before it.
        if proven := self._store.snapshot(epoch):
            return decode_snapshot(proven, self._rules.parameters)
        if payload_hash is None:
            return None
        try:
            state = self._snapshot_source(payload_hash)
            wages = self._rules.snapshot_has_wages(epoch)
            return take_snapshot(self._rules.parameters, state, self._grants, epoch, wages=wages)
        except HistoryRemoved:
            return None

    def voting_set(self, root: Hash32, tally: Tally) -> VotingSet | None:
        """Return a tally's voters on the chain that ends at ``root``, or `None` like `snapshot`."""
        snapshots = []
        for epoch in tally.voting_epochs:
            if (snapshot := self.snapshot(root, epoch)) is None:
                return None
            snapshots.append(snapshot)
        # Every vote comes here, and a hash would read all rows. An entry keeps its snapshots' ids in use.
        key = tuple(map(id, snapshots))
        if (found := self._voting_sets.get(key)) is None:
            found = self._voting_sets[key] = VotingSet(snapshots)
            while len(self._voting_sets) > VOTING_SETS_MAX:
                self._voting_sets.popitem(last=False)
        return found

    def _needed(self, root: Hash32, tally: Tally) -> VotingSet:
        voting_set = self.voting_set(root, tally)
        if voting_set is None:
            epochs = list(tally.voting_epochs)
            raise UnknownAncestor(f"a snapshot of the epochs {epochs} below 0x{root.hex()} is unavailable")
        return voting_set

    def _snapshot_payload(self, root: Hash32, epoch: int) -> Hash32 | None:
        """Return the hash of the payload whose post-state defines an epoch's snapshot."""
        parameters = self._rules.parameters
        if epoch <= 1:
            return self.genesis.payload_hash
        # This finds `noria.consensus.fork_choice.snapshot_block` in steps of an epoch. In a long stall, votes
        # still need the snapshot of the last justified epoch.
        boundary = first_slot(parameters, epoch - 1)
        known = self._blocks.get(root) if self.final_slot < boundary else None
        while known is not None and known.node.slot >= boundary:
            known = self._blocks.get(known.before_epoch)
        if known is not None:
            return known.payload_hash
        if root not in self._blocks:
            return None
        # The source block is below the final block, where the chain has no forks.
        stored = self._store.last_final_before(boundary)
        if stored is not None:
            return stored.payload
        return self.genesis.payload_hash if self._store.first_height == 1 else None
