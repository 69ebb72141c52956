"""Builds the step of each final checkpoint from the node's blocks and states, and thins out old steps."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from noria._core import HistoryRemoved, UnknownBlock
from noria.chain.blocks.store import StoredBlock
from noria.chain.consensus_chain import ConsensusChain
from noria.chain.step_store import StepStore
from noria.consensus.blocks import decode_block
from noria.consensus.fork_choice import ancestors
from noria.consensus.slots import epoch_of, first_slot
from noria.consensus.votes.messages import AggregatedVote, Checkpoint, Vote, encode_votes
from noria.consensus.votes.voting_sets import live_epochs
from noria.consensus.weight import Snapshot
from noria.execution.system_contracts import CONSENSUS
from noria.light import anchors, steps
from noria.light.anchors import Anchor, read_anchor
from noria.light.errors import FalseProof
from noria.light.genesis import genesis_anchor
from noria.light.step_messages import Wanted
from noria.primitives.types import Hash32

PAGE_BLOCKS: Final = 64


class StepRecorder:
    """Keeps ``store`` up to date with the final checkpoints of ``chain``."""

    def __init__(self, chain: ConsensusChain, store: StepStore) -> None:
        self._chain = chain
        self._store = store
        self._rules = chain.rules
        self._engine = chain.execution.engine
        self._recorded = 0

    async def catch_up(self) -> None:
        """Record the missing steps, newest first, as far back as bonds are locked and states exist."""
        chain = self._chain
        thread = self._chain.importer.thread
        async with chain.lock:
            final = chain.tree.final
            nodes = chain.tree.nodes
            # The votes may be on a branch that lost. A node that has just joined does not have them yet.
            tips = [node for node in nodes.values() if node.finalised == final]
            tip = max(tips, key=lambda node: node.height, default=chain.head.node)
            above = [(node.slot, node.root) for node in ancestors(nodes, tip.root)]
        oldest = final.epoch - self._rules.parameters.unbonding_epochs
        for epoch in range(final.epoch, max(self._recorded, oldest, 0), -1):
            if not await thread(self._record, epoch, final, above):
                break
        self._recorded = final.epoch - 1
        for epoch in await thread(self._store.epochs_before, oldest):
            await thread(self._thin, epoch)

    def _record(self, epoch: int, final: Checkpoint, above: Sequence[tuple[int, Hash32]]) -> bool:
        """Record one epoch, and return whether the node may have the history for earlier ones."""
        if self._store.newest(Wanted(epoch, epoch))[0]:
            return True
        block = self._chain.store.last_final_before(first_slot(self._rules.parameters, epoch))
        if block is None or block.height < self._engine.first_state:
            return False
        votes = self._votes(Checkpoint(epoch, block.root), block, above)
        # Pruning may overtake these reads.
        with suppress(HistoryRemoved, UnknownBlock):
            if (votes or epoch == final.epoch) and (anchor := self._anchor(epoch, block)) is not None:
                self._store.put(anchor, self._finality(anchor, votes))
        return True

    def _anchor(self, epoch: int, block: StoredBlock) -> Anchor | None:
        snapshot = self._snapshot(epoch_of(self._rules.parameters, block.slot) + 1)
        body = self._chain.store.body(block.root)
        payload = self._engine.header(block.payload)
        if snapshot is None or body is None or payload is None:
            return None
        prove = partial(self._engine.state_proof, block.payload, CONSENSUS)
        slots = anchors.anchor_slots(snapshot.epoch)
        voters = None
        if anchors.has_pair(self._rules, epoch):
            pair = anchors.proven_pair(payload.state_root, prove(anchors.pair_slots()), epoch)
            live = live_epochs(self._rules.parameters, pair, epoch + 1)
            slots += anchors.pair_slots(live)
            roots = anchors.proven_roots(payload.state_root, prove(slots), live)
            voters = [found for found in map(self._snapshot, roots) if found is not None]
            if len(voters) < len(roots):
                return None
        header = decode_block(body.block).signed_header
        encoded = anchors.encode_anchor(epoch, header, payload.rlp(), snapshot, prove(slots), voters)
        return read_anchor(self._rules, encoded)

    def _finality(self, anchor: Anchor, links: Sequence[Sequence[AggregatedVote]]) -> bytes:
        """Return a finality that verifiers accept, or nothing."""
        candidates = self._single_sets(anchor, links) if anchor.pair is None else map(encode_votes, links)
        for finality in candidates:
            with suppress(FalseProof):
                steps.check_signatures(self._rules, steps.read_step(self._rules, anchor.encoded, finality))
                return finality
        return b""

    def _single_sets(self, anchor: Anchor, links: Sequence[Sequence[AggregatedVote]]) -> Iterator[bytes]:
        """Yield a finality for each possible voting set, which nothing names before ``handover``."""
        payload = anchor.payload.block_hash
        finalised = self._chain.tree.state_at(payload).contracts.finalised.epoch
        for epoch in steps.voting_epochs(self._rules.parameters, anchor.checkpoint.epoch, finalised):
            if (voting_set := self._snapshot(epoch)) is None:
                continue
            nodes = self._engine.state_proof(payload, CONSENSUS, steps.finality_slots(epoch))
            for votes in links:
                yield steps.encode_finality(anchor, voting_set, nodes, votes)

    def _votes(
        self, source: Checkpoint, block: StoredBlock, above: Sequence[tuple[int, Hash32]]
    ) -> list[list[AggregatedVote]]:
        """Return the votes from a checkpoint to each next one. Blocks include them for two epochs."""
        slots = range(*(first_slot(self._rules.parameters, source.epoch + n) for n in (1, 3)))
        found: dict[Vote, list[AggregatedVote]] = {}
        for slot, root in dict.fromkeys([*self._final_blocks(block.height + 1, slots.stop), *above]):
            if slot in slots and (body := self._chain.store.body(root)) is not None:
                for aggregate in decode_block(body.block).votes:
                    if aggregate.vote.source == source and aggregate.vote.target.epoch == source.epoch + 1:
                        found.setdefault(aggregate.vote, []).append(aggregate)
        return [_without_repeats(votes) for votes in found.values()]

    def _final_blocks(self, height: int, end_slot: int) -> Iterator[tuple[int, Hash32]]:
        while page := self._chain.store.final_range(height, PAGE_BLOCKS):
            for block in page:
                if block.slot >= end_slot:
                    return
                yield block.slot, block.root
            height = page[-1].height + 1

    def _thin(self, epoch: int) -> None:
        """Delete an old step, unless a verifier needs it to get from the previous step to the next."""
        rules = self._rules
        store = self._store
        if store.newest(Wanted(epoch, epoch))[0]:
            after = store.step_after(epoch)
            before, _ = store.newest(Wanted(1, epoch - 1))
            if after is None:
                return
            previous = read_anchor(rules, before) if before else self._genesis()
            if not steps.leads_to(previous, steps.read_step(rules, *after)):
                store.make_milestone(epoch)
                return
        store.delete(epoch)

    def _snapshot(self, epoch: int) -> Snapshot | None:
        # The head is no starting point: while finality advances, it may already have left the tree.
        return self._chain.tree.snapshot(self._chain.tree.final.root, epoch)

    def _genesis(self) -> Anchor:
        header = self._engine.header(self._engine.genesis_hash)
        assert header is not None
        return genesis_anchor(self._rules, self._chain.execution.spec, header.rlp())


def _without_repeats(votes: Sequence[AggregatedVote]) -> list[AggregatedVote]:
    """Return the largest aggregates that each add a signer."""
    kept = []
    signers = 0
    for aggregate in sorted(votes, key=lambda aggregate: -aggregate.bits.bit_count()):
        if aggregate.bits & ~signers:
            kept.append(aggregate)
            signers |= aggregate.bits
    return kept[: steps.VOTES_MAX]
