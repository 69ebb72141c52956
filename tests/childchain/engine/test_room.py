"""The witness size of forced transactions.

Which state a transaction reads, and in which order, is a consensus rule. If a new revm changes a number here,
it needs a hard fork: do not update the number.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

import pytest

from noria._core import keccak256
from noria.childchain.hub.calls import send_call
from noria.execution.system_contracts import BEACON_ROOTS, BLOCK_HASHES, GATEWAY
from tests.childchain.engine.harness import (
    ALICE,
    BOB,
    BOB_KEY,
    CAROL,
    CAROL_KEY,
    NOR,
    NOW,
    ZERO,
    account,
    address,
    delegation,
    deposit,
    encode,
    forced,
    left_out,
    open_child,
    transaction,
    word,
)
from tests.childchain.engine.programs import DEEP, DELEGATED, LARGE, arguments, assemble


@dataclass(frozen=True)
class Case:
    """A transaction, how many accounts and slots it changes, and what it reads besides its sender."""

    raw: bytes
    changes: int
    accounts: Sequence[bytes] = ()
    codes: Sequence[bytes] = ()
    slots: Mapping[bytes, Iterable[int]] = field(default_factory=dict)
    succeeds: bool = True


def call(name, *values, changes=2, codes=(), gas=500_000, value=0, access=(), **rest):
    raw = transaction(address(name), gas=gas, value=value, data=arguments(*values), access=access)
    return Case(raw, changes, codes=[address(name), *codes], **rest)


def first_slots(name, count):
    return {address(name): range(1, count + 1)}


NEW = address("new")
CREATED = keccak256(encode([ALICE, 0]))[12:]
CONSTRUCTOR = assemble("1 1 SSTORE 1 0 RETURN").ljust(32, b"\0")
CREATED2 = keccak256(b"\xff" + address("factory") + bytes(32) + keccak256(CONSTRUCTOR))[12:]
# A forced transaction has at most 16,384 bytes, so it cannot name many more slots.
ACCESS = [[address("reader"), [word(slot) for slot in range(1, 481)]]]
# A left-out transaction must lack room and not gas, so the cases with little witness get longer data.
PADDING = bytes(3_000)

CASES = {
    "payment": Case(transaction(value=1), 2, [BOB]),
    "payment to a new account": Case(transaction(NEW, value=1), 2, [NEW]),
    "deep trie": Case(transaction(DEEP, value=1), 2, [DEEP]),
    "precompile": Case(transaction((4).to_bytes(20), gas=22_000), 2, [(4).to_bytes(20)]),
    "withdrawal": Case(
        transaction(GATEWAY, gas=140_000, value=1, data=send_call(0, BOB) + PADDING),
        5,
        slots={GATEWAY: range(2, 5)},
    ),
    "access list": call("reader", 480, gas=1_100_000, access=ACCESS, slots=first_slots("reader", 480)),
    "unused access list": Case(
        transaction(gas=28_000, access=[[DEEP, []], [address("reader"), [word(1)]]]), 2, [BOB]
    ),
    "600 slots": call("reader", 600, gas=1_400_000, slots=first_slots("reader", 600)),
    "256 block hashes": call("historian", 256, slots={BLOCK_HASHES: range(5, 261)}),
    "large codes": call("sizer", 9, codes=LARGE[:9]),
    "changed slots": call("writer", 60, 2, changes=62, slots=first_slots("writer", 60)),
    "deleted slots": call("writer", 60, 0, changes=62, slots=first_slots("writer", 60)),
    "rewritten slots": call("writer", 60, 1, slots=first_slots("writer", 60)),
    "reverted writes": call("reverter", 40, 0, changes=1, slots=first_slots("reverter", 40), succeeds=False),
    "new delegation": Case(
        transaction(
            BOB, gas=90_000, delegations=[delegation(BOB_KEY, LARGE[1]), delegation(CAROL_KEY, LARGE[2])]
        ),
        3,
        [BOB, CAROL],
        [LARGE[1]],
    ),
    "invalid delegation": Case(
        transaction(gas=60_000, data=PADDING, delegations=[delegation(CAROL_KEY, LARGE[1], 7)]),
        2,
        [BOB, CAROL],
    ),
    "old delegation": Case(transaction(DELEGATED), 2, codes=[DELEGATED, LARGE[0]]),
    "creation": Case(transaction(b"", gas=100_000, data=CONSTRUCTOR + PADDING), 3, [CREATED]),
    "creation that destroys itself": Case(
        transaction(b"", gas=100_000, value=1, data=assemble(f"0x{DEEP.hex()} SELFDESTRUCT") + PADDING),
        3,
        [CREATED, DEEP],
    ),
    "CREATE2": call("factory", CONSTRUCTOR, changes=4, accounts=[CREATED2]),
    "SELFDESTRUCT": call("SELFDESTRUCT", LARGE[0], changes=3, accounts=LARGE[:1]),
    "BALANCE": call("BALANCE", LARGE[0], accounts=LARGE[:1]),
    "EXTCODEHASH": call("EXTCODEHASH", LARGE[0], accounts=LARGE[:1]),
    "EXTCODECOPY": call("EXTCODECOPY", LARGE[0], codes=LARGE[:1]),
    "CALL": call("CALL", DELEGATED, value=1, changes=3, codes=[DELEGATED, LARGE[0]]),
    "CALLCODE": call("CALLCODE", LARGE[0], codes=LARGE[:1]),
    "DELEGATECALL": call("DELEGATECALL", LARGE[0], codes=LARGE[:1]),
    "STATICCALL": call("STATICCALL", LARGE[0], changes=3, codes=LARGE[:1]),
    "no gas for a cold slot": call("reader", 1, gas=23_000, changes=1, succeeds=False),
    "no gas for a cold account": call("CALL", DEEP, gas=23_000, changes=1, succeeds=False),
}

PINNED = {
    "payment": (2_054, 2_054),
    "payment to a new account": (1_836, 1_836),
    "deep trie": (2_384, 2_384),
    "precompile": (2_036, 2_036),
    "withdrawal": (6_293, 6_293),
    "access list": (169_449, 169_449),
    "unused access list": (2_134, 2_134),
    "600 slots": (174_704, 174_704),
    "256 block hashes": (31_156, 31_156),
    "large codes": (228_164, 228_164),
    "changed slots": (53_122, 53_122),
    "deleted slots": (53_122, 53_122),
    "rewritten slots": (17_122, 25_278),
    "reverted writes": (5_123, 25_488),
    "new delegation": (28_316, 28_316),
    "invalid delegation": (5_354, 5_354),
    "old delegation": (27_156, 27_156),
    "creation": (5_072, 5_072),
    "creation that destroys itself": (6_025, 6_025),
    "CREATE2": (3_724, 25_455),
    "SELFDESTRUCT": (3_211, 25_487),
    "BALANCE": (2_175, 25_051),
    "EXTCODEHASH": (2_579, 25_455),
    "EXTCODECOPY": (27_012, 27_012),
    "CALL": (27_987, 27_987),
    "CALLCODE": (27_225, 27_225),
    "DELEGATECALL": (27_128, 27_128),
    "STATICCALL": (27_824, 27_824),
    "no gas for a cold slot": (1_524, 25_486),
    "no gas for a cold account": (1_051, 25_018),
}
"""The witness size and the least room of each case."""


def nodes(engine, block, reads):
    """Return the trie nodes that ``eth_getProof`` lists for these accounts and slots."""
    found = set()
    for owner, slots in reads.items():
        proof = json.loads(engine.proof_json(block, owner, [word(slot) for slot in slots]))
        found.update(proof["accountProof"], *(each["proof"] for each in proof["storageProof"]))
    return {bytes.fromhex(node[2:]) for node in found}


@pytest.mark.parametrize("name", CASES)
def test_the_witness_size_is_the_sum_of_length_reads_and_changes(child, history, name):
    case, engine, before = CASES[name], child.engine, history[-1].header
    ring = NOW % 8191
    free = {GATEWAY: range(3), BEACON_ROOTS: [ring, ring + 8191], BLOCK_HASHES: [before.number], ZERO: []}
    reads = dict.fromkeys([ALICE, *case.accounts, *case.codes], ()) | case.slots
    read = nodes(engine, before.hash, reads) - nodes(engine, before.hash, free)
    read |= {engine.code(before.hash, owner) for owner in case.codes}

    block = child.build([forced(case.raw, 250_000)], after=history[-1], fee_recipient=ZERO)
    assert child.succeeded(block) == [case.succeeds]
    assert block.entries[0].witness_bytes == len(case.raw) + sum(map(len, read)) + 600 * case.changes


@pytest.mark.parametrize("name", CASES)
def test_one_byte_of_room_decides_whether_a_transaction_runs(child, history, name):
    raw, (size, room) = CASES[name].raw, PINNED[name]
    within, above = (
        child.build([forced(raw, each)], after=history[-1], fee_recipient=ZERO) for each in (room, room - 1)
    )
    assert (left_out(within), within.entries[0].witness_bytes) == ([None], size)
    assert (left_out(above), above.work) == (["room"], 24 * (room - 1))
    assert child.balance(above, ALICE) == NOR
    assert child.engine.forced_room(history[-1].header.hash, raw, timestamp=NOW) == room


def test_state_that_an_earlier_entry_has_read_is_free_even_in_another_account(child):
    def rewrite(name, nonce):
        return forced(transaction(address(name), nonce=nonce, gas=200_000, data=arguments(60, 1)))

    entries = [deposit(address("twin")), rewrite("writer", 0), rewrite("twin", 1)]
    assert child.build(entries).entries[2].witness_bytes == len(entries[2].raw) + 2 * 600


def test_the_fee_recipient_is_free(child):
    raw = transaction(DEEP, value=1)
    block = child.build([deposit(ALICE), forced(raw)], fee_recipient=DEEP)
    assert block.entries[1].witness_bytes == len(raw) + 600


def test_a_caller_cannot_catch_the_lack_of_room(child):
    raw = transaction(address("CALL"), gas=500_000, data=word(address("messy")))
    least = child.engine.forced_room(child.engine.genesis_hash, raw, timestamp=NOW)
    # Without the room for its four changes, the inner call also lacks a byte for the code that it reads.
    block = child.build([forced(raw, least - 4 * 600 - 1)], fee_recipient=ZERO)
    assert left_out(block) == ["room"]
    assert max(map(len, child.proof(block).codes)) < 24_576


@pytest.mark.parametrize("shortage", [1, 4 * 600 + 1], ids=["at the end", "in the middle"])
def test_a_left_out_transaction_leaves_no_log_warm_slot_or_delegation(child, shortage):
    messy = address("messy")
    raw = transaction(messy, gas=200_000, value=1, delegations=[delegation(BOB_KEY, messy)])
    room = child.engine.forced_room(child.engine.genesis_hash, raw, timestamp=NOW) - shortage
    later = [transaction(messy, gas=200_000)]
    block = child.build([forced(raw, room)], later, fee_recipient=ZERO)
    clean = child.build([], later, fee_recipient=ZERO)
    assert left_out(block) == ["room"]
    assert block.header.receipts_root == clean.header.receipts_root
    assert child.slot(block, messy, 0) == word(1)
    assert child.engine.code(block.header.hash, BOB) == b""
    for owner in (ALICE, messy, ZERO):
        assert child.balance(block, owner) == child.balance(clean, owner)


@pytest.mark.parametrize("value", [0, 2, 2**255])
def test_an_embedded_node_is_part_of_its_parent(value):
    # The hashes of these two slots share eight nibbles, so their leaves are shorter than a hash.
    storage = {40_364: 1, 105_566: 1}
    with open_child(
        {
            ALICE: account(balance=NOR),
            BOB: account(assemble("32 CALLDATALOAD 0 CALLDATALOAD SSTORE"), storage),
        }
    ) as child:
        first = transaction(gas=50_000, data=arguments(40_364, 1))
        second = transaction(nonce=1, gas=50_000, data=arguments(105_566, value))
        block = child.build([forced(first), forced(second)])
        assert block.entries[1].witness_bytes == len(second) + 3 * 600
        assert child.slot(block, BOB, 105_566) == word(value)
