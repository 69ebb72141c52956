"""The checks that protect the main chain from callers of `EXECUTE`."""

from dataclasses import replace

import pytest

from noria.execution.system_contracts import GATEWAY
from tests.childchain.engine.harness import (
    ALICE,
    BOB,
    NOW,
    OPERATOR,
    address,
    deposit,
    execute,
    forced,
    framed,
    refused,
    transaction,
    word,
)
from tests.childchain.engine.invented import SYSTEM_CODES, InventedState, path
from tests.childchain.engine.programs import CODES, DELEGATED, arguments, assemble

# A block on an invented state has passed all other checks if only its hash is wrong.
RAN = "hash"


@pytest.fixture(scope="module")
def empty(child):
    return child.proof(child.build())


def writing(state, model, storage):
    """Return a proof that writes some slots of this storage trie."""
    write = transaction(gas=200_000, data=arguments(5, 1))
    return state.proof(model, {BOB: state.account(CODES["writer"], storage)}, [write])


def test_any_bytes_may_precede_the_proof_and_cost_gas(busy_proof):
    output, gas = busy_proof.run()
    assert execute(b"\xc0" * 320 + framed(busy_proof.rlp())) == (output, gas + 120)


@pytest.mark.parametrize("excess", [-1, 1, 2**32, 2**64, 2**255])
def test_the_length_must_be_that_of_the_proof(empty, excess):
    with refused("encoding"):
        execute(empty.rlp() + word(len(empty.rlp()) + excess))


@pytest.mark.parametrize("part", ["anchor", "previous", "posted"])
def test_no_part_may_have_trailing_bytes(empty, part):
    with refused("encoding"):
        replace(empty, **{part: getattr(empty, part) + b"\x80"}).run()


def test_a_block_cannot_be_later_than_the_main_chain(empty):
    assert empty.run(now=NOW) == empty.run(now=2**64 - 1)
    with refused("future"):
        empty.run(now=NOW - 1)


@pytest.mark.parametrize(
    "change",
    [{"gas_limit": 0}, {"gas_limit": 17_000_001}, {"base_fee": 6}, {"base_fee": 8}, {"number": 2**64 - 1}],
    ids=str,
)
def test_the_previous_header_must_be_that_of_a_child(empty, change):
    with refused("previous-header"):
        empty.with_previous(**change).run()


@pytest.mark.parametrize("contract", SYSTEM_CODES, ids=bytes.hex)
@pytest.mark.parametrize("code", [None, b"", assemble("JUMPDEST 1 0 JUMPI")], ids=["absent", "empty", "loop"])
def test_system_contracts_must_have_their_genesis_code(empty, contract, code):
    state = InventedState()
    with refused("system-code"):
        state.proof(empty, {contract: None if code is None else state.account(code)}).run()


@pytest.mark.parametrize(
    ("kind", "entry"),
    [
        (RAN, forced(bytes(50), 1_050)),
        ("entry", forced(bytes(50), 1_049)),
        (RAN, forced(bytes(16_384), 250_000)),
        ("entry", forced(bytes(16_385), 250_000)),
        ("entry", forced(b"", 250_001)),
        ("entry", forced(b"", 2**64 - 1)),
        (RAN, deposit(value=2**100 - 1)),
        ("entry", deposit(value=2**100)),
        ("entry", replace(deposit(), kind=2)),
    ],
)
def test_entries_must_be_within_the_limits_of_the_hub(empty, kind, entry):
    with refused(kind):
        InventedState().proof(empty, {}).with_entries([entry]).run()


@pytest.mark.parametrize("owner", [ALICE, BOB, OPERATOR, GATEWAY], ids=bytes.hex)
@pytest.mark.parametrize(("kind", "balance"), [(RAN, 2**100 - 1), ("balance", 2**100)])
def test_no_account_may_have_more_than_the_supply(empty, owner, kind, balance):
    state = InventedState()
    rich = state.account(SYSTEM_CODES.get(owner, b""), balance=balance)
    with refused(kind):
        state.proof(empty, {owner: rich}, [transaction(value=1)]).run()


@pytest.mark.parametrize(("kind", "size"), [(RAN, 24_576), ("witness", 24_577)])
def test_codes_have_a_size_limit(empty, kind, size):
    state = InventedState()
    with refused(kind):
        state.proof(empty, {BOB: state.account(bytes(size))}, [transaction()]).run()


@pytest.mark.parametrize(("kind", "depth"), [(RAN, 1), ("witness", 2)])
def test_only_leaves_may_be_embedded(empty, kind, depth):
    state, node = InventedState(), [path("", leaf=True), 1]
    if depth == 2:
        node = [node, node] + [b""] * 15
    node = [node] * 16 + [b""]
    with refused(kind):
        writing(state, empty, state.add([path("0" * (64 - depth), leaf=False), state.add(node)])).run()


def test_a_huge_leaf_is_not_hashed_again_for_each_write(empty):
    state = InventedState()
    leaf = state.add([path("0" * 63, leaf=True), bytes(100_000)])
    with refused("witness"):
        writing(state, empty, state.add([leaf] * 16 + [b""])).run()


@pytest.mark.parametrize(("kind", "depth"), [(RAN, 16), ("witness", 40), ("witness", 64)])
def test_a_trie_cannot_be_deeper_than_hashing_can_make_it(empty, kind, depth):
    state = InventedState()
    with refused(kind):
        writing(state, empty, state.full_trie(depth)).run()


@pytest.mark.long
@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("link", ["extension", "storage"])
def test_a_long_chain_of_nodes_does_not_overflow_the_stack(empty, link, order):
    state = InventedState()
    root = state.full_trie(1)
    for _ in range(10_000):
        is_leaf = link == "storage"
        root = state.add([path("0", leaf=is_leaf), state.account(storage=root) if is_leaf else root])
    proof = writing(state, empty, root)
    with refused("witness", RAN):
        replace(proof, nodes=proof.nodes[::order]).run()


@pytest.mark.parametrize("part", ["nodes", "codes"])
def test_each_node_and_code_of_a_proof_is_needed(busy_proof, part):
    items = getattr(busy_proof, part)
    assert items
    for index in range(len(items)):
        with refused("witness"):
            replace(busy_proof, **{part: items[:index] + items[index + 1 :]}).run()


def test_a_prover_cannot_censor_a_forced_transaction_by_withholding_what_it_reads(child):
    raw = transaction(address("CALL"), gas=200_000, data=word(DELEGATED))
    proof = child.proof(child.build([forced(raw)]))
    assert len(proof.codes) == 3
    for item in proof.nodes + proof.codes:
        nodes, codes = ([each for each in items if each != item] for items in (proof.nodes, proof.codes))
        with refused("witness"):
            replace(proof, nodes=nodes, codes=codes).run()


def test_the_order_of_the_witness_does_not_matter(busy_proof):
    assert replace(busy_proof, nodes=busy_proof.nodes[::-1]).run() == busy_proof.run()


@pytest.mark.parametrize(
    ("entries", "transactions", "needed"),
    [
        ([], [], 0),
        ([deposit()], [], 10_000),
        ([forced(transaction(), 9_000)], [], 24 * 9_000),
        ([forced(b"", 9_000, time=0)], [], 24 * 9_000),
        ([deposit()], [transaction(gas=90_000), transaction(nonce=1, gas=80_000)], 111_000),
    ],
    ids=["empty", "deposit", "forced", "expired", "transactions"],
)
def test_the_gas_must_cover_each_limit_in_advance(child, entries, transactions, needed):
    proof = child.proof(child.build(entries, transactions))
    assert proof.run(gas=proof.base_gas() + needed) == proof.run()
    with refused("out-of-gas"):
        proof.run(gas=proof.base_gas() + needed - 1)


def test_no_signature_is_checked_without_the_gas_for_it(empty):
    proof = empty.with_posted(transactions=[transaction()[:-32] + b"\xf0" * 32] * 100)
    with refused("out-of-gas"):
        proof.run(gas=proof.base_gas() + 20_999)


@pytest.mark.parametrize("part", ["nodes", "codes"])
def test_tiny_items_are_paid_for_before_they_are_read(empty, part):
    proof = replace(empty, **{part: [b"\x01"] * 10_000})
    with refused("out-of-gas"):
        proof.run(gas=proof.base_gas() - 1)


def test_a_long_transaction_is_paid_for_before_it_is_decoded(empty):
    proof = empty.with_posted(transactions=[transaction(delegations=[[1, BOB, 0, 0, 1, 1]] * 1_000)])
    with refused("out-of-gas"):
        proof.run(gas=proof.base_gas() + 21_000)


def test_the_genesis_hash_is_not_free():
    with refused("out-of-gas"):
        execute(b"", gas=149_999)
