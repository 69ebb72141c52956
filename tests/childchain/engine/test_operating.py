"""The builder's choices, and queries on a stored child."""

import json

import pytest

from noria._core import InvalidBlock, InvalidRequest, InvalidTransaction, keccak256
from noria.childchain.genesis import child_chain_id
from noria.childchain.rules import MAX_FORCED_BYTES, MAX_WORK
from tests.childchain.engine.harness import (
    ANCHOR,
    BOB_KEY,
    CAROL_KEY,
    NOR,
    NOW,
    USERS,
    account,
    address,
    deposit,
    forced,
    left_out,
    open_child,
    refused,
    transaction,
    word,
)
from tests.childchain.engine.invented import InventedState, path
from tests.traces import call_trace

MIRROR, LARGE, ENDLESS = (address(name) for name in ("mirror", "large", "endless"))
CROWD = [address(number) for number in range(200)]


@pytest.fixture(scope="module")
def chain():
    accounts = {
        # Returns its balance and the hash of block 0.
        MIRROR: account(bytes.fromhex("475f525f4060205260405ff3")),
        LARGE: account(bytes(24_000)),
        ENDLESS: account(bytes.fromhex("5b5f56")),
    }
    with open_child(accounts | dict.fromkeys([*USERS, *CROWD], account(balance=NOR))) as opened:
        yield opened


def test_traces_and_calls_see_the_deposits_before_them_and_block_hashes(chain):
    first, second, third = (transaction(MIRROR, nonce=nonce, gas=50_000) for nonce in range(3))
    one, two, four = (deposit(MIRROR, value) for value in (1, 2, 4))
    block = chain.build([forced(second), one, forced(first), two, forced(second), four], [third])
    assert left_out(chain.engine.replay_child(block.header.hash)) == ["nonce-too-high", *[None] * 5]
    for index, balance in enumerate([1, 3, 7]):
        trace = call_trace(chain.engine, block.header.hash, index)
        assert trace["output"] == "0x" + (word(balance) + chain.engine.genesis_hash).hex()
    request = json.dumps({"to": "0x" + MIRROR.hex()}).encode()
    result = chain.engine.call(block.header.hash, request, gas_cap=50_000)
    assert result.output == word(7) + chain.engine.genesis_hash


def test_an_estimate_stops_at_the_work_of_a_block(chain):
    request = json.dumps({"to": "0x" + ENDLESS.hex()}).encode()
    gas, result = chain.engine.estimate_gas(chain.engine.genesis_hash, request, gas_cap=10**8)
    assert (gas, result.gas_used) == (0, MAX_WORK)


@pytest.mark.parametrize("fits_alone", [True, False])
def test_a_large_candidate_holds_up_only_its_own_sender(chain, fits_alone):
    large, others = transaction(LARGE), [transaction(key=BOB_KEY), transaction(key=CAROL_KEY)]
    limit = chain.build([], [large]).proof_bytes if fits_alone else 24_000
    block = chain.build([], [others[0], large, transaction(nonce=1), others[1]], max_proof_bytes=limit)
    assert block.executed.transaction_hashes == [keccak256(raw) for raw in others]
    assert [row[1] for row in block.executed.rejected] == ([] if fits_alone else ["too-much-state"])


def test_a_block_ends_at_the_limit_of_its_posted_form(chain):
    block = chain.build([], [transaction(nonce=nonce) for nonce in range(20)], max_posted_bytes=1_000)
    assert 850 < len(block.posted) <= 1_000
    assert not block.executed.rejected


def test_the_builder_takes_fewer_entries_if_their_proof_is_too_long(chain):
    entries = [deposit(to) for to in CROWD[:20]]
    seven = chain.build(entries[:7])
    assert chain.build(entries, [transaction()], max_proof_bytes=seven.proof_bytes).posted == seven.posted
    assert chain.build(entries, max_proof_bytes=0).inbox == 1


def test_the_execution_witness_holds_the_proof_and_the_system_codes(chain):
    block = chain.build([], [transaction(LARGE)])
    proof, witness = chain.proof(block), json.loads(chain.engine.execution_witness_json(block.header.hash))
    assert witness["state"] == ["0x" + node.hex() for node in proof.nodes]
    assert witness["headers"] == ["0x" + chain.engine.header(chain.engine.genesis_hash).rlp().hex()]
    assert (len(proof.codes), len(witness["codes"])) == (1, 4)


@pytest.mark.parametrize(("kind", "is_nested"), [("hash", False), ("witness", True)])
def test_only_leaves_may_be_embedded_in_a_witness(chain, kind, is_nested):
    state, leaf = InventedState(), [path("", leaf=True), b"\1"]
    embedded = [leaf, leaf, *[b""] * 15] if is_nested else [path("0", leaf=True), b"\1"]
    root = state.add([path("0" * 62, leaf=False), state.add([*[embedded] * 16, b""])])
    with refused(kind):
        state.proof(chain.proof(chain.build()), {LARGE: state.account(storage=root)}).run()


def test_impossible_requests_are_named(chain):
    engine, block = chain.engine, chain.build()
    with pytest.raises(InvalidRequest, match="genesis"):
        engine.child_proof(engine.genesis_hash)
    with pytest.raises(InvalidRequest, match="anchor"):
        engine.execute_child(engine.genesis_hash, ANCHOR[:-1], [], block.posted)
    with pytest.raises(InvalidBlock, match="only on a main chain"):
        engine.execute(block.executed.rlp(), [])
    with pytest.raises(InvalidTransaction, match="oversized"):
        engine.forced_room(engine.genesis_hash, bytes(MAX_FORCED_BYTES + 1), timestamp=NOW)
    with pytest.raises(ValueError, match="not a child's number"):
        child_chain_id(1, 2**24)
