"""A signing record from a backup counts as new, and its miner then needs witnesses in every majority."""

import os
import shutil
from itertools import combinations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.chain.group.consent import consents
from noria.chain.validator.copied_record import WRITE_SECONDS, notice_copy
from noria.chain.validator.slashing_protection import SlashingProtection
from noria.consensus.votes.absence import MinerAbsence
from noria.consensus.votes.messages import Checkpoint, SignedVote, Vote
from noria.consensus.votes.voting import WouldBeSlashable
from noria.consensus.weight import Snapshot, SnapshotRow
from tests.chain.harness import PARAMETERS

ROOT, MINER = bytes(32), bytes(20)


def start(folder):
    folder.mkdir(exist_ok=True)
    protection = SlashingProtection(folder / "journal", ROOT, MINER)
    notice_copy(protection)
    return protection


def vote(source, target):
    return SignedVote(Vote(Checkpoint(source, ROOT), Checkpoint(target, ROOT)), MINER, bytes(96))


@pytest.mark.parametrize("copy", [shutil.copy, shutil.copy2])
def test_a_copy_is_new_until_its_next_vote_and_forgets_nothing(tmp_path, copy):
    start(tmp_path / "first").vote(vote(4, 5))
    (tmp_path / "first").rename(tmp_path / "renamed")
    assert not start(tmp_path / "renamed").is_new
    shutil.copytree(tmp_path / "renamed", tmp_path / "copy", copy_function=copy)
    # A file system's clock advances in steps of some milliseconds.
    seal = "journal.seal"
    while (tmp_path / "copy" / seal).stat().st_ctime_ns == (tmp_path / "renamed" / seal).stat().st_ctime_ns:
        copy(tmp_path / "renamed" / seal, tmp_path / "copy" / seal)
    assert start(tmp_path / "copy").is_new
    restarted = start(tmp_path / "copy")
    assert restarted.is_new
    with pytest.raises(WouldBeSlashable):
        restarted.vote(vote(3, 6))
    restarted.vote(vote(5, 6))
    assert not start(tmp_path / "copy").is_new


def test_an_old_record_beside_an_untouched_seal_is_a_copy(tmp_path):
    start(tmp_path).vote(vote(4, 5))
    earlier = (tmp_path / "journal").stat().st_mtime - 2 * WRITE_SECONDS
    os.utime(tmp_path / "journal", (earlier, earlier))
    assert start(tmp_path).is_new


def test_a_record_that_replaces_a_deleted_one_is_new_only_once(tmp_path):
    start(tmp_path)
    (tmp_path / "journal").unlink()
    (tmp_path / "journal.seal").unlink()
    protection = SlashingProtection(tmp_path / "journal", ROOT, MINER, new_from=None)
    notice_copy(protection)
    protection.create((40, 5))
    protection.vote(vote(4, 5))
    assert not start(tmp_path).is_new


def test_a_record_of_a_release_without_seals_is_no_copy(tmp_path):
    SlashingProtection(tmp_path / "journal", ROOT, MINER).vote(vote(4, 5))
    assert not start(tmp_path).is_new
    (tmp_path / "journal.seal").unlink()
    assert start(tmp_path).is_new


@settings(max_examples=40)
@given(st.lists(st.integers(1, 6), min_size=2, max_size=5), st.booleans())
def test_witnesses_suffice_exactly_if_the_silent_and_the_restored_miner_are_no_majority(weights, is_listed):
    rows = (SnapshotRow(bytes([n]) * 20, bytes(48), 0, 0, weight, weight) for n, weight in enumerate(weights))
    snapshot = Snapshot(1, tuple(row for row in rows if is_listed or row.miner != MINER))
    others = {row.miner for row in snapshot.rows} - {MINER}
    for size in range(len(others) + 1):
        for silent in map(set, combinations(others, size)):
            absence = MinerAbsence(PARAMETERS, MINER)
            for miner in others:
                absence.hear(miner, epoch=9, justified_epoch=4 if miner in silent else 3)
            may_have_finalised = bool(silent) and consents(snapshot, {MINER, *silent}, {})
            assert absence.rules_out_majority(3, snapshot) != may_have_finalised
