"""The `ChainAccess` interface: read contracts, send transactions and follow the head.

Both sides of the market access the chain only through it. A miner reads its node's state
(`noria.node.services.market_access`). A requester calls a node over JSON-RPC, or verifies proofs from peers
(`noria.account.providers`).
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Protocol, runtime_checkable

from noria.primitives.errors import Error
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Hash32, Wei


class ChainAccessError(Error):
    """A request to the chain failed.

    Attributes
    ----------
    is_final
        Whether the node gave a definitive answer. If False, a retry may succeed.
    oldest_block
        The first block that the node keeps, if it has removed the requested one. Otherwise None.
    """

    is_final: bool = False
    oldest_block: int | None = None


class NotANode(ChainAccessError):
    """The server does not answer like a Noria node."""


class CallReverted(ChainAccessError):
    """A call reverted. The message holds the contract's revert reason.

    Attributes
    ----------
    output
        The revert data. None if the call halted, or the node does not report it.
    """

    is_final = True

    def __init__(self, message: str, output: bytes | None = None) -> None:
        super().__init__(message)
        self.output = output

    @property
    def reason(self) -> str:
        """The contract's exact reason, without the words that a node's JSON-RPC puts before it."""
        return str(self).removeprefix("execution reverted: ")


class TransactionRefused(ChainAccessError):
    """The mempool rejected a transaction, for example for a wrong nonce, a low fee or lack of funds."""

    is_final = True


class TooMuchState(TransactionRefused):
    """The transaction reads more state than the proof of a child's block can hold."""

    KIND = "too-much-state"


class InsufficientFunds(TransactionRefused):
    """The account has less than the transaction needs; the message gives both amounts."""


@dataclass(frozen=True, slots=True)
class Head:
    """The head block of the chain.

    Attributes
    ----------
    number, hash
        Number and hash of the execution payload.
    timestamp
        Start of the block's slot in Unix seconds.
    base_fee
        Base fee in wei per gas.
    """

    number: int
    hash: Hash32
    timestamp: int
    base_fee: int


@dataclass(frozen=True, slots=True)
class EventLog:
    """A log entry emitted by a contract."""

    address: Address
    topics: tuple[Hash32, ...]
    data: bytes
    block_number: int
    transaction: Hash32


@dataclass(frozen=True, slots=True)
class TransactionResult:
    """The outcome of a transaction on the canonical chain.

    Attributes
    ----------
    ok
        Whether the transaction succeeded.
    fee
        Gas used times gas price, in wei.
    """

    transaction: Hash32
    block_number: int
    block_hash: Hash32
    ok: bool
    gas_used: int
    fee: Wei
    logs: tuple[EventLog, ...]


@dataclass(frozen=True, slots=True)
class MinerContact:
    """The network location of a miner's node.

    Attributes
    ----------
    peer
        The miner's registered peer id.
    addresses
        Multiaddresses known to the queried node; may be empty.
    relays
        Multiaddresses of the relays that lead to the miner, each with the relay's peer id.
    """

    peer: str
    addresses: tuple[str, ...]
    relays: tuple[str, ...] = ()


class ChainAccess(Protocol):
    """A client's view of a chain. All methods raise `ChainAccessError` if the chain is unavailable."""

    @property
    def chain_id(self) -> int:
        """The EIP-155 chain id."""
        ...

    @property
    def genesis_root(self) -> Hash32:
        """The hash that identifies the chain (protocol 1)."""
        ...

    async def head(self) -> Head:
        """Return the head."""
        ...

    async def wait_head(self, after: int, timeout_seconds: float) -> Head:
        """Wait until the head's number exceeds ``after`` or the timeout expires; return the head."""
        ...

    async def finalised_number(self) -> int:
        """Return the number of the last final block."""
        ...

    async def call(self, to: Address, data: bytes, *, sender: Address | None = None, value: int = 0) -> bytes:
        """Call a contract on the head state; raise `CallReverted` if it reverts."""
        ...

    async def estimate_gas(self, sender: Address, to: Address, data: bytes, value: int) -> int:
        """Return the gas that a transaction would need; raise `CallReverted` if it would fail."""
        ...

    async def send(self, raw: bytes) -> Hash32:
        """Send a signed transaction (idempotent); raise `TransactionRefused` if the node rejects it."""
        ...

    async def result(self, transaction: Hash32) -> TransactionResult | None:
        """Return the outcome of a transaction, or None if it is not on the canonical chain."""
        ...

    async def logs(
        self,
        addresses: Sequence[Address],
        topics: Sequence[Sequence[Hash32] | None],
        first: int,
        last: int,
    ) -> list[EventLog]:
        """Return events of blocks ``first`` to ``last``, in order; topics as in ``eth_getLogs``."""
        ...

    async def nonce(self, account: Address) -> int:
        """Return the next nonce, counting transactions in the mempool."""
        ...

    async def balance(self, account: Address) -> Wei:
        """Return an account's balance."""
        ...

    async def tip(self) -> int:
        """Return a suggested priority fee in wei per gas, at most the base fee or else 1 gwei."""
        ...

    async def contact(self, miner: Address) -> MinerContact | None:
        """Return the network location of a miner, or None if it is not registered."""
        ...


@runtime_checkable
class TrailingAccess(Protocol):
    """A view whose head trails the newest block, as that of a light client does."""

    @property
    def confirmation_blocks(self) -> int:
        """How many blocks must follow a block before this view shows it."""
        ...

    @property
    def confirmation_seconds(self) -> int:
        """The usual time for that many blocks."""
        ...


@runtime_checkable
class RestingAccess(Protocol):
    """A view that uses the network even between reads. A light client has such a view."""

    def rest(self, seconds: float) -> None:
        """Stop following the chain until the next read, which catches up. It comes within about `seconds`."""
        ...


@runtime_checkable
class UnlockingAccess(Protocol):
    """A view that can free the money in this machine's lingering jobs, which stay open for a next script."""

    def unlocking(self, key: PrivateKey, needed: int) -> AbstractAsyncContextManager[None]:
        """Close these jobs and wait for their refunds, if the account would have less than `needed` wei.

        The account's other payments on this machine wait until the context ends.
        """
        ...


@runtime_checkable
class WitnessAccess(Protocol):
    """A view that can tell how much state a call reads, which limits a child's transactions."""

    async def witness_bytes(self, to: Address, data: bytes, limit: int) -> int:
        """Estimate the trie nodes and the code that a call reads on the head state, up to `limit` bytes."""
        ...


class HistoryAccess(ChainAccess, Protocol):
    """A view of a chain that also reads earlier blocks."""

    async def block(self, number: int) -> Head | None:
        """Return a block of the canonical chain, or None if the node does not have it."""
        ...


class AccountAccess(HistoryAccess, Protocol):
    """A view that tells how far an account's transactions have come."""

    async def mined_nonce(self, account: Address) -> int:
        """Return how many transactions of an account are in blocks up to the head."""
        ...

    async def final_nonce(self, account: Address) -> int:
        """Return how many transactions of an account are in final blocks."""
        ...


class ParentAccess(HistoryAccess, Protocol):
    """A view of the main chain from which a child chain can be rebuilt."""

    async def raw_header(self, number: int) -> bytes | None:
        """Return the RLP of a canonical block's header, or None if the node does not have it."""
        ...

    async def code(self, account: Address) -> bytes:
        """Return an account's code."""
        ...

    async def mined_nonce(self, account: Address) -> int:
        """Return how many transactions of an account are in blocks."""
        ...
