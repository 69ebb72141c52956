"""Each rule for a child's blocks, kept and broken."""

import json
from contextlib import closing
from dataclasses import replace

import pytest

from noria._core import Engine, blake3, keccak256, rlp_decode
from noria.childchain.genesis import child_chain_id, child_engine_json
from noria.childchain.hub.calls import send_call
from noria.childchain.messages import OUTBOX_DEPTH, MerkleTree, Message
from noria.execution.system_contracts import (
    BEACON_ROOTS,
    BLOCK_HASHES,
    BLOCKS_PRECOMPILE,
    EXECUTE_PRECOMPILE,
    GATEWAY,
)
from tests.childchain.engine.harness import (
    ALICE,
    ANCHOR,
    BOB,
    BOB_KEY,
    CAROL,
    CAROL_KEY,
    CHAIN_ID,
    NOR,
    NOW,
    OPERATOR,
    PARENT_ID,
    RANDAO,
    ZERO,
    address,
    anchor_at,
    delegation,
    deposit,
    encode,
    execute,
    forced,
    left_out,
    refused,
    transaction,
    unprotected_transaction,
    word,
)
from tests.childchain.engine.programs import DELEGATED, arguments

GENESIS_HASH = "5d372608d186755c980194f3cffb37c1dcf131fdc79041b9943fd17abb1b2209"
DAY = 86_400
INVALID = {
    "no chain id": unprotected_transaction(),
    "the parent's chain id": transaction(chain_id=PARENT_ID),
    "a sibling's chain id": transaction(chain_id=CHAIN_ID + 1),
    "a delegation for all chains": transaction(
        gas=90_000, delegations=[delegation(BOB_KEY, CAROL), delegation(CAROL_KEY, BOB, chain_id=0)]
    ),
    "a later nonce": transaction(nonce=1),
    "too much value": transaction(value=NOR),
    "an overflowing cost": transaction(value=2**256 - 1, price=2**128 - 1),
    "a price below the base fee": transaction(price=6),
    "too little gas": transaction(gas=20_999),
}
UNREADABLE = {
    "nothing": b"",
    "a blob transaction": b"\x03" + transaction()[1:],
    "a trailing byte": transaction() + b"\0",
    "a high s": transaction()[:-32] + b"\xf0" * 32,
}


def burn(gas, **fields):
    return transaction(address("invalid"), gas=gas, **fields)


@pytest.mark.parametrize("number", [1, 2**24 - 1])
def test_all_children_start_from_the_same_block_without_money(tmp_path, number):
    spec = child_engine_json(child_chain_id(PARENT_ID, number))
    contracts = {bytes.fromhex(owner[2:]) for owner in json.loads(spec)["alloc"]}
    assert contracts == {GATEWAY, BEACON_ROOTS, BLOCK_HASHES}
    with closing(Engine(str(tmp_path), spec, sync=False)) as engine:
        head = engine.head
        assert head.hash.hex() == GENESIS_HASH
        assert engine.chain_id == PARENT_ID * 2**24 + number
        assert (head.timestamp, head.gas_limit, head.base_fee_per_gas) == (0, 17_000_000, 7)
        assert {engine.account(head.hash, owner).balance for owner in contracts} == {0}
        assert execute(b"", now=0) == execute(b"") == (head.hash, 150_000)


@pytest.mark.parametrize("precompile", [EXECUTE_PRECOMPILE, BLOCKS_PRECOMPILE], ids=bytes.hex)
def test_a_child_cannot_run_proofs(child, precompile):
    block = child.build([], [transaction(precompile, gas=500_000)])
    assert block.header.gas_used == 21_000


@pytest.mark.parametrize("name", INVALID)
def test_the_builder_rejects_an_invalid_transaction(child, name):
    block = child.build([], [INVALID[name]])
    assert [row[0] for row in block.executed.rejected] == [keccak256(INVALID[name])]
    assert block.header.hash == child.build().header.hash


@pytest.mark.parametrize("name", INVALID | UNREADABLE)
def test_an_invalid_transaction_makes_a_block_false(child, name):
    proof = child.proof(child.build([], [transaction()]))
    child.refuses("transaction", proof.with_posted(transactions=[(INVALID | UNREADABLE)[name]]))


@pytest.mark.parametrize("name", INVALID | UNREADABLE)
def test_an_invalid_forced_transaction_is_left_out(child, name):
    block = child.build([forced((INVALID | UNREADABLE)[name], 9_000)])
    assert left_out(block)[0] not in (None, "room")
    assert (block.inbox, block.work, block.header.gas_used) == (1, 24 * 9_000, 0)
    assert child.balance(block, ALICE) == NOR


def test_the_header_follows_from_the_posted_form_and_the_anchor(child):
    first, second = transaction(), transaction(nonce=1)
    block = child.build([deposit(), forced(first)], [second])
    header = block.header
    assert block.posted == encode([header.hash, NOW, OPERATOR, 2, [second], 52_000])
    assert block.executed.transaction_hashes == [keccak256(first), keccak256(second)]
    assert (header.extra_data, header.parent_beacon_block_root) == (b"", keccak256(ANCHOR))
    assert header.prev_randao == blake3(b"noria/randao/1" + RANDAO + (1).to_bytes(8))
    assert rlp_decode(block.executed.rlp())[3] == []


@pytest.mark.parametrize(
    ("kind", "change"),
    [
        ("hash", {"hash": bytes(32)}),
        ("hash", {"fee_recipient": BOB}),
        ("hash", {"time": NOW + 1}),
        ("hash", {"transactions": []}),
        ("work", {"work": 30_999}),
        ("work", {"work": 31_001}),
        ("entries", {"taken": 0}),
        ("entries", {"taken": 2}),
        ("encoding", {"time": b"\0" + NOW.to_bytes(4)}),
        ("encoding", {"transactions": [[]]}),
        ("transaction", {"transactions": [transaction()] * 2}),
    ],
)
def test_a_changed_posted_form_is_false(child, kind, change):
    child.refuses(kind, child.proof(child.build([deposit()], [transaction()])).with_posted(**change))


def test_a_block_is_false_with_another_anchor(child):
    child.refuses("hash", replace(child.proof(child.build()), anchor=anchor_at(NOW - 1)))


@pytest.mark.parametrize("change", [{"value": 2}, {"sender": ALICE}, {"time": NOW - 1}])
def test_a_block_is_false_with_another_entry(child, change):
    child.refuses("hash", child.proof(child.build([deposit()])).with_entries([replace(deposit(), **change)]))


@pytest.mark.parametrize("bound", ["after", "anchor"])
def test_the_time_may_equal_that_of_the_previous_block_and_the_anchor_but_not_precede_it(child, bound):
    setting = {bound: child.build() if bound == "after" else anchor_at(NOW)}
    child.refuses("timestamp", child.proof(child.build(**setting)).with_posted(time=NOW - 1))
    with refused("timestamp"):
        child.build(time=NOW - 1, **setting)


@pytest.mark.parametrize(
    "to", [address("invalid"), address("new"), DELEGATED, GATEWAY, OPERATOR, ZERO], ids=bytes.hex
)
def test_a_deposit_runs_no_code_and_never_expires(child, to):
    block = child.build([deposit(to, 5)], time=NOW + 31 * DAY)
    assert child.balance(block, to) == child.balance(child.build(), to) + 5
    assert (block.work, block.header.gas_used) == (10_000, 0)


def test_entries_run_in_order_and_extend_the_inbox_hash(child):
    spend = forced(transaction(value=NOR))
    entries = [spend, deposit(ALICE, NOR), spend, spend]
    block = child.build(entries, after=child.build([deposit()]))
    assert left_out(block) == ["insufficient-funds", None, None, "nonce-too-low"]
    expected = bytes(32)
    for entry in [deposit(), *entries]:
        expected = entry.chained(expected)
    assert (block.inbox, block.inbox_hash) == (5, expected)


def test_a_transaction_cannot_move_the_inbox(child):
    data = keccak256(b"record(uint256,bytes32)")[:4] + arguments(9, 9)
    block = child.build([], [transaction(GATEWAY, gas=100_000, data=data)])
    assert (child.succeeded(block), block.inbox) == ([False], 0)


def test_the_outbox_root_includes_the_messages_of_the_block(child):
    block = child.build([forced(transaction(GATEWAY, gas=200_000, value=5, data=send_call(0, BOB)))])
    assert block.outbox_root == MerkleTree(OUTBOX_DEPTH, [Message(0, ALICE, 0, BOB, 5).leaf]).root()


@pytest.mark.parametrize(
    ("gas", "time", "reason"),
    [
        (240_000, NOW, None),
        (240_001, NOW, "gas-limit"),
        (2**64 - 1, NOW, "gas-limit"),
        (21_000, NOW - 30 * DAY, None),
        (21_000, NOW - 30 * DAY - 1, "expired"),
        (21_000, 2**64 - 1, None),
    ],
)
def test_the_gas_and_the_age_of_a_forced_transaction_are_limited(child, gas, time, reason):
    block = child.build([forced(transaction(gas=gas), 10_000, time)])
    assert (left_out(block), block.work) == ([reason], 240_000 if reason else 21_000)


def test_refunds_do_not_reduce_the_work(child):
    block = child.build([], [transaction(address("writer"), gas=900_000, data=arguments(100, 0))])
    assert block.work > 100 * 5_000
    assert block.header.gas_used == block.work - block.work // 5


def test_the_minimum_price_of_calldata_counts_as_work(child):
    assert child.build([], [transaction(gas=90_000, data=b"\x01" * 1_000)]).work == 61_000


def test_a_gas_limit_must_fit_into_the_work_that_is_left(child):
    entries = [deposit(), forced(b"", 10_000)]
    first = burn(8_000_000)
    fitting, excessive = (transaction(nonce=1, gas=gas) for gas in (250_000, 250_001))
    block = child.build(entries, [first, fitting])
    assert child.succeeded(block) == [False, True]
    child.refuses("work", child.proof(block).with_posted(transactions=[first, excessive]))
    shorter = child.build(entries, [first, excessive])
    assert (child.succeeded(shorter), shorter.executed.rejected) == ([False], [])


@pytest.mark.long
def test_neither_full_nor_empty_blocks_move_the_base_fee(child, history):
    full = child.build([], [burn(8_500_000)])
    assert full.work == 8_500_000
    assert child.build(after=full).header.base_fee_per_gas == history[-1].header.base_fee_per_gas == 7


@pytest.mark.parametrize(
    ("kind", "raw"),
    [
        ("gas-limit", burn(8_500_001)),
        ("too-much-state", transaction(address("sizer"), gas=200_000, data=arguments(16))),
        ("oversized", transaction(gas=2_000_000, data=bytes(120_000))),
    ],
    ids=["work", "witness", "length"],
)
def test_a_transaction_that_fits_into_no_block_is_rejected_without_a_trace(child, kind, raw):
    block = child.build([], [raw])
    assert [row[1] for row in block.executed.rejected] == [kind]
    assert block.header.hash == child.build().header.hash


def test_the_total_room_is_limited(child):
    block = child.build([deposit(), forced(b"", 242_000)])
    assert block.inbox == 2
    excessive = [deposit(), forced(b"", 242_001)]
    child.refuses("room", child.proof(block).with_entries(excessive))
    assert child.build(excessive).inbox == 1
    assert child.build([deposit()] * 32).inbox == 31


@pytest.mark.parametrize("number", [0, 4, 5, 259, 260, 261, 2**64 + 260])
def test_blockhash_knows_the_last_256_blocks(child, history, number):
    recorder = address("recorder")
    block = child.build([], [transaction(recorder, gas=90_000, data=word(number))], after=history[-1])
    assert child.succeeded(block) == [True]
    expected = history[number - 1].header.hash if 5 <= number <= 260 else bytes(32)
    assert child.slot(block, recorder, 0) == expected


@pytest.mark.parametrize(
    ("recipient", "count", "flag"),
    [(ZERO, 0, 1), (ZERO, 1, 0), (OPERATOR, 0, 0)],
    ids=["escape", "extra", "paid"],
)
def test_only_entries_without_a_fee_recipient_count_as_an_escape(child, recipient, count, flag):
    block = child.build([forced(transaction())], [transaction(nonce=1)] * count, fee_recipient=recipient)
    assert child.proof(block).run()[0][-32:] == word(flag)
