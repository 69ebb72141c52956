"""The refusal to delete a member's keys names a command that can save the money."""

import io

import pytest

from noria.cli.network.group.operating import confirm_loss
from noria.operate.network.group import leaving
from noria.primitives.errors import BadArgument

ADDRESS = "0x" + "11" * 20
BALANCE = f"the balance of {ADDRESS} of 5 NOR"


@pytest.mark.parametrize(
    ("stake", "command"),
    [
        (BALANCE, f"noria send --from {ADDRESS} --keystore"),
        (f"a bond of 4000 NOR, {BALANCE}", "noria miner exit --dir"),
        (f"{BALANCE}, unpaid earnings of 1 NOR", "noria miner exit --dir"),
    ],
)
def test_a_miner_without_a_bond_is_told_to_send(tmp_path, monkeypatch, stake, command):
    monkeypatch.setattr(leaving, "has_chain", lambda _: True)
    monkeypatch.setattr(leaving, "_at_stake", lambda *_: stake)
    monkeypatch.setattr("sys.stdin", io.StringIO())
    with pytest.raises(BadArgument, match=f"To keep the money, run `{command}"):
        confirm_loss(tmp_path, None)
