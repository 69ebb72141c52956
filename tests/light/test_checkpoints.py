"""Checkpoints as users write them, and their age."""

from dataclasses import replace

import pytest

from noria.consensus.votes.messages import Checkpoint
from noria.light import checkpoints
from noria.light.errors import CheckpointTooOld, InvalidCheckpoint
from tests.light.forge import EPOCH, RULES

HEX = "ab" * 32
CHECKPOINT = Checkpoint(12, bytes.fromhex(HEX))


def test_a_checkpoint_is_read_as_editors_save_it(tmp_path) -> None:
    path = tmp_path / "checkpoint"
    assert checkpoints.read_checkpoint(path) is None
    for text in (checkpoints.format_checkpoint(CHECKPOINT), f"\ufeff12:{HEX.upper()}\r\n"):
        path.write_bytes(text.encode())
        assert checkpoints.read_checkpoint(path) == CHECKPOINT
    path.write_bytes(b"\xff" * 5000)
    for wrong in (path, tmp_path):
        with pytest.raises(InvalidCheckpoint, match=tmp_path.name):
            checkpoints.read_checkpoint(wrong)


@pytest.mark.parametrize("text", ["", HEX, f"-1:{HEX}", f"1:{HEX}0", f"{10**14}:{HEX}", f"1\n:{HEX}"])
def test_a_malformed_checkpoint_gets_one_line_with_the_remedy(text) -> None:
    with pytest.raises(InvalidCheckpoint, match=r"^.*noria chain checkpoint.*$"):
        checkpoints.parse_checkpoint(text)


def test_trust_ends_before_the_bonds_are_free() -> None:
    assert checkpoints.trust_epochs(replace(RULES.parameters, window_epochs=384)) == 291
    checkpoints.require_recent(RULES, 10, 61 * EPOCH)
    with pytest.raises(CheckpointTooOld, match="13 min 36 s"):
        checkpoints.require_recent(RULES, 10, 61 * EPOCH + 1)
    with pytest.raises(InvalidCheckpoint, match="clock"):
        checkpoints.require_recent(RULES, 10, 9 * EPOCH)
    checkpoints.require_recent(RULES, 0, -3600)
