"""Fork choice gives the full rules' answer after every block, and reads the whole tree only rarely.

The fixture `short_cuts` makes the comparison.
"""

import random
from dataclasses import replace
from types import SimpleNamespace

import pytest

from noria.chain import head_selector
from noria.chain.head_selector import HeadSelector
from noria.consensus import fork_choice
from noria.consensus.fork_choice import (
    BlockNode,
    UnknownAncestor,
    checkpoint,
    descendants,
    final_checkpoint,
    genesis_node,
    snapshot_block,
)
from noria.consensus.votes.messages import Checkpoint
from tests.chain.full_rules import at_once, inline
from tests.chain.harness import PARAMETERS, fast_network, running
from tests.virtual_time import run_virtually

SHORT = replace(PARAMETERS, epoch_slots=8, window_epochs=8, leak_epochs=8)
RULES = SimpleNamespace(parameters=SHORT, has_defences=lambda _: True, is_group=False)


class RandomTree:
    """A `BlockTree` in which any block may extend any other, and bring votes."""

    def __init__(self, dice):
        self.dice = dice
        genesis = genesis_node(bytes(32))
        self.nodes = {genesis.root: genesis}
        self.final = genesis.finalised
        self.majorities = {genesis.root: 0}
        self.forking = dice.choice([0.1, 0.5])
        # A shorter branch may have all the majorities, as against a minority's private chain.
        self.rival = dice.choice([None, None, genesis])
        self.voting = dice.choice([0, 0.05, 0.3])
        self.finalising = dice.choice([0, 0, 0.3])

    def get(self, root):
        return SimpleNamespace(root=root, node=self.nodes[root])

    def snapshot(self, root, epoch):
        return "trusted"

    def some_block(self):
        blocks = list(self.nodes.values())
        return self.dice.choice(blocks[-self.dice.choice([2, 4, 12, 1_000]) :])

    def target(self, root, epoch):
        try:
            return checkpoint(SHORT, self.nodes, root, epoch)
        except UnknownAncestor:
            return self.final

    def make(self, head, slot):
        """Return a new block for this slot or an earlier one, or None."""
        dice = self.dice
        parent = self.some_block() if dice.random() < self.forking else self.nodes[head]
        is_rival = self.rival is not None and self.rival.root in self.nodes and dice.random() < 0.25
        parent = self.rival if is_rival else parent
        if parent.slot >= slot:
            return None
        slot = slot if dice.random() < 0.8 else dice.randint(parent.slot + 1, slot)
        epoch = slot // SHORT.epoch_slots
        justified, finalised = parent.justified, parent.finalised
        has_majority = is_rival or (self.rival is None and dice.random() < 0.3)
        majority = (
            epoch - dice.randrange(2 if is_rival else 4) if has_majority else self.majorities[parent.root]
        )
        if dice.random() < self.voting and epoch > justified.epoch:
            finalised = justified if dice.random() < self.finalising else finalised
            justified = max(justified, self.target(parent.root, epoch))
        root = dice.randbytes(32)
        self.majorities[root] = majority
        node = BlockNode(root, parent.root, slot, parent.height + 1, dice.randbytes(32), justified, finalised)
        self.rival = node if is_rival else self.rival
        return node

    def finalise(self, final):
        stay = {final.root} | {node.root for node in descendants(self.nodes, final.root)}
        self.nodes = {root: node for root, node in self.nodes.items() if root in stay}
        self.final = final


class TableSelector(HeadSelector):
    """Takes the majorities from the tree's table instead of counting votes."""

    def _last_majority(self, root, parent_root, trusted):
        return max(self._tree.majorities[root], self._majorities[parent_root])


def play(seed):
    dice = random.Random(seed)
    tree = RandomTree(dice)
    selector = TableSelector(RULES, tree, inline)
    head = tree.final.root
    flagged = set()
    lying = dice.choice([0, 0.03, 0.15])
    for slot in range(1, dice.choice([80, 180]), 2):
        epoch = slot // SHORT.epoch_slots
        for _ in range(dice.randrange(3)):
            made = list(filter(None, (tree.make(head, slot) for _ in range(dice.choice([1, 1, 3])))))
            if made and dice.random() < 0.1:
                # Votes, and the flag of a held proposer, can be known before their block.
                if dice.random() < 0.5:
                    flagged.add(made[0].root)
                else:
                    selector.voted.add(Checkpoint(epoch, made[0].root))
                head = update_head(selector, tree, epoch, flagged)
            tree.nodes |= {node.root: node for node in made if node.parent_root in tree.nodes}
            if dice.random() < lying:
                flagged ^= {tree.some_block().root}
            if dice.random() < tree.voting / 3:
                selector.voted.add(tree.target(tree.some_block().root, epoch))
            head = update_head(selector, tree, epoch, flagged)
            selector._known_head_before(epoch, flagged, slot)


def update_head(selector, tree, epoch, flagged):
    if (head := at_once(selector.follow(epoch, flagged))) is None:
        tree.finalise(final_checkpoint(at_once(selector.attended()), tree.final))
        head = at_once(selector.choose(epoch, flagged))
    return head.root


@pytest.mark.parametrize(
    "seeds",
    [pytest.param(range(120), marks=pytest.mark.long), pytest.param(range(5_000), marks=pytest.mark.soak)],
)
def test_short_cuts_agree_with_the_full_rules_on_random_trees(monkeypatch, short_cuts, seeds):
    monkeypatch.setattr(fork_choice, "LONG_STALL_EPOCHS", 4)
    for seed in seeds:
        play(seed)
        assert not any(short_cuts), seed
    assert len(short_cuts) > 10 * len(seeds)


@pytest.mark.long
def test_a_stalled_node_needs_no_full_rules(tmp_path, monkeypatch, short_cuts):
    """Three of five miners vote. Their majority lets branches be deserted, but makes nothing final."""
    parameters = replace(PARAMETERS, epoch_slots=32, window_epochs=12, leak_epochs=12)
    choose_head = head_selector.choose_head
    runs = []

    def counted(*arguments, **options):
        runs.append(None)
        return choose_head(*arguments, **options)

    async def story():
        network = await running(fast_network(tmp_path, 5, parameters=parameters), 3)
        tree = network.nodes[0].chain.tree
        await network.run_to(9 * parameters.epoch_slots)
        monkeypatch.setattr(head_selector, "choose_head", counted)
        short_cuts_before = len(short_cuts)
        await network.run_to(11 * parameters.epoch_slots)
        await network.stop()
        assert tree.final.epoch == 0
        # The comparison of each short cut also applies the rules once.
        assert len(runs) - (len(short_cuts) - short_cuts_before) == 0
        for block in list(tree)[1::7]:
            for epoch in range(2, 14):
                source = tree.get(snapshot_block(parameters, tree.nodes, block.root, epoch))
                assert tree._snapshot_payload(block.root, epoch) == source.payload_hash

    run_virtually(story())


def test_votes_that_come_while_a_block_is_examined_count():
    tree = RandomTree(random.Random(0))
    start = tree.final
    arriving = set()

    async def thread(function):
        selector.voted |= arriving
        return function()

    def add(root, parent, slot):
        height = tree.nodes[parent].height + 1
        tree.nodes[root] = BlockNode(root, parent, slot, height, root, start, start)
        tree.majorities[root] = 0
        return update_head(selector, tree, 8, set())

    selector = TableSelector(RULES, tree, thread)
    assert add(b"a", start.root, 63) == b"a"
    assert add(b"b", start.root, 64) == b"a"
    arriving.add(Checkpoint(8, b"a"))
    assert add(b"c", b"b", 65) == b"a"
