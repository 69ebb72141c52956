"""What the honest nodes must keep, whatever the cartel does."""

import asyncio

from noria.consensus.fork_choice import KNOWN_EPOCHS, descends, unviable, with_ancestors
from noria.consensus.lottery import eta_for, vrf_message, wins
from noria.consensus.votes.messages import decode_signed_vote
from noria.consensus.votes.vote_leader import STALLED_EPOCHS, vote_leader
from noria.consensus.votes.voting import due_tally, unfinalised_ancestors
from tests.chain import harness
from tests.chain.full_rules import compare_short_cuts
from tests.simulation.cartel.genesis import EPOCH, LONG_STALL, PARAMETERS, QUICK_SECONDS
from tests.simulation.cartel.steps import Founders
from tests.simulation.kernel.trace import now, say
from tests.simulation.kernel.world import World

AGREEMENT = "honest nodes agree on finality"
WEIGHT = "honest miners keep their weight"
FINALITY = "finality returns"
STALL = "finality returns while the cartel goes on"
UNITED = "honest miners vote like an honest leader"
VOTES = "an honest miner votes in every epoch"
VOTED = "a checkpoint with two thirds of the votes stays"
PARDONS = "honest miners vote for a flagged block only to end a stall"
LIES = "a quick lie becomes final only by a pardon"
GROWTH = "each honest win makes the chain grow"
SHORT_CUTS = "a short cut gives the head of the full rules"
BY_GRAVITY = (AGREEMENT, WEIGHT, FINALITY, STALL, VOTES, UNITED, VOTED, PARDONS, LIES, GROWTH, SHORT_CUTS)
LED_EPOCHS_MAX = 4
"""So many epochs in a row with honest leaders must end a stall, unless weight is absent.

Epochs in which lies interfere count only after the first epoch of a long stall.
"""


class Auditor:
    """Watches the honest nodes. A story runs on after a breach, and then reports the gravest."""

    def __init__(self, founders: Founders, nodes: list[harness.Node]) -> None:
        self._founders = founders
        self._nodes = nodes
        self._breaches: dict[str, str] = {}
        self._flagged = {node: set() for node in nodes}
        self._votes: dict[harness.Node, tuple[float, object]] = {}
        self._pardoned: set[bytes] = set()
        self._leader: harness.Node | None = None
        self._stalled_at: set = set()
        self._flags_unsettled = False
        self._led_epochs = 0
        self.longest_stall = 0
        """The most epochs by which a node's final checkpoint has lagged behind the clock."""
        for node in nodes:
            node.publish_vote = lambda data, node=node: self._on_vote(node, data)
        # Each story has a process of its own.
        compare_short_cuts(setattr, lambda difference: self.require(not difference, SHORT_CUTS, difference))

    def require(self, holds: object, invariant: str, details: str) -> None:
        if not holds and invariant not in self._breaches:
            say("BREACH", invariant, details)
            self._breaches[invariant] = details

    def report(self, world: World) -> None:
        for invariant in BY_GRAVITY:
            world.require(invariant not in self._breaches, invariant, self._breaches.get(invariant))

    async def watch(self) -> None:
        """Look at the nodes in the middle of each slot, just before blocks for the next one can arrive."""
        slot = 0
        while True:
            before = [node.chain.head for node in self._nodes]
            flagged = {node: _flags(node) for node in self._nodes}
            differ = len(set(map(frozenset, flagged.values()))) > 1
            self._flags_unsettled |= differ or flagged != self._flagged
            self._flagged = flagged
            if slot % EPOCH == 0:
                self._begin_epoch(slot // EPOCH)
            slot += 1
            await asyncio.sleep(slot + 0.48 - now())
            for node, head in zip(self._nodes, before, strict=True):
                self._check_growth(node, head, slot)
            if slot % EPOCH == EPOCH - 1 and slot > EPOCH:
                self._check_epoch(slot // EPOCH)
                self._check_stall(slot // EPOCH)

    def check_final_blocks(self, lies: dict[bytes, float]) -> None:
        chains = sorted(map(harness.final_roots, self._nodes), key=len)
        self.require(
            all(each == chains[-1][: len(each)] for each in chains), AGREEMENT, "their chains differ"
        )
        # A slow lie can outlast finality (protocol 4.5).
        for root in chains[-1]:
            if lies.get(root) == QUICK_SECONDS:
                self.require(root in self._pardoned, LIES, root.hex()[:6])

    def _check_growth(self, node: harness.Node, before, slot: int) -> None:
        """This bounds the cartel's share by its wins, divided by the slots that honest miners win."""
        chain = node.chain
        # Verdicts and justifications can revert blocks, and a deeper fork can change the lottery.
        is_deep = not descends(chain.tree.nodes, chain.head.root, before.node.parent_root)
        if is_deep or _flags(node) or self._flagged[node]:
            return
        snapshot = chain.tree.snapshot(before.root, slot // EPOCH)
        row = snapshot and snapshot.row(harness.address(node.number))
        etas = {eta_for(each.state.randomness, slot // EPOCH) for each in (before, chain.head)}
        if row and len(etas) == 1:
            proof = harness.FakeKey(node.number).sign(vrf_message(chain.rules.genesis_root, etas.pop(), slot))
            if wins(PARAMETERS, proof, row.weight, snapshot.total_weight):
                has_grown = any(each.height > before.node.height for each in chain.tree.nodes.values())
                self.require(has_grown, GROWTH, f"miner {node.number} has won slot {slot}")

    def _check_epoch(self, epoch: int) -> None:
        finals = [node.chain.tree.final.epoch for node in self._nodes]
        say(f"epoch {epoch} ends; the final epochs are {finals}")
        self.longest_stall = max(self.longest_stall, epoch - min(finals))
        targets = set()
        for node in self._nodes:
            chain = node.chain
            details = f"miner {node.number} in epoch {epoch}"
            self.require(chain.snapshot(epoch).row(harness.address(node.number)), WEIGHT, details)
            cast, target = self._votes.get(node, (0, None))
            self.require((target and target.epoch == epoch) or _must_skip(node, epoch), VOTES, details)
            # A vote of the last second may still be on its way.
            targets.add(target if target and target.epoch == epoch and cast < now() - 1 else None)
        honest_percent = 100 - self._founders.percent - self._founders.absent_percent
        if len(targets) == 1 and (target := targets.pop()) and 3 * honest_percent > 200:
            for node in self._nodes:
                tree = node.chain.tree
                if target.root not in unviable(tree.nodes, tree.final, _flags(node) | self._flagged[node]):
                    stays = descends(tree.nodes, node.chain.head.root, target.root)
                    self.require(stays, VOTED, f"node {node.number} has left that of epoch {epoch}")

    def _finals(self) -> set:
        return {node.chain.tree.final for node in self._nodes}

    def _begin_epoch(self, epoch: int) -> None:
        """Find the epoch's leader, if it has one and that is honest."""
        tree = self._nodes[0].chain.tree
        final = tree.final
        self._stalled_at = {final}
        self._flags_unsettled = False
        self._leader = None
        if epoch - final.epoch >= STALLED_EPOCHS:
            eta = eta_for(tree.get(final.root).state.randomness, final.epoch)
            leader = vote_leader(tree.snapshot(final.root, final.epoch), eta, epoch)
            self._leader = next(
                (each for each in self._nodes if harness.address(each.number) == leader), None
            )
            say(f"the leader of epoch {epoch} is", self._leader.number if self._leader else "not honest")

    def _check_stall(self, epoch: int) -> None:
        is_excused = self._flags_unsettled and epoch - self._nodes[0].chain.tree.final.epoch <= LONG_STALL
        if self._leader is None or is_excused or self._finals() != self._stalled_at:
            self._led_epochs = 0
            return
        targets = {self._votes.get(node, (0, None))[1] for node in self._nodes}
        skips = any(_must_skip(node, epoch) for node in self._nodes)
        self.require(len(targets) == 1 or skips, UNITED, f"epoch {epoch}")
        if not self._founders.absent_percent:
            self._led_epochs += 1
            self.require(self._led_epochs < LED_EPOCHS_MAX, STALL, f"not by epoch {epoch}")

    def _on_vote(self, node: harness.Node, data: bytes) -> None:
        harness.Node.publish_vote(node, data)
        target = decode_signed_vote(data).vote.target
        self._votes[node] = now(), target
        tree = node.chain.tree
        # A flag can arise while the vote is being signed, so count only those of the last look.
        flags = _flags(node) & self._flagged[node]
        vouched = flags & unfinalised_ancestors(tree.nodes, tree.final, target.root)
        self._pardoned |= vouched
        vouched -= _in_long_stall(node)
        if not vouched:
            return
        excluded = unviable(tree.nodes, tree.final, _flags(node))
        clean = max(each.justified.epoch for each in tree.nodes.values() if each.root not in excluded)
        is_stalled = any(
            clean < tree.nodes[root].justified.epoch <= target.epoch - KNOWN_EPOCHS for root in excluded
        )
        self.require(is_stalled, PARDONS, f"miner {node.number} in epoch {target.epoch}")


def _must_skip(node: harness.Node, epoch: int) -> bool:
    """Return whether the head's chain has caught up with the miner's last source only after its target."""
    head = node.chain.head
    tally = due_tally(
        PARAMETERS,
        head.root,
        head.node.slot,
        head.state.finality,
        epoch,
        handover_epoch=node.chain.rules.handover_epoch,
    )
    return tally.source.epoch < node.journal.record.source_epoch <= head.node.justified.epoch


def _in_long_stall(node: harness.Node) -> set[bytes]:
    """Return the blocks that were made long after their chain's last finality, and their ancestors."""
    blocks = node.chain.tree.nodes
    pairs = ((each, blocks[each.parent_root]) for each in blocks.values() if each.parent_root in blocks)
    late = (each.root for each, parent in pairs if each.slot // EPOCH - parent.finalised.epoch >= LONG_STALL)
    return with_ancestors(blocks, late)


def _flags(node: harness.Node) -> set[bytes]:
    return node.chain.refuted | node.chain.suspect
