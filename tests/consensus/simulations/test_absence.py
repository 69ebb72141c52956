"""A key that never runs twice at once is never slashed (invariant 6)."""

import pytest

from noria.consensus.parameters import DEVNET
from noria.consensus.votes.absence import GAP_SLOTS, MinerAbsence
from noria.consensus.weight import Snapshot, SnapshotRow
from tests.cases import CASES
from tests.consensus.simulations.accidents import AccidentStorm, unguarded

MINERS = [bytes([number]) * 20 for number in range(5)]
VOTERS = Snapshot(0, tuple(SnapshotRow(miner, bytes(48), 0, 0, 1, 1) for miner in MINERS))


def after_slots(*slots: int) -> MinerAbsence:
    absence = MinerAbsence(DEVNET, MINERS[0])
    for slot in slots:
        absence.notice(slot)
    return absence


@pytest.mark.parametrize(
    ("slots", "last_slot", "first_epoch"),
    [
        ([163], 163, 10),
        ([164], 164, 11),
        ([163, 163 + GAP_SLOTS], 163, 10),
        ([163, 164 + GAP_SLOTS], 164 + GAP_SLOTS, 11),
        ([160, 9_000, 162], 162, 10),
    ],
)
def test_a_start_or_a_gap_skips_only_what_was_due(slots, last_slot, first_epoch):
    absence = after_slots(*slots)
    assert (absence.last_slot, absence.first_epoch) == (last_slot, first_epoch)


def test_only_a_recent_source_needs_no_witness():
    assert [after_slots(160).allows_source(source, VOTERS) for source in (7, 8)] == [False, True]


@pytest.mark.parametrize(
    ("miner", "epoch", "justified", "counts"),
    [
        (MINERS[3], 10, 5, True),
        (MINERS[3], 9, 5, False),
        (MINERS[3], 10, 6, False),
        (MINERS[2], 11, 5, False),
        (MINERS[0], 10, 5, False),
        (b"\xff" * 20, 10, 5, False),
    ],
)
def test_an_old_source_needs_most_other_weight_since_the_latest_absence(miner, epoch, justified, counts):
    absence = after_slots(160)
    absence.hear(MINERS[1], 10, 5)
    absence.hear(MINERS[2], 10, 4)
    absence.hear(miner, epoch, justified)
    assert absence.allows_source(5, VOTERS) == counts
    absence.is_vouched_for = True
    absence.notice(200)
    assert not absence.allows_source(5, VOTERS)


def test_each_snapshot_with_other_miners_needs_its_own_witnesses():
    alone, two = Snapshot(0, VOTERS.rows[:1]), Snapshot(0, VOTERS.rows[:2])
    absence = after_slots(160)
    for miner in MINERS[2:]:
        absence.hear(miner, 10, 5)
    assert absence.allows_source(5, alone, VOTERS)
    assert not absence.allows_source(5, alone, alone)
    assert not absence.allows_source(5, two, VOTERS)
    assert not absence.allows_source(5, VOTERS, two)
    absence.hear(MINERS[1], 10, 5)
    assert absence.allows_source(5, two, VOTERS)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(1, 1 + 5 * CASES))
def test_accidents_cost_no_bond_and_finality_returns(seed):
    assert AccidentStorm(seed).faults() == []


@pytest.mark.long
def test_the_search_finds_a_lost_bond_if_miners_trust_their_records():
    with unguarded():
        assert any("an honest miner is slashed" in AccidentStorm(seed).faults() for seed in range(1, 50))
