"""Entries that carry letters, on a child whose `Portal` only shows the marks."""

import json
from dataclasses import replace

import pytest

from noria._core import execute_proof, keccak256
from noria.childchain.rules import MAX_FORCED_BYTES
from noria.execution.system_contracts import PORTAL
from tests.childchain.engine.harness import (
    ALICE,
    GATEWAY_CODE,
    NOR,
    NOW,
    account,
    deposit,
    forced,
    framed,
    left_out,
    letter,
    open_child,
    refused,
    transaction,
    word,
)
from tests.childchain.engine.invented import InventedState
from tests.childchain.engine.programs import assemble
from tests.traces import call_trace

SHOW = assemble("0 CALLDATALOAD SLOAD 0 MSTORE 0 0 LOG0 32 0 RETURN")


def mark(raw: bytes) -> int:
    """Return the slot of ``arrived[keccak256(raw)]``."""
    return int.from_bytes(keccak256(word(0) + keccak256(raw)))


@pytest.fixture(scope="module")
def portal():
    storage = {mark(word(number)): 1 for number in range(3_000)}
    with open_child({PORTAL: account(SHOW, storage, balance=5), ALICE: account(balance=NOR)}) as child:
        yield child


@pytest.mark.parametrize("raw", [b"", b"hello", b"\xff" * MAX_FORCED_BYTES], ids=len)
def test_a_letter_sets_its_mark_and_runs_no_code(portal, raw):
    block = portal.build([letter(raw)])
    assert portal.slot(block, PORTAL, mark(raw)) == word(1)
    assert (block.work, block.inbox_hash) == (40_000, letter(raw).chained(bytes(32)))
    assert (left_out(block), portal.succeeded(block), portal.proof(block).codes) == ([None], [], [])
    assert portal.balance(block, PORTAL) == 5


def test_a_letter_moves_no_money(portal):
    block = portal.build([replace(letter(b"rich"), to=ALICE, value=NOR)])
    assert (portal.balance(block, ALICE), portal.balance(block, PORTAL)) == (NOR, 5)


def test_a_letter_never_expires(portal):
    block = portal.build([letter(b"old"), forced(transaction())], time=NOW + 10**9)
    assert (left_out(block), portal.slot(block, PORTAL, mark(b"old"))) == ([None, "expired"], word(1))


def test_a_repeated_letter_keeps_its_mark_and_counts_again(portal):
    first = portal.build([letter(b"twice")] * 2)
    second = portal.build([letter(b"twice")], after=first)
    assert (first.work, second.work, portal.slot(second, PORTAL, mark(b"twice"))) == (80_000, 40_000, word(1))


def test_transactions_and_their_traces_see_only_earlier_letters(portal):
    raws = [b"a", b"a", b"b", b"b"]
    looks = [transaction(PORTAL, nonce=n, gas=50_000, data=word(mark(raw))) for n, raw in enumerate(raws)]
    entries = [forced(looks[0]), letter(b"a"), forced(looks[1]), forced(looks[2]), letter(b"b")]
    block = portal.build(entries, looks[3:])
    outputs = [call_trace(portal.engine, block.header.hash, index)["output"] for index in range(4)]
    assert [int(output, 16) for output in outputs] == [0, 1, 0, 1]
    receipts = json.loads(portal.engine.block_receipts_json(block.header.hash))
    assert [len(receipt["logs"]) for receipt in receipts] == [1] * 4
    assert portal.slot(block, PORTAL, mark(b"a")) == portal.slot(block, PORTAL, mark(b"b")) == word(1)
    assert portal.engine.replay_child(block.header.hash).header.hash == block.header.hash


def test_a_letter_counts_its_room(portal):
    fitting = [letter(bytes(1_000)), forced(b"", 233_000)]
    block = portal.build(fitting)
    assert block.inbox == 2
    excessive = [letter(bytes(1_001)), fitting[1]]
    portal.refuses("room", portal.proof(block).with_entries(excessive))
    assert portal.build(excessive).inbox == 1
    assert portal.build([letter(bytes([number])) for number in range(16)]).inbox == 15


@pytest.mark.parametrize(
    "entry",
    [
        replace(letter(b"x"), room=16_000),
        replace(letter(b"x"), room=16_002),
        letter(bytes(MAX_FORCED_BYTES + 1)),
        replace(letter(b"x"), kind=3),
    ],
    ids=["less room", "more room", "long", "kind"],
)
def test_a_letter_outside_the_limits_of_the_hub_is_refused(portal, entry):
    portal.refuses("entry", portal.proof(portal.build([letter(b"x")])).with_entries([entry]))


def test_a_letter_is_paid_for_before_it_starts(portal):
    proof = portal.proof(portal.build([letter(b"x")]))
    assert proof.run(gas=proof.base_gas() + 40_000)
    with refused("out-of-gas"):
        proof.run(gas=proof.base_gas() + 39_999)


def test_execute_takes_letters_only_with_its_setting(portal):
    with_letter, without = (
        framed(portal.proof(portal.build([entry])).rlp()) for entry in (letter(b"x"), deposit())
    )
    with refused("entry"):
        execute_proof(with_letter, GATEWAY_CODE, 2**24, NOW, letters=False)
    before, after = (execute_proof(without, GATEWAY_CODE, 2**24, NOW, letters=each) for each in (False, True))
    assert before == after


@pytest.mark.parametrize("amount", [0, 1], ids=["no account", "no code"])
def test_a_child_without_portal_takes_no_letter(child, amount):
    paid = child.build([deposit(PORTAL, amount)])
    with refused("entry"):
        child.build([letter(b"x")], after=paid)
    # This block reads the path to Portal, so that its proof lacks nothing.
    reading = child.build([deposit(PORTAL)], after=paid)
    child.refuses("entry", child.proof(reading).with_entries([letter(b"x")]))


def test_the_witness_of_a_letter_fits_its_room_in_any_real_trie(portal):
    """A trie with 16^12 slots, which no child could fill in thousands of years."""
    model, state, entry = portal.proof(portal.build([letter(b"x")])), InventedState(), letter(b"x")
    proof = state.proof(model, {PORTAL: state.account(SHOW, state.full_trie(12))})
    assert sum(map(len, proof.nodes)) + len(entry.raw) < entry.room // 2
    with refused("hash"):
        replace(proof, codes=[]).run()


def test_the_builder_counts_the_paths_of_letters(portal):
    letters = [letter(bytes([number])) for number in range(15)]
    full, empty = portal.build(letters), portal.build()
    assert 15 * 500 < full.proof_bytes - empty.proof_bytes < 15 * 2_000
    cut = portal.build(letters, max_proof_bytes=full.proof_bytes - 1)
    assert (cut.inbox, cut.proof_bytes < full.proof_bytes) == (14, True)
