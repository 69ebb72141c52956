"""The bounds on late blocks hold against a cartel that foresees the real lottery, in real fork choice."""

import functools
import hashlib
from pathlib import Path

import numpy as np
import pytest

from noria.consensus.fork_choice import BlockNode, choose_head, genesis_node
from noria.consensus.lottery import wins
from noria.primitives.types import ZERO_HASH
from tests.consensus.simulations.late_blocks import (
    MAIN,
    corrupt_jury,
    reversal,
    seed_choices,
    share_max,
    table,
)

pytestmark = pytest.mark.long
PERCENT, HONEST_MINERS, SLOTS = 30, 7, 40_000


@functools.cache
def lottery() -> tuple[np.ndarray, np.ndarray]:
    """Return for each slot whether the cartel wins it, and whether an honest miner does."""

    def win(slot: int, miner: int, percent: int) -> bool:
        return wins(MAIN, hashlib.shake_128(b"%d %d" % (slot, miner)).digest(96), percent, 100)

    each = (100 - PERCENT) // HONEST_MINERS
    own = [win(slot, HONEST_MINERS, PERCENT) for slot in range(SLOTS)]
    honest = [any(win(slot, miner, each) for miner in range(HONEST_MINERS)) for slot in range(SLOTS)]
    return np.array(own), np.array(honest)


def leads() -> np.ndarray:
    """Return the cartel's wins less the honest blocks, before each slot."""
    own, honest = lottery()
    return np.concatenate([[0], np.cumsum(own.astype(int) - honest)])


def takes_the_head(first: int, end: int) -> bool:
    """Return whether the cartel's blocks for these slots, published after them, replace the honest ones."""
    base = genesis_node(b"base")
    blocks = {base.root: base}
    for name, won in zip((b"own", b"honest"), lottery(), strict=True):
        tip = base
        for slot in first + np.flatnonzero(won[first:end]):
            root = b"%s %d" % (name, slot)
            tip = BlockNode(
                root, tip.root, slot + 1, tip.height + 1, ZERO_HASH, base.justified, base.finalised
            )
            blocks[root] = tip
    return choose_head(blocks, base.finalised, 0).startswith(b"own")


def test_late_blocks_take_more_than_the_weight_and_less_than_the_bound():
    _, honest = lottery()
    own, lead = lottery()[0], leads()
    own_blocks = honest_blocks = slot = 0
    while slot < SLOTS:
        # The cartel withholds its blocks until the last moment at which they are still ahead.
        ahead = np.flatnonzero(lead[slot : slot + 1000] > lead[slot]) if own[slot] else []
        if len(ahead):
            assert takes_the_head(slot, slot + ahead[-1])
            own_blocks += own[slot : slot + ahead[-1]].sum()
            slot += ahead[-1]
        else:
            honest_blocks += honest[slot]
            slot += 1
    assert PERCENT / 100 + 0.05 < own_blocks / (own_blocks + honest_blocks) < share_max(MAIN, PERCENT / 100)


@pytest.mark.parametrize("depth", [2, 4, 10])
def test_blocks_can_be_reverted_about_as_often_as_stated(depth):
    lead = leads()
    ends = np.flatnonzero(lottery()[1]) + 1
    best_fork = np.minimum.accumulate(lead)[ends[:-depth]]
    best_finish = np.maximum.accumulate(lead[::-1])[::-1][ends[depth:]]
    stated = reversal(MAIN, PERCENT / 100, depth)
    assert 0.7 * stated < np.mean(best_finish >= best_fork) < 1.1 * stated


def test_framing_miners_pays_from_between_a_quarter_and_30_percent():
    # The court's benchmark gives the cost of the cheapest attempt, and about 1,700 NOR for a success.
    gains = [1_700 * corrupt_jury(weight, seed_choices(weight)) for weight in (0.25, 0.3)]
    assert gains[0] < 0.027 < gains[1]


def test_the_manual_has_the_models_table():
    assert table() in (Path(__file__).parents[3] / "docs/protocol/consensus.md").read_text()
