"""Small chains whose states have every kind of trie node, and helpers that copy them between engines."""

import json
import random
from functools import cache
from pathlib import Path

from noria._core import Engine, StateTransfer
from noria.execution.accounts import dev_accounts
from tests.execution.blocks import extend, sign

FILLER = b"\xf1" * 20
TWIN = b"\xf2" * 20
"""Two contracts that write a value to a range of slots."""
FILLER_CODE = "5f355b604035815560010180602035116002575f5fa000"
READER = b"\xf3" * 20
READER_CODE = "5f35545f526020354060205260405ff3"
"""Returns a slot and a block's hash."""
NEIGHBOURS = (40364, 105566)
"""Slots whose keys share eight nibbles, so that their branch embeds both leaves."""


@cache
def sender():
    return dev_accounts(1)[0]


def words(*values: int) -> bytes:
    return b"".join(value.to_bytes(32) for value in values)


def contract(code: str, slots: dict[int, int]) -> dict:
    return {
        "code": "0x" + code,
        "storage": {"0x" + words(k).hex(): "0x" + words(v).hex() for k, v in slots.items()},
    }


def genesis(accounts: int = 40, slots: int = 40, changes: dict | None = None) -> bytes:
    alloc = {(0x1000 + index).to_bytes(20): {"balance": hex(index + 1)} for index in range(accounts)}
    alloc[sender().address] = {"balance": hex(10**24)}
    alloc[FILLER] = alloc[TWIN] = contract(FILLER_CODE, dict.fromkeys(range(slots), 2**255))
    alloc[READER] = contract(READER_CODE, dict.fromkeys(NEIGHBOURS, 7))
    spec = {
        "chain_id": 5132114,
        "hardforks": [["osaka", 0]],
        "timestamp": 1,
        "gas_limit": 30_000_000,
        "base_fee_per_gas": 10**9,
        "alloc": {"0x" + address.hex(): each for address, each in (alloc | (changes or {})).items() if each},
    }
    return json.dumps(spec).encode()


def open_engine(path: Path, spec: bytes) -> Engine:
    return Engine(str(path), spec, sync=False, max_bytes=1 << 32)


def grow(engine: Engine, blocks: int, *, every: int = 1) -> None:
    """Add blocks. Each busy one changes slots, logs an event and deploys new code."""
    for number in range(engine.head.number + 1, engine.head.number + 1 + blocks):
        transactions = []
        if number % every == 0:
            nonce, first = (
                engine.account(engine.head.hash, sender().address).nonce,
                random.Random(number).randrange(50),
            )
            transactions = [
                sign(sender(), nonce, to=FILLER, gas=200_000, data=words(first, first + 3, number % 3)),
                sign(sender(), nonce + 1, gas=200_000, data=bytes.fromhex("435f55435f5260205ff3")),
            ]
        assert len(extend(engine, transactions, system_calls=[]).transaction_hashes) == len(transactions)


def payload(engine: Engine, number: int) -> bytes:
    return engine.block_rlp(engine.canonical_hash(number))


def ancestors(engine: Engine, number: int) -> list[bytes]:
    return [engine.header(engine.canonical_hash(each)).rlp() for each in range(number - 1, 0, -1)[:256]]


def copy_state(source: Engine, target: Engine, number: int, *, answers: int = 10**9, most: int = 256) -> int:
    """Import some or all of a state, and return the size of the answers."""
    header, transfer, size = source.header(source.canonical_hash(number)), StateTransfer(target), 0
    transfer.begin(header.state_root)
    while answers and (wanted := transfer.wanted(most, [])):
        answer = StateTransfer(source).parts(header.hash, wanted[1])
        transfer.store(wanted[0], answer)
        answers, size = answers - 1, size + len(answer)
    return size


def with_receipts(source: Engine, number: int) -> tuple[bytes, bytes]:
    return payload(source, number), StateTransfer(source).receipts(source.canonical_hash(number))


def start_at(source: Engine, target: Engine, number: int) -> None:
    copy_state(source, target, number)
    StateTransfer(target).finish(*with_receipts(source, number), ancestors(source, number))


def assert_follows(source: Engine, target: Engine) -> None:
    """The target has no stray or missing nodes, before and after it executes and prunes the later blocks."""
    assert len(set(target.count_nodes())) == 1
    for number in range(target.head.number + 1, source.head.number + 1):
        target.commit(target.execute(payload(source, number), []), make_head=True)
    while not target.prune(source.head.number, 1, 50):
        pass
    assert target.head.hash == source.head.hash
    assert len(set(target.count_nodes())) == 1
