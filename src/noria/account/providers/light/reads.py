"""Reads headers, state and receipts from nodes, and checks each against the hash of a trusted block."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, TypeVar

from noria._core import (
    Account,
    CallResult,
    CallVerifier,
    Header,
    InvalidProof,
    InvalidTransaction,
    Transaction,
    decode_header,
    rlp_decode,
    trie_root,
    verify_state_proof,
)
from noria.account.providers.light.nodes import QUERIES_OPEN, Nodes
from noria.bindings.access import CallReverted, EventLog, TransactionRefused, TransactionResult
from noria.consensus.payloads import HEADER_BYTES_MAX
from noria.execution.estimates import base_fee_override
from noria.execution.mempool.rules import TRANSACTION_BYTES_MAX
from noria.execution.reverts import revert_reason
from noria.execution.system_contracts import BLOCK_HASHES
from noria.light import messages
from noria.light.errors import FalseProof
from noria.light.headers import HeaderChain
from noria.light.messages import CALL_GAS, Body, Payload, Witness
from noria.primitives import rlp
from noria.primitives.hashes import keccak256
from noria.primitives.types import Hash32, Wei

HISTORY_BLOCKS: Final = 8_191
"""Blocks whose hashes the state holds (EIP-2935)."""
CACHED: Final = 256
BODIES_CACHED: Final = 2
CODE_BYTES_MAX: Final = 1 << 17
"""Longest code to cache."""
TRIE_NODES_CACHED: Final = 1_024
"""Each call hashes all of them, which takes about a millisecond. A job's opening needs a few hundred."""
TRIE_NODE_BYTES_MAX: Final = 532
"""The size of a full branch."""

_T = TypeVar("_T")


class ProvenReads:
    """Reads the chain through untrusted nodes. Each method returns a verified value or raises an error.

    The errors are subclasses of `ChainAccessError`. A block changes few trie nodes, so each read first tries
    those of earlier proofs, and asks only if one is missing.
    """

    def __init__(self, nodes: Nodes, verifier: CallVerifier) -> None:
        self._nodes = nodes
        self._verifier = verifier
        self._headers = Preimages(CACHED, HEADER_BYTES_MAX)
        self._trie = Preimages(TRIE_NODES_CACHED, TRIE_NODE_BYTES_MAX)
        self._accounts: dict[bytes, Account] = {}
        self._bodies: dict[bytes, Body] = {}
        self._codes = Preimages(messages.CODES_KNOWN_MAX, CODE_BYTES_MAX)
        self._calling = asyncio.Semaphore(QUERIES_OPEN)

    async def read_ahead(self, block: bytes, account: bytes) -> None:
        """Try to cache a block's header and an account's proof, which includes the top of the trie.

        Nothing is decoded or believed here, so the block need not be confirmed.
        """
        if block in self._headers.by_hash:
            return
        payload, witness = await asyncio.gather(
            self._nodes.hint(messages.GetPayload(block), Payload),
            self._nodes.hint(messages.GetAccount(block, account, []), Witness),
        )
        if payload is not None:
            self._headers.add([payload.header])
        if witness is not None:
            self._trie.add(witness.nodes)

    async def header(self, block: bytes) -> Header:
        """Return the payload header with a hash."""

        def check(answer: Payload) -> bytes:
            if keccak256(answer.header) != block:
                raise FalseProof(f"it sent another header for block 0x{block.hex()}")
            return answer.header

        if (found := self._headers.by_hash.get(block)) is None:
            found = await self._nodes.prove(messages.GetPayload(block), Payload, check)
            self._headers.add([found])
        return decode_header(found)

    async def header_at(self, chain: HeaderChain, number: int) -> Header | None:
        """Return a confirmed block's header; None if the block is too new, or too old to prove."""
        age = chain.confirmed.height - number
        if number < 0 or age < 0:
            return None
        if (link := chain.at(number)) is not None:
            return await self.header(link.payload_hash)
        if age > HISTORY_BLOCKS:
            return None
        head = await self.header(chain.confirmed.payload_hash)
        slot = (number % HISTORY_BLOCKS).to_bytes(32)
        _, (block,) = await self._state(head, BLOCK_HASHES, [slot])
        return await self.header(block) if any(block) else None

    async def account(self, header: Header, address: bytes) -> Account:
        """Return an account after a block."""
        key = header.hash + address
        found = self._accounts.get(key) or (await self._state(header, address, []))[0]
        return _keep(self._accounts, key, found, CACHED)

    async def _state(self, header: Header, address: bytes, slots: list[bytes]) -> tuple[Account, list[bytes]]:
        def check(answer: Witness) -> tuple[tuple[Account, list[bytes]], Witness]:
            try:
                return verify_state_proof(header.state_root, address, slots, answer.nodes), answer
            except InvalidProof:
                raise FalseProof(
                    f"its proof of 0x{address.hex()} does not fit block {header.number}"
                ) from None

        with suppress(InvalidProof):
            return verify_state_proof(header.state_root, address, slots, self._trie.all())
        query = messages.GetAccount(header.hash, address, slots)
        state, witness = await self._nodes.prove(query, Witness, check)
        self._trie.add(witness.nodes)
        return state

    # ------------------------------------------------------------ calls

    async def call(self, header: Header, sender: bytes, to: bytes, data: bytes, value: int) -> bytes:
        """Run a call on this machine and return its output, or raise `CallReverted`."""
        # Calls wait here and not for a node, so that they can use the proofs of those before them.
        async with self._calling:
            result, _ = await self._execute(header, sender, to, data, value)
        return result.output

    async def estimate_gas(self, header: Header, sender: bytes, to: bytes, data: bytes, value: int) -> int:
        """Return a gas limit with which a call succeeds on this machine, or raise `CallReverted`."""
        result, run = await self._execute(header, sender, to, data, value)
        # A contract can read the fees, so the transaction's own come first. But the witness is that of a call
        # without fees, and the sender may be unable to pay them.
        for base_fee in (header.next_base_fee(), 0):
            gas = result.gas_used
            while gas < CALL_GAS:
                # With too little gas, a call may take a path that the witness does not cover.
                with suppress(InvalidProof, InvalidTransaction):
                    if (await asyncio.to_thread(run, gas, base_fee)).status == "success":
                        return gas
                gas += gas // 8
        return CALL_GAS

    async def _execute(
        self, header: Header, sender: bytes, to: bytes, data: bytes, value: int
    ) -> tuple[CallResult, Callable[[int, int], CallResult]]:
        """Return a successful result, and a function that repeats it with a gas limit and a base fee."""
        if len(data) > TRANSACTION_BYTES_MAX:
            raise TransactionRefused(
                f"the call has {len(data)} bytes, and the limit is {TRANSACTION_BYTES_MAX}"
            )
        if value and value > (await self.account(header, sender)).balance:
            raise TransactionRefused("the account has less than the transaction's value")
        codes = dict(self._codes.by_hash)
        query = messages.GetCall(header.hash, sender, to, data, value.to_bytes(32), list(codes))

        def run(witness: Witness, gas: int, base_fee: int = 0) -> CallResult:
            request = json.loads(query.request()) | {"gasPrice": hex(base_fee)}
            return self._verifier.call(
                header.rlp(),
                json.dumps(request).encode(),
                witness.nodes,
                [*codes.values(), *witness.codes],
                gas_cap=gas,
                block_overrides=base_fee_override(base_fee),
            )

        def check(witness: Witness) -> tuple[CallResult, Witness]:
            try:
                return run(witness, CALL_GAS), witness
            except InvalidProof:
                raise FalseProof(f"its state of 0x{to.hex()} does not fit block {header.number}") from None
            except InvalidTransaction as error:
                raise TransactionRefused(f"the call is invalid: {error.args[-1]}") from None

        proven = None
        with suppress(FalseProof):
            proven = await asyncio.to_thread(check, Witness(self._trie.all(), []))
        if proven is None:
            result, witness = await self._nodes.prove(query, Witness, check)
            self._trie.add(witness.nodes)
            self._codes.add(witness.codes)
        else:
            result, witness = proven
        if result.status != "success":
            raise CallReverted(revert_reason(result.output) or result.error or "execution reverted")
        return result, partial(run, witness)

    # ------------------------------------------------------------ receipts

    async def receipt(self, header: Header, transaction: Transaction) -> TransactionResult | None:
        """Return a transaction's result in a block, or None if the block does not contain it."""

        def check(body: Body) -> Body:
            if not _has_root(body.transactions, header.transactions_root):
                raise FalseProof(f"its transactions do not fit block {header.number}")
            if not _has_root(body.receipts, header.receipts_root):
                raise FalseProof(f"its receipts do not fit block {header.number}")
            return body

        block = Hash32(header.hash)
        name = Hash32(transaction.hash)
        if (body := self._bodies.get(block)) is None:
            body = await self._nodes.prove(messages.GetBody(block), Body, check)
        _keep(self._bodies, block, body, BODIES_CACHED)
        if transaction.raw not in body.transactions:
            return None
        index = body.transactions.index(transaction.raw)
        status, total, _, logs = _receipt_fields(body.receipts[index])
        before = _receipt_fields(body.receipts[index - 1])[1] if index else b""
        gas = int.from_bytes(total) - int.from_bytes(before)
        base_fee = header.base_fee_per_gas
        fee = Wei(gas * (base_fee + (transaction.effective_tip(base_fee) or 0)))
        events = tuple(EventLog(at, tuple(topics), data, header.number, name) for at, topics, data in logs)
        return TransactionResult(name, header.number, block, bool(status), gas, fee, events)


def _has_root(items: Sequence[bytes], root: bytes) -> bool:
    keyed = [(rlp.encode(rlp.integer_to_bytes(index)), item) for index, item in enumerate(items)]
    return all(items) and trie_root(keyed) == root


def _receipt_fields(receipt: bytes) -> Any:
    is_typed = receipt[0] < 0x80
    return rlp_decode(receipt[1:] if is_typed else receipt)


def _keep(cache: dict[bytes, _T], key: bytes, value: _T, size: int) -> _T:
    cache[key] = value
    if len(cache) > size:
        del cache[next(iter(cache))]
    return value


class Preimages:
    """The most recently added byte strings by their hashes: at most `count`, each of at most `bytes_max`.

    They need no trust, because a reader reaches them only from the hash of a trusted block.
    """

    def __init__(self, count: int, bytes_max: int) -> None:
        self.by_hash: dict[bytes, bytes] = {}
        self._count = count
        self._bytes_max = bytes_max

    def add(self, items: Sequence[bytes]) -> None:
        """Add items, or renew them, and forget the oldest ones."""
        for item in items[: self._count]:
            if len(item) <= self._bytes_max:
                name = keccak256(item)
                self.by_hash.pop(name, None)
                self.by_hash[name] = item
        for oldest in list(self.by_hash)[: -self._count]:
            del self.by_hash[oldest]

    def all(self) -> list[bytes]:
        """Return a copy, which another thread may read."""
        return list(self.by_hash.values())
