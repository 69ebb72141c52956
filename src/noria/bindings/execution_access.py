"""Implements `noria.bindings.access.ChainAccess` directly on an execution chain in this process."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar

import msgspec

from noria._core import (
    CallResult,
    Header,
    InvalidRequest,
    InvalidTransaction,
    NoriaError,
    UnknownBlock,
    rlp_decode,
    rlp_encode,
)
from noria.bindings.access import (
    CallReverted,
    ChainAccessError,
    EventLog,
    Head,
    MinerContact,
    TooMuchState,
    TransactionRefused,
    TransactionResult,
)
from noria.bindings.access_json import LogJson, ReceiptJson, call_object, decode_log, decode_receipt
from noria.execution.chain import ExecutionChain
from noria.execution.estimates import GasEstimator
from noria.execution.fees import TIP_BLOCKS, TIP_PERCENTILE, capped_tip, suggested_tip
from noria.execution.mempool.admission import Outcome
from noria.execution.mempool.rejections import RejectedTransaction
from noria.execution.moments import BlockMoment
from noria.execution.reverts import revert_reason
from noria.primitives.concurrency.subscriptions import SubscriptionClosed
from noria.primitives.hashes import keccak256
from noria.primitives.types import Address, Hash32, Wei

GAS_CAP: Final = 50_000_000
LOGS_MAX: Final = 10_000
KNOWN: Final = "already-known"
TIP_MIN: Final = 1
"""The tip in wei per gas while blocks are not full."""
FULL_NUMERATOR: Final = 3
FULL_DENOMINATOR: Final = 4
"""A block counts as full from this fraction of its gas limit: a large transaction may not have fitted."""


_T = TypeVar("_T")
_LOGS: Final = msgspec.json.Decoder(list[LogJson])
_RECEIPT: Final = msgspec.json.Decoder(ReceiptJson)


class ExecutionAccess:
    """Reads a chain's engine, and submits to its mempool. It knows no consensus and no peers."""

    def __init__(self, execution: ExecutionChain) -> None:
        self._execution = execution
        self._engine = execution.engine
        self._tip: tuple[bytes, int] | None = None

    @property
    def chain_id(self) -> int:
        """The EIP-155 chain id."""
        return self._engine.chain_id

    @property
    def genesis_root(self) -> Hash32:
        """The hash that identifies the chain."""
        return Hash32(self._engine.genesis_hash)

    # ------------------------------------------------------------ heads

    async def head(self) -> Head:
        """Return the head."""
        return head_of(self._execution.head)

    async def block(self, number: int) -> Head | None:
        """Return a block of the canonical chain, or `None` if the node does not have it."""
        found = self._canonical(number, self._engine.header)
        return found and head_of(found)

    async def raw_header(self, number: int) -> bytes | None:
        """Return the RLP of a canonical block's header, or `None` if the node does not have it."""
        block = self._canonical(number, self._engine.block_rlp)
        return block and rlp_encode(rlp_decode(block)[0])

    def _canonical(self, number: int, read: Callable[[bytes], _T | None]) -> _T | None:
        try:
            block_hash = self._engine.canonical_hash(number)
            return None if block_hash is None else read(block_hash)
        except UnknownBlock:
            return None

    async def wait_head(self, after: int, timeout_seconds: float) -> Head:
        """Return the head once its number exceeds ``after``, or the current head on timeout."""
        try:
            async with (
                asyncio.timeout(timeout_seconds),
                self._execution.events.subscribe_heads() as heads,
            ):
                while self._execution.head.number <= after:
                    await heads.get()
        except TimeoutError:
            pass
        except SubscriptionClosed as closed:
            if closed.reason != "slow-subscriber":
                raise ChainAccessError(f"this node's chain has stopped: {closed.reason}") from closed
        return await self.head()

    async def finalised_number(self) -> int:
        """Return the head's number, because an execution chain alone has no other finality."""
        return self._execution.head.number

    # ------------------------------------------------------------ calls

    async def call(self, to: Address, data: bytes, *, sender: Address | None = None, value: int = 0) -> bytes:
        """Call a contract in the head's state. Raise `CallReverted` if the call fails."""
        request = _request(sender, to, data, value)
        result = await self._read_head(self._engine.call, request, gas_cap=GAS_CAP)
        if result.status != "success":
            raise _refused(result)
        return bytes(result.output)

    async def estimate_gas(self, sender: Address, to: Address, data: bytes, value: int) -> int:
        """Return the gas that a transaction would need; raise `CallReverted` if it would fail."""
        request = _request(sender, to, data, value)
        block = self._state_block()
        moments = [BlockMoment.of(block)]
        estimator = GasEstimator(
            self._engine, block.hash, block, moments, block.next_base_fee(), TIP_MIN, GAS_CAP
        )
        try:
            gas, result = await self._read(estimator.estimate, request)
        except InvalidRequest as error:
            raise TransactionRefused(f"this node rejected a transaction: {error}") from None
        if not gas:
            raise _refused(result)
        return int(gas)

    async def witness_bytes(self, to: Address, data: bytes, limit: int) -> int:
        """Return the size of the trie nodes and the code that a call reads, up to `limit` bytes."""
        request = _request(None, to, data, 0)
        read = self._engine.call_witness
        try:
            nodes, codes = await self._read_head(read, request, gas_cap=GAS_CAP, max_bytes=limit)
        except InvalidRequest:
            return limit
        return min(sum(map(len, [*nodes, *codes])), limit)

    # ------------------------------------------------------------ transactions

    async def send(self, raw: bytes) -> Hash32:
        """Submit a signed transaction. Raise `TransactionRefused` on rejection; a duplicate succeeds."""
        try:
            (outcome,) = await self._submit([raw])
        except NoriaError as error:
            raise ChainAccessError(f"this node's chain is not accepting transactions: {error}") from error
        if not isinstance(outcome, RejectedTransaction):
            return Hash32(outcome)
        if outcome.kind == KNOWN:
            return keccak256(raw)
        refusal = TooMuchState if outcome.kind == TooMuchState.KIND else TransactionRefused
        raise refusal(f"the transaction was rejected: {outcome.message}")

    async def result(self, transaction: Hash32) -> TransactionResult | None:
        """Return a transaction's result, or `None` if it is not in the canonical chain."""
        location = await self._read(self._engine.transaction_location, transaction)
        if location is None:
            return None
        found = await self._read(self._engine.receipt_json, location[0], location[2])
        return None if found is None else decode_receipt(_RECEIPT.decode(found))

    async def logs(
        self,
        addresses: Sequence[Address],
        topics: Sequence[Sequence[Hash32] | None],
        first: int,
        last: int,
    ) -> list[EventLog]:
        """Return events of blocks ``first`` to ``last``, in order; topics as in ``eth_getLogs``."""
        last = min(last, self._execution.head.number)
        first = max(first, self._engine.first_block)
        if first > last:
            return []
        read = self._engine.logs_range_json
        try:
            found = await self._read(read, first, last, list(addresses), list(topics), LOGS_MAX)
        except InvalidRequest as error:
            raise ChainAccessError(
                f"blocks {first} to {last} have too many matching events: {error}"
            ) from error
        return [decode_log(entry) for entry in _LOGS.decode(found)]

    # ------------------------------------------------------------ accounts

    async def nonce(self, account: Address) -> int:
        """Return the next nonce, counting pending transactions in the mempool."""
        return self._execution.mempool.pending_nonce(account, await self.mined_nonce(account))

    async def mined_nonce(self, account: Address) -> int:
        """Return how many transactions of an account are in blocks."""
        return int((await self._read_head(self._engine.account, account)).nonce)

    async def balance(self, account: Address) -> Wei:
        """Return an account's balance."""
        return Wei((await self._read_head(self._engine.account, account)).balance)

    async def code(self, account: Address) -> bytes:
        """Return an account's code."""
        return bytes(await self._read_head(self._engine.code, account))

    async def tip(self) -> int:
        """Return a priority fee that gets a transaction included soon, in wei per gas.

        A miner's transactions can wait a block or two. It offers the usual tip only if a recent block was
        full, and the minimum otherwise.
        """
        head = self._execution.head
        if self._tip is None or self._tip[0] != head.hash:
            count = min(TIP_BLOCKS, head.number + 1)
            history = await self._read(self._engine.fee_history, head.hash, count, [TIP_PERCENTILE])
            tip = suggested_tip(history) if _is_crowded(history) else TIP_MIN
            self._tip = (head.hash, capped_tip(tip, head.base_fee_per_gas))
        return self._tip[1]

    async def contact(self, miner: Address) -> MinerContact | None:
        """Return `None`, because no miner can be reached."""
        return None

    async def _submit(self, raws: Sequence[bytes]) -> list[Outcome]:
        return await self._execution.submit(raws)

    async def _read_head(self, function: Any, *arguments: Any, **named: Any) -> Any:
        return await self._read(function, self._state_block().hash, *arguments, **named)

    def _state_block(self) -> Header:
        return self._execution.head

    async def _read(self, function: Any, *arguments: Any, **named: Any) -> Any:
        """Query the engine in a thread."""
        try:
            return await self._execution.read(lambda: function(*arguments, **named))
        except InvalidRequest:
            raise
        except InvalidTransaction as error:
            raise TransactionRefused(f"this node rejected a transaction: {error.args[-1]}") from None
        except (NoriaError, RuntimeError) as error:
            raise ChainAccessError(f"this node's chain cannot be read: {error}") from error


def head_of(header: Header) -> Head:
    """Describe a block by its header."""
    return Head(header.number, Hash32(header.hash), header.timestamp, header.next_base_fee())


def _is_crowded(history: Sequence[tuple[Header, Sequence[int]]]) -> bool:
    """Return whether any of these blocks was full."""
    return any(
        header.gas_used * FULL_DENOMINATOR >= header.gas_limit * FULL_NUMERATOR for header, _ in history
    )


def _request(sender: Address | None, to: Address, data: bytes, value: int) -> bytes:
    return json.dumps(call_object(sender, to, data, value)).encode()


def _refused(result: CallResult) -> ChainAccessError:
    if result.status == "revert":
        return CallReverted(
            revert_reason(result.output) or "execution reverted without a reason", result.output
        )
    return CallReverted(result.error or result.status)
