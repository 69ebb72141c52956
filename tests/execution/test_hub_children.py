"""Which children keep a group awake, and which blocks their exits can need."""

import sys
from types import SimpleNamespace

import pytest

from noria.execution import hub_children
from noria.execution.hub_children import read_children
from noria.execution.hub_history import ANCHOR_DEPTH, DUST_WEI, HubHistory
from noria.primitives.hashes import keccak256

FIELDS = (
    "operator",
    "owner",
    "bond",
    "slashed",
    "locked",
    "created",
    "batches",
    "final",
    "last",
    "hash",
    "anchor",
)
RETIRED = {"created": 10, "batches": 2, "final": 2, "anchor": 50, "locked": DUST_WEI - 1}
LATER = 3 * ANCHOR_DEPTH


def hub_with(*children, portal_storage=b"\x80"):
    def call(block_hash, request, gas_cap):
        number = int(request[-66:-2], 16)
        child = children[number - 1] if number <= len(children) else {}
        return SimpleNamespace(output=b"".join(child.get(name, 0).to_bytes(32) for name in FIELDS))

    account = SimpleNamespace(storage_root=keccak256(portal_storage))
    return SimpleNamespace(call=call, account=lambda *_: account)


def spare_blocks(hub):
    return HubHistory(hub, is_group=True).spare_blocks(b"")


@pytest.mark.parametrize(
    ("change", "is_running"),
    [({"operator": 1}, True), ({"final": 1}, True), ({"locked": DUST_WEI}, False), ({"slashed": 1}, False)],
)
def test_blocks_are_spare_only_before_a_child_that_runs_or_has_money(change, is_running):
    assert not spare_blocks(hub_with(RETIRED | change, RETIRED))
    hub = hub_with(RETIRED, RETIRED | change | {"created": LATER})
    assert spare_blocks(hub) == range(51, LATER - ANCHOR_DEPTH)
    assert [each.is_running for each in read_children(hub, b"")] == [False, is_running]


def test_tokens_and_strangers_keep_all_blocks():
    assert spare_blocks(hub_with(RETIRED)) == range(51, sys.maxsize)
    assert not spare_blocks(hub_with(RETIRED, portal_storage=b"a token"))
    assert not HubHistory(hub_with(RETIRED)).spare_blocks(b"")


def test_children_beyond_the_bound_count_as_running(monkeypatch):
    monkeypatch.setattr(hub_children, "CHILDREN_MAX", 2)
    assert [each.is_running for each in read_children(hub_with(*[RETIRED] * 9), b"")] == [False, False, True]
