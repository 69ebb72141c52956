"""Whatever a hostile operator posts or proves, the follower and `EXECUTE` reach the same verdict."""

import re
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria._core import InvalidBlock, keccak256, rlp_decode
from noria.childchain.rules import MAX_WORK
from noria.execution.system_contracts import BEACON_ROOTS, BLOCK_HASHES, GATEWAY
from tests.cases import CASES
from tests.childchain.engine.harness import (
    ALICE,
    ANCHOR,
    BOB_KEY,
    NOR,
    NOW,
    ZERO,
    address,
    deposit,
    encode,
    forced,
    left_out,
    transaction,
    word,
)
from tests.childchain.engine.programs import LARGE, arguments, assemble

PRECOMPILES = [*range(1, 0x12), 0x100]
NORIA_ADDRESSES = [int.from_bytes(GATEWAY[:-2]) << 16 | last for last in (*range(20), *range(0x100, 0x108))]


def run_as_constructor(child, code):
    """`Child.build` compares the builder, the follower and `EXECUTE` on the state that the code leaves."""
    block = child.build([], [transaction(b"", gas=4_000_000, data=code)])
    assert child.succeeded(block) == [True]
    return lambda slot: int.from_bytes(child.slot(block, keccak256(encode([ALICE, 0]))[12:], slot))


def test_a_program_sees_the_same_block_although_a_proof_holds_only_part_of_the_previous_header(child):
    environment = [0x32, 0x3A, *range(0x41, 0x49), 0x4A, 0x5A]  # From ORIGIN to BLOBBASEFEE, and GAS.
    stored = run_as_constructor(child, b"".join(bytes([op]) + assemble(f"{op} SSTORE") for op in environment))
    assert (stored(0x42), stored(0x48), stored(0x4A)) == (NOW, 7, 1)


@pytest.mark.parametrize("size", [0, 192])
def test_every_precompile_and_system_contract_answers_the_same_at_the_same_price(child, size):
    targets = [*PRECOMPILES, *NORIA_ADDRESSES, *map(int.from_bytes, (BEACON_ROOTS, BLOCK_HASHES))]
    calls = (f"0 0 {size} 0 0 {target} 60000 CALL ADD RETURNDATASIZE ADD GAS ADD" for target in targets)
    assert run_as_constructor(child, assemble(f"0 {' '.join(calls)} 0 SSTORE"))(0) > 0


@pytest.mark.parametrize("name", ["reader", "writer", "sizer"])
def test_a_prover_cannot_rescue_a_forced_transaction_by_supplying_more_than_it_may_read(child, name):
    raw = transaction(address(name), gas=150_000 if name == "writer" else 100_000, data=arguments(20, 0))
    short, ample = (child.build([forced(raw, room)]) for room in (6_250, 250_000))
    assert left_out(short) == ["room"]
    proof, more = child.proof(short), child.proof(ample)
    assert len(more.nodes + more.codes) > len(proof.nodes + proof.codes)
    assert replace(proof, nodes=more.nodes + proof.nodes, codes=more.codes).run()[0] == proof.run()[0]


ENTRIES = [
    deposit(address("new")),
    deposit(ZERO, 0),
    forced(transaction(address("writer"), gas=200_000, data=arguments(12, 0))),
    forced(transaction(address("sizer"), gas=100_000, data=word(3)), 30_000),
    forced(transaction(key=BOB_KEY), time=0),
    forced(b"", 240_000),
    forced(b"too long for its room", 1_000),
]
TRANSACTIONS = [
    transaction(),
    transaction(nonce=1, value=NOR // 2),
    transaction(LARGE[0], key=BOB_KEY, gas=MAX_WORK),
    transaction(address("invalid"), key=BOB_KEY, gas=MAX_WORK - 21_000),
    transaction(address("twin"), key=BOB_KEY, gas=200_000, data=arguments(20, 0)),
    b"\x00" + transaction()[1:],
    encode(transaction()),
    rlp_decode(transaction()[1:]),
]


def verdict(run):
    """Return the block's hash, or the broken rule and its reason."""
    try:
        return run()
    except InvalidBlock as error:
        return error.args


def complete_proof(child):
    """Return a proof with all that the blocks can read, so that `EXECUTE` never fails for lack of a node."""
    proofs = [
        child.proof(child.build(entries, [raw], time=time, fee_recipient=ZERO))
        for entries in ([], ENTRIES[:4], [ENTRIES[3]] * 3)
        for raw in TRANSACTIONS[:5]
        for time in (NOW - 100, NOW)
    ]
    nodes = sorted({node for proof in proofs for node in proof.nodes})
    return replace(proofs[0], nodes=nodes, codes=sorted({code for proof in proofs for code in proof.codes}))


def common_verdict(child, proof, entries):
    """Return "true" or the broken rule. The operator takes the true hash and work from the refusals."""
    genesis = child.engine.genesis_hash
    followed = verdict(
        lambda: child.follower.execute_child(genesis, ANCHOR, entries, proof.posted).header.hash
    )
    assert verdict(lambda: proof.run()[0][:32]) == followed
    if isinstance(followed, bytes):
        return "true"
    kind, reason = followed
    if not (found := re.search(r"execution gives (\w+)", reason)):
        return kind
    true = bytes.fromhex(found[1][2:]) if kind == "hash" else int(found[1])
    return common_verdict(child, proof.with_posted(**{kind: true}), entries)


@pytest.mark.long
def test_both_accept_or_refuse_a_block_that_no_builder_has_made(child):
    """Attack: a child's operator posts a block that a follower and the hub judge differently.

    Both run one implementation of the rules. A watcher proves every block whose proof fits into a call, and
    challenges the others.
    """
    complete, verdicts = complete_proof(child), set()

    @settings(max_examples=150 * CASES, deadline=None)
    @given(
        entries=st.lists(st.sampled_from(ENTRIES), max_size=3),
        raws=st.lists(st.sampled_from(TRANSACTIONS[:5]) | st.sampled_from(TRANSACTIONS), max_size=3),
        time=st.sampled_from([NOW, NOW - 100, NOW - 101]),
    )
    def post(entries, raws, time):
        proof = complete.with_entries(entries).with_posted(transactions=raws, time=time)
        verdicts.add(common_verdict(child, proof, entries))

    post()
    assert verdicts >= {"true", "timestamp", "entry", "work", "transaction"}
