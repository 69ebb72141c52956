"""`EXECUTE` and `BLOCKS` as contracts on the main chain see them."""

import json
from dataclasses import replace

import pytest

from noria._core import keccak256, split_blocks
from noria.childchain.messages import BlockLeaf, blocks_root
from noria.execution.spec.forks import FORKS, FORKS_AT_GENESIS, HANDOVER
from noria.execution.system_contracts import BLOCKS_PRECOMPILE, EXECUTE_PRECOMPILE
from tests.childchain.engine.harness import (
    BOB,
    NOW,
    POSTED_FIELDS,
    ZERO,
    edited,
    encode,
    execute,
    framed,
    refused,
    word,
)
from tests.childchain.engine.programs import arguments, assemble
from tests.childchain.parent import parent_spec


@pytest.fixture(scope="module")
def spec():
    return parent_spec()


def call(engine, precompile, data, gas=5_000_000, now=NOW):
    """Call a precompile with exactly this gas. Return its output, or None if it fails, and the gas used."""
    code = assemble(
        f"CALLDATASIZE 0 0 CALLDATACOPY GAS 0 0 CALLDATASIZE 0 0x{precompile.hex()} {gas} STATICCALL"
        " SWAP1 GAS SWAP1 SUB 0 MSTORE 32 MSTORE"
        " RETURNDATASIZE 0 64 RETURNDATACOPY RETURNDATASIZE 64 ADD 0 RETURN"
    )
    overhead = 119
    caller = "0x" + BOB.hex()
    output = engine.call(
        engine.head.hash,
        json.dumps({"to": caller, "data": "0x" + data.hex()}).encode(),
        gas_cap=2**24,
        state_overrides=json.dumps({caller: {"code": "0x" + code.hex()}}).encode(),
        block_overrides=json.dumps({"time": hex(now)}).encode(),
    ).output
    return output[64:] if output[63] else None, int.from_bytes(output[:32]) - overhead


def posted(number=1, **changes):
    return edited(encode([word(number), NOW + number, ZERO, 2, [], 5]), POSTED_FIELDS, **changes)


def test_execute_returns_its_output_and_keeps_only_its_price(engine, busy_proof):
    assert call(engine, EXECUTE_PRECOMPILE, framed(busy_proof.rlp())) == busy_proof.run()
    assert call(engine, EXECUTE_PRECOMPILE, b"") == execute(b"")


def test_execute_uses_the_time_of_the_calling_block(engine, child):
    data = framed(child.proof(child.build(time=NOW + 50)).rlp())
    assert call(engine, EXECUTE_PRECOMPILE, data, now=NOW + 50) == execute(data)
    assert call(engine, EXECUTE_PRECOMPILE, data, now=NOW + 49) == (None, 5_000_000)


def test_execute_remembers_nothing_from_an_earlier_call(engine, busy_proof):
    assert call(engine, EXECUTE_PRECOMPILE, framed(busy_proof.rlp()))[0]
    for partial in (replace(busy_proof, codes=[]), replace(busy_proof, nodes=[])):
        assert call(engine, EXECUTE_PRECOMPILE, framed(partial.rlp())) == (None, 5_000_000)


@pytest.mark.parametrize("count", [1, 2, 3, 4096])
def test_blocks_summarises_a_batch_for_its_price(engine, count):
    blocks = [posted(number) for number in range(count)]
    data = b"".join(blocks)
    root = blocks_root([BlockLeaf(word(number), keccak256(each)) for number, each in enumerate(blocks)])
    price = 600 + 12 * -(-len(data) // 32) + 150 * count
    expected = arguments(root, count, NOW, NOW + count - 1, 2 * count, 5 * count)
    assert call(engine, BLOCKS_PRECOMPILE, data, price) == (expected, price)
    assert call(engine, BLOCKS_PRECOMPILE, data, price - 1) == (None, price - 1)
    assert [row[0] for row in split_blocks(data)] == blocks


@pytest.mark.parametrize("spec", [parent_spec(forks=FORKS_AT_GENESIS[: list(FORKS).index(HANDOVER)])])
def test_blocks_has_no_base_price_before_the_fork_handover(engine):
    assert call(engine, BLOCKS_PRECOMPILE, posted())[1] == 2 * 12 + 150


MALFORMED = {
    "no block": b"",
    "too many blocks": posted() * 4097,
    "cut": posted()[:-1],
    "trailing byte": posted() + b"\x80",
    "empty list": b"\xc0",
    "huge length": b"\xff" * 9,
    "padded length": b"\xf9\x00" + posted()[1:],
    "short hash": posted(hash=bytes(31)),
    "padded time": posted(time=b"\0\1"),
    "huge time": posted(time=2**64),
    "long recipient": posted(fee_recipient=bytes(21)),
    "transactions in a string": posted(transactions=b""),
    "further field": encode([word(1), NOW, ZERO, 2, [], 5, 0]),
}


@pytest.mark.parametrize("name", MALFORMED)
def test_blocks_refuses_what_a_follower_cannot_split(engine, name):
    assert call(engine, BLOCKS_PRECOMPILE, MALFORMED[name]) == (None, 5_000_000)
    with refused("encoding"):
        split_blocks(MALFORMED[name])


@pytest.mark.parametrize(("name", "position"), [("taken", 4), ("work", 5)])
def test_the_sums_of_blocks_do_not_wrap_around(engine, name, position):
    output, _ = call(engine, BLOCKS_PRECOMPILE, posted(**{name: 2**63}) * 2)
    assert output is None or output[32 * position :][:32] == word(2**64)
