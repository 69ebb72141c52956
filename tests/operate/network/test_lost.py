"""A declaration of loss is stored only where it can act, and its last words are true."""

from types import SimpleNamespace

import pytest

from noria.chain.group.consent import read_lost
from noria.node.stall import GroupStall, SilentMiner
from noria.operate.network.group import lost
from noria.operate.version import client_version
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import OperationError

OWN, AWAY, OTHER = (bytes([number]) * 20 for number in (1, 2, 3))


class StalledNode:
    def __init__(self, folder):
        self.folder = folder
        self.silent = [AWAY]
        self.weights = dict.fromkeys((OWN, AWAY, OTHER), 1000)
        self.changes = {}
        (folder / "node").mkdir()

    @property
    def declared(self):
        return read_lost(self.folder / "node" / "journal")

    def declaration(self, *miners):
        return lost.LossDeclaration(self.folder, SimpleNamespace(url=""), miners)

    def call(self, method):
        if method == "noria_weights":
            rows = [{"address": checksum_address(each), "weight": n} for each, n in self.weights.items()]
            return {"miners": rows}
        silent = tuple(SilentMiner(each, None, each in self.declared) for each in self.silent)
        stall = GroupStall(600, 86_400, silent, all(each.is_lost for each in silent), False)
        miner = {"address": checksum_address(OWN), "held": ""}
        status = {"version": client_version(), "epoch": 7, "syncing": False, "miner": miner}
        return status | {"stall": stall.to_json()} | self.changes


@pytest.fixture
def node(tmp_path, monkeypatch):
    node = StalledNode(tmp_path)
    monkeypatch.setattr(lost, "Endpoint", lambda url: node)
    monkeypatch.setattr(lost, "running_pid", lambda folder: 1)
    return node


@pytest.mark.parametrize(
    ("miners", "changes", "words"),
    [
        ([AWAY], {"stall": None}, "waits for no machine"),
        ([AWAY], {"syncing": True, "stall": None}, "catching up"),
        ([AWAY, OTHER], {}, "still runs"),
        ([AWAY], {"stall": {"awaited": [{"miner": checksum_address(AWAY), "running": True}]}}, "still runs"),
        ([OWN], {}, "is this machine"),
        ([AWAY], {"version": "noria/v0.6.0.dev0/linux"}, "another release .*network upgrade"),
    ],
)
def test_a_refusal_declares_nothing(node, miners, changes, words):
    node.changes = changes
    with pytest.raises(OperationError, match=words):
        node.declaration(*miners).make()
    assert node.declared == {}


def test_a_survivor_that_has_met_no_peer_since_its_start_can_declare(node):
    node.changes = {"syncing": True}
    node.declaration(AWAY).make()
    assert AWAY in node.declared


def test_a_member_that_makes_no_blocks_is_sent_to_a_founder(node):
    node.weights[OWN] = 2
    with pytest.raises(OperationError, match="on a founder"):
        node.declaration(AWAY).make()


def test_the_outlook_names_what_finality_still_awaits(node):
    node.silent = [AWAY, OTHER]
    assert node.declaration(AWAY).make() == f"Finality still waits for {checksum_address(OTHER)}."
    assert "finality returns" in node.declaration(OTHER).make()
    node.changes = {
        "stall": GroupStall(
            600, 86_400, (SilentMiner(OTHER, None, True),), True, False, wait_seconds=7_200
        ).to_json()
    }
    assert "finality returns within about 2 h" in node.declaration(OTHER).make()
    node.changes = {"miner": {"address": checksum_address(OWN), "held": "this miner was away"}}
    assert "this miner was away" in node.declaration(OTHER).make()
    node.declaration(AWAY).withdraw()
    assert node.declared == {OTHER: 7}
    with pytest.raises(OperationError, match="has not declared"):
        node.declaration(AWAY).withdraw()
