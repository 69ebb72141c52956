"""A child's engine with an invented genesis state, on which builder, follower and `EXECUTE` are compared."""

import json
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from typing import Any, Self

import pytest

from noria._core import (
    ChildBlock,
    Engine,
    InvalidBlock,
    decode_transaction,
    execute_proof,
    keccak256,
    private_key_address,
    rlp_decode,
    rlp_encode,
    sign_digest,
)
from noria.childchain.genesis import child_chain_id, child_engine_json
from noria.childchain.messages import Entry, EntryKind
from noria.childchain.rules import LETTER_ROOM
from noria.execution.system_contracts import PORTAL, artifact
from noria.primitives.rlp import integer_to_bytes

PARENT_ID = 5132114
CHAIN_ID = child_chain_id(PARENT_ID, 1)
NOW = 1_700_000_000
NOR = 10**18
ZERO = bytes(20)
OPERATOR = b"\xfe" * 20
GATEWAY_CODE = artifact("Gateway").code
RANDAO = b"\x5a" * 32
KEYS = ALICE_KEY, BOB_KEY, CAROL_KEY = [bytes([number]) * 32 for number in (1, 2, 3)]
USERS = ALICE, BOB, CAROL = [private_key_address(key) for key in KEYS]

HEADER_FIELDS = {"state_root": 3, "number": 8, "gas_limit": 9, "gas_used": 10, "time": 11, "base_fee": 15}
POSTED_FIELDS = {"hash": 0, "time": 1, "fee_recipient": 2, "taken": 3, "transactions": 4, "work": 5}


def encode(item: Any) -> bytes:
    """Encode nested sequences of bytes and integers as RLP."""

    def plain(item: Any) -> Any:
        if isinstance(item, int):
            return integer_to_bytes(item)
        return item if isinstance(item, bytes) else [plain(each) for each in item]

    return rlp_encode(plain(item))


def edited(encoded: bytes, positions: Mapping[str, int], **changes: Any) -> bytes:
    """Replace named fields of an RLP list."""
    fields = rlp_decode(encoded)
    for name, value in changes.items():
        fields[positions[name]] = value
    return encode(fields)


def word(value: int | bytes) -> bytes:
    return value.to_bytes(32) if isinstance(value, int) else value.rjust(32, b"\0")


def address(name: object) -> bytes:
    return keccak256(str(name).encode())[:20]


def anchor_at(time: int) -> bytes:
    """Return a main-chain header."""
    root = bytes(32)
    start = [root, root, ZERO, root, root, root, bytes(256), 0, 9, 36_000_000, 0, time, b"", RANDAO]
    return encode([*start, bytes(8), 7, root, 0, 0, root, root])


ANCHOR = anchor_at(NOW - 100)


def account(code: bytes = b"", storage: Mapping[int, int] | None = None, balance: int = 0) -> dict[str, Any]:
    slots = {f"0x{slot:064x}": f"0x{value:064x}" for slot, value in (storage or {}).items()}
    return {"code": "0x" + code.hex(), "storage": slots, "balance": hex(balance)}


def _signature(key: bytes, message: bytes, offset: int = 0) -> list[int]:
    signature = sign_digest(key, keccak256(message))
    return [signature[64] + offset, int.from_bytes(signature[:32]), int.from_bytes(signature[32:64])]


def transaction(
    to: bytes = BOB,
    *,
    key: bytes = ALICE_KEY,
    nonce: int = 0,
    gas: int = 21_000,
    value: int = 0,
    data: bytes = b"",
    price: int = 8,
    chain_id: int = CHAIN_ID,
    access: Sequence[Any] = (),
    delegations: Sequence[Any] = (),
) -> bytes:
    """Sign a transaction without checking it. An empty ``to`` creates a contract."""
    kind = b"\x04" if delegations else b"\x02"
    fields = [chain_id, nonce, price, price, gas, to, value, data, access]
    fields += [delegations] if delegations else []
    return kind + encode([*fields, *_signature(key, kind + encode(fields))])


def unprotected_transaction() -> bytes:
    """Sign a payment from before EIP-155."""
    fields = [0, 8, 21_000, BOB, 1, b""]
    return encode([*fields, *_signature(ALICE_KEY, encode(fields), 27)])


def delegation(key: bytes, target: bytes, nonce: int = 0, chain_id: int = CHAIN_ID) -> list[Any]:
    fields = [chain_id, target, nonce]
    return [*fields, *_signature(key, b"\x05" + encode(fields))]


def deposit(to: bytes = BOB, value: int = 1) -> Entry:
    return Entry(EntryKind.DEPOSIT, CAROL, to, value, 0, NOW, b"")


def forced(raw: bytes, room: int = 50_000, time: int = NOW) -> Entry:
    return Entry(EntryKind.FORCED, CAROL, ZERO, 0, room, time, raw)


def letter(raw: bytes) -> Entry:
    return Entry(EntryKind.LETTER, PORTAL, ZERO, 0, LETTER_ROOM + len(raw), NOW, raw)


def entry_fields(entry: Entry) -> list[Any]:
    return [entry.kind, entry.sender, entry.to, entry.value, entry.room, entry.time, entry.raw]


def framed(proof: bytes) -> bytes:
    """Return the shortest input of `EXECUTE` for a proof."""
    return proof + word(len(proof))


def execute(data: bytes, gas: int = 2**24, now: int = 2 * NOW) -> tuple[bytes, int]:
    return execute_proof(data, GATEWAY_CODE, gas, now)


@contextmanager
def refused(*kinds: str) -> Iterator[None]:
    """Expect that a block breaks one of these rules."""
    with pytest.raises(InvalidBlock) as caught:
        yield
    assert caught.value.args[0] in kinds, caught.value.args


@dataclass(frozen=True)
class Proof:
    chain_id: bytes | int
    anchor: bytes
    previous: bytes
    entries: list[Any]
    posted: bytes
    nodes: list[bytes]
    codes: list[bytes]

    def rlp(self) -> bytes:
        return encode(list(vars(self).values()))

    def run(self, **limits: int) -> tuple[bytes, int]:
        return execute(framed(self.rlp()), **limits)

    def base_gas(self) -> int:
        """Return the price without the block's work."""
        return 150_000 + 12 * -(-len(framed(self.rlp())) // 32) + 60 * (len(self.nodes) + len(self.codes))

    def with_previous(self, **changes: Any) -> Self:
        return replace(self, previous=edited(self.previous, HEADER_FIELDS, **changes))

    def with_posted(self, **changes: Any) -> Self:
        return replace(self, posted=edited(self.posted, POSTED_FIELDS, **changes))

    def with_entries(self, entries: Sequence[Entry]) -> Self:
        return replace(self.with_posted(taken=len(entries)), entries=[entry_fields(each) for each in entries])


@dataclass
class Child:
    """Two stores of one child, so that the follower shares neither node ids nor caches with the builder."""

    engine: Engine
    follower: Engine

    def build(
        self,
        entries: Sequence[Entry] = (),
        transactions: Sequence[bytes] = (),
        *,
        after: ChildBlock | None = None,
        time: int = NOW,
        anchor: bytes = ANCHOR,
        fee_recipient: bytes = OPERATOR,
        **limits: int,
    ) -> ChildBlock:
        """Build and store a block, by default on genesis. The follower and `EXECUTE` must agree with it."""
        before = after.header.hash if after else self.engine.genesis_hash
        candidates = [decode_transaction(raw) for raw in transactions]
        block = self.engine.build_child(
            before, anchor, entries, candidates, timestamp=time, fee_recipient=fee_recipient, **limits
        )
        followed = self.follower.execute_child(before, anchor, entries[: len(block.entries)], block.posted)
        assert _summary(followed) == _summary(block)
        self.engine.commit(block.executed, make_head=True)
        self.follower.commit(followed.executed, make_head=True)

        proof = self.proof(block)
        assert len(proof.rlp()) <= block.proof_bytes
        is_escape = fee_recipient == ZERO and not rlp_decode(block.posted)[4]
        words = [block.header.hash, keccak256(block.posted), before, time, keccak256(anchor), CHAIN_ID]
        words += [block.inbox, block.inbox_hash, block.outbox_root, is_escape]
        assert proof.run(now=time) == (b"".join(map(word, words)), proof.base_gas() + block.work)
        return block

    def proof(self, block: ChildBlock) -> Proof:
        return Proof(*rlp_decode(self.follower.child_proof(block.header.hash)))

    def refuses(self, kind: str, proof: Proof) -> None:
        """Assert that the follower and `EXECUTE` both find the same rule broken."""
        entries = [
            Entry(int.from_bytes(row[0]), row[1], row[2], *map(int.from_bytes, row[3:6]), row[6])
            for row in rlp_decode(encode(proof.entries))
        ]
        with refused(kind):
            self.follower.execute_child(keccak256(proof.previous), proof.anchor, entries, proof.posted)
        with refused(kind):
            proof.run()

    def balance(self, block: ChildBlock, owner: bytes) -> int:
        return self.engine.account(block.header.hash, owner).balance

    def slot(self, block: ChildBlock, owner: bytes, slot: int) -> bytes:
        return self.engine.storage(block.header.hash, owner, word(slot))

    def succeeded(self, block: ChildBlock) -> list[bool]:
        receipts = json.loads(self.engine.block_receipts_json(block.header.hash))
        return [receipt["status"] == "0x1" for receipt in receipts]


def _summary(block: ChildBlock) -> tuple[Any, ...]:
    results = [(result.left_out, result.witness_bytes) for result in block.entries]
    return block.executed.rlp(), block.work, block.inbox, block.inbox_hash, block.outbox_root, results


def left_out(block: ChildBlock) -> list[str | None]:
    return [result.left_out for result in block.entries]


@contextmanager
def open_child(accounts: Mapping[bytes, Any]) -> Iterator[Child]:
    """Open a child whose genesis also has these accounts."""
    spec = json.loads(child_engine_json(CHAIN_ID))
    spec["alloc"] |= {"0x" + owner.hex(): fields for owner, fields in accounts.items()}
    genesis = json.dumps(spec).encode()
    with (
        tempfile.TemporaryDirectory() as folder,
        closing(Engine(f"{folder}/builder", genesis, sync=False)) as engine,
        closing(Engine(f"{folder}/follower", genesis, sync=False)) as follower,
    ):
        yield Child(engine, follower)
