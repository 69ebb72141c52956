"""Accounts, slots and calls that are verified against a header alone."""

import json
import random
from contextlib import closing

import pytest

from noria._core import (
    CallVerifier,
    InvalidEncoding,
    InvalidProof,
    InvalidRequest,
    InvalidTransaction,
    decode_header,
    keccak256,
    verify_state_proof,
)
from tests.cases import CASES
from tests.execution.transfers import FILLER, NEIGHBOURS, READER, genesis, grow, open_engine, words
from tests.node.hostile.forge import spoiled

GAS = 100_000


@pytest.fixture(scope="module")
def engine(tmp_path_factory):
    with closing(open_engine(tmp_path_factory.mktemp("proven"), genesis())) as engine:
        grow(engine, 5)
        yield engine


def request(to, *values, **fields):
    return json.dumps({"to": "0x" + to.hex(), "data": "0x" + words(*values).hex(), **fields}).encode()


def witness(engine, call, **options):
    return engine.call_witness(engine.head.hash, call, gas_cap=GAS, **{"max_bytes": 1 << 20, **options})


def verify(engine, call, nodes, codes):
    return CallVerifier(genesis()).call(engine.head.rlp(), call, nodes, codes, gas_cap=GAS)


def damaged(items):
    """Yield the list with each item left out, and with each item changed."""
    chance = random.Random(1)
    for at, item in enumerate(items):
        rest = items[:at] + items[at + 1 :]
        yield rest
        for wrong in {spoiled(chance, [item], 999) for _ in range(3 * CASES)} - {item}:
            yield [*rest, wrong]


@pytest.mark.parametrize("address", [FILLER, READER, (0x1003).to_bytes(20), b"\x99" * 20], ids=bytes.hex)
def test_a_proof_gives_the_stored_values_and_needs_every_node(engine, address):
    head, slots = engine.head, [words(slot) for slot in (0, 999, *NEIGHBOURS)]
    nodes = engine.state_proof(head.hash, address, slots)
    account, values = verify_state_proof(head.state_root, address, slots, nodes)
    stored = engine.account(head.hash, address)
    assert (account.balance, account.code_hash) == (stored.balance, stored.code_hash)
    assert values == [engine.storage(head.hash, address, slot) for slot in slots]
    for wrong in damaged(nodes):
        with pytest.raises(InvalidProof):
            verify_state_proof(head.state_root, address, slots, wrong)


@pytest.mark.parametrize(
    ("call", "status"),
    [(request(READER, NEIGHBOURS[1], 0), "success"), (request(FILLER, 35, 99, 1), "halt")],
    ids=["slot and block hash", "out of gas"],
)
def test_a_call_gives_the_engines_result_and_needs_all_that_it_read(engine, call, status):
    nodes, codes = witness(engine, call)
    found, expected = verify(engine, call, nodes, codes), engine.call(engine.head.hash, call, gas_cap=GAS)
    assert (found.status, found.output, found.gas_used) == (status, expected.output, expected.gas_used)
    for wrong in [*((each, codes) for each in damaged(nodes)), *((nodes, each) for each in damaged(codes))]:
        with pytest.raises(InvalidProof):
            verify(engine, call, *wrong)


def test_the_witness_of_an_older_state_is_refused(engine):
    call = request(READER, 0, 0)
    old = engine.call_witness(engine.head.parent_hash, call, gas_cap=GAS, max_bytes=1 << 20)
    with pytest.raises(InvalidProof):
        verify(engine, call, *old)


def test_missing_funds_are_proven(engine):
    call = request(READER, value="0x1")
    proof = witness(engine, call)
    with pytest.raises(InvalidTransaction, match="insufficient"):
        verify(engine, call, *proof)


def test_a_witness_omits_known_codes_and_has_a_size_limit(engine):
    call = request(READER, 0, 0)
    nodes, [code] = witness(engine, call)
    assert witness(engine, call, known_codes=[keccak256(code)]) == (nodes, [])
    size = sum(map(len, [*nodes, code]))
    assert witness(engine, call, max_bytes=size) == (nodes, [code])
    for limit in (0, size - 1):
        with pytest.raises(InvalidRequest, match="reads more than"):
            witness(engine, call, max_bytes=limit)


def test_headers_decode_strictly(engine):
    assert decode_header(engine.head.rlp()).hash == engine.head.hash
    with pytest.raises(InvalidEncoding):
        decode_header(engine.head.rlp() + b"\0")
