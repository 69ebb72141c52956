"""`noria.bindings.access.ChainAccess` over JSON-RPC.

All calls share one persistent WebSocket, so they need no handshake, and the node pushes new heads. The next
call reopens a lost connection, to another node of the same chain if one is known.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager, ExitStack, suppress
from dataclasses import dataclass
from typing import Any, Final, Self

import msgspec

from noria.account.providers.node_errors import NO_METHOD, CallFailed, NodeUnreachable, WrongNetwork
from noria.account.providers.node_socket import NodeSocket
from noria.account.providers.node_url import WAIT_SECONDS, socket_url
from noria.bindings.access import (
    ChainAccessError,
    EventLog,
    Head,
    MinerContact,
    NotANode,
    TooMuchState,
    TransactionRefused,
    TransactionResult,
)
from noria.bindings.access_json import (
    LogJson,
    ReceiptJson,
    call_object,
    decode_bytes,
    decode_log,
    decode_number,
    decode_receipt,
)
from noria.execution.fees import DEFAULT_TIP, capped_tip
from noria.primitives.concurrency.staggered import AllFailed, first_success
from noria.primitives.hashes import keccak256
from noria.primitives.keys import PrivateKey
from noria.primitives.types import HASH_BYTES, Address, Hash32, Wei
from noria.primitives.voice import LOGGER

CONNECT_SECONDS: Final = 10.0
PING_SECONDS: Final = 20.0
FAILOVER_PING_SECONDS: Final = 3.0
"""Ping interval and timeout if another node can take over."""
REPEATS_MAX: Final = 2
"""How often a call is repeated on another node."""
STALE_SLOTS: Final = 30
BEHIND_SECONDS: Final = 2.0
"""Head start of the other nodes over one that lags, or whose head is older than `STALE_SLOTS`."""
CALLS_MAX: Final = 24
"""Maximum number of concurrent calls. A node handles 32 per connection."""
ADDRESSES_MAX: Final = 32
"""Maximum number of addresses used per miner."""
NAMES_MAX: Final = 1_000
FACTS_BYTES: Final = 1 << 20
"""Room for ten times as many programs. The facts of a stranger's node stay in memory too."""
TOUCHED_MAX: Final = 1_000
"""So many accounts, and slots of each, count towards a call's witness."""


@dataclass(frozen=True, slots=True)
class ChainFacts:
    """A chain's identity and parameters, from ``noria_parameters``.

    Attributes
    ----------
    chain_id, genesis_root
        Identify the chain.
    parameters
        Protocol parameters by their names in the chain specification.
    programs
        Ids of the pinned programs by name.
    input_limit
        See `weight_bytes`; None on a chain without a market.
    is_group
        Whether the chain is a group's.
    """

    chain_id: int
    genesis_root: Hash32
    parameters: dict[str, int]
    programs: dict[str, Hash32]
    input_limit: int | None = None
    is_group: bool = False

    @property
    def weight_bytes(self) -> int:
        """The longest input that a certificate can show, in a job that is opened now."""
        return self.input_limit or self.number("input_bytes_max")

    @property
    def epoch_seconds(self) -> int:
        """The length of an epoch."""
        return self.number("epoch_slots") * self.number("slot_seconds")

    def number(self, name: str) -> int:
        """Return a parameter; raise `NotANode` if the node did not report it."""
        try:
            return self.parameters[name]
        except KeyError:
            raise NotANode(f"the node has no parameter {name!r}: it is older than this client") from None


class _HeaderJson(msgspec.Struct):
    """The fields of a block from ``eth_getBlockByNumber`` that make a `Head`."""

    number: str
    hash: str
    timestamp: str
    baseFeePerGas: str


class _BlockNumberJson(msgspec.Struct):
    """A block of which only the number is needed."""

    number: str


class _Contact(msgspec.Struct):
    """The answer to ``noria_contact``: how to reach a miner."""

    peer: str
    addresses: list[str]
    relays: tuple[str, ...] = ()


class _AccessListEntry(msgspec.Struct):
    """An account that a call touches, with its storage slots."""

    address: str
    storageKeys: list[str]


class _AccessList(msgspec.Struct):
    """The answer to ``eth_createAccessList``."""

    accessList: list[_AccessListEntry]


class _SlotProofJson(msgspec.Struct):
    """The trie nodes that prove one storage slot."""

    proof: list[str]


class _AccountProofJson(msgspec.Struct):
    """The answer to ``eth_getProof``."""

    accountProof: list[str]
    storageProof: list[_SlotProofJson]


class _ParametersJson(msgspec.Struct):
    """The answer to ``noria_parameters``, from which `ChainFacts` is made."""

    chainId: int | str
    genesisRoot: str
    parameters: dict[str, int]
    programs: dict[str, str] = {}
    inputLimit: int | None = None
    isGroup: bool = False


class RpcAccess:
    """A JSON-RPC client for a node. Call `start`, or use it as an asynchronous context manager.

    It belongs to the event loop on which it was started.

    Parameters
    ----------
    url
        ``http://host:port``, or ``https``, ``ws``, ``wss``. The attribute `url` names the node in use.
    others
        Further nodes of the same network, best first.
    genesis_root
        The chain that every node must follow. It defaults to the chain of the first node that answers.

    Raises
    ------
    InvalidUrl
        If the URL is malformed.

    Examples
    --------
    >>> async def example() -> int:
    ...     async with RpcAccess("http://127.0.0.1:8545") as access:
    ...         return (await access.head()).number
    """

    def __init__(self, url: str, *others: str, genesis_root: bytes | None = None) -> None:
        self.url = url
        self._urls: list[str] = []
        self.add_nodes((url, *others))
        self._genesis_root = genesis_root
        self._ping_seconds = FAILOVER_PING_SECONDS if others or genesis_root else PING_SECONDS
        self._socket: NodeSocket | None = None
        self._connecting = asyncio.Lock()
        self._slots = asyncio.Semaphore(CALLS_MAX)
        self._head: Head | None = None
        self._heads = asyncio.Condition()
        self._facts: ChainFacts | None = None

    async def start(self) -> Self:
        """Connect and read the chain's identity and parameters.

        Raises
        ------
        NodeUnreachable, NotANode
            If the server does not answer or is not a Noria node.
        """
        await self._connected()
        return self

    def add_nodes(self, urls: Sequence[str]) -> None:
        """Add nodes of the same network to fail over to, or raise `InvalidUrl`."""
        for url in urls:
            socket_url(url)
        self._urls = list(dict.fromkeys([*self._urls, *urls]))

    async def close(self) -> None:
        """Close the connection."""
        socket = self._socket
        self._socket = None
        if socket is not None:
            await socket.close()

    async def __aenter__(self) -> Self:
        try:
            return await self.start()
        except BaseException:
            await self.close()
            raise

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    @property
    def facts(self) -> ChainFacts:
        """The chain's identity and parameters; available after `start`."""
        if self._facts is None:
            raise ChainAccessError("this access has not been started: await start() first")
        return self._facts

    @property
    def chain_id(self) -> int:
        """The chain's EIP-155 id."""
        return self.facts.chain_id

    @property
    def genesis_root(self) -> Hash32:
        """The hash that identifies the chain."""
        return self.facts.genesis_root

    # ------------------------------------------------------------ as ChainAccess

    async def head(self) -> Head:
        """Return the head."""
        before = self._head
        head = _head(await self.ask("eth_getBlockByNumber", "latest", False, kind=_HeaderJson))
        async with self._heads:
            # A head that has arrived meanwhile may be newer, and the node would not announce it again.
            if self._head is before:
                self._head = head
                self._heads.notify_all()
        return head

    async def block(self, number: int) -> Head | None:
        """Return a block of the canonical chain, or None if the node does not have it."""
        try:
            found = await self.ask("eth_getBlockByNumber", hex(number), False, kind=_HeaderJson | None)
        except CallFailed:
            return None  # The node has pruned it.
        return None if found is None else _head(found)

    async def raw_header(self, number: int) -> bytes | None:
        """Return the RLP of a canonical block's header, or None if the node does not have it."""
        try:
            found = await self.ask("debug_getRawHeader", hex(number), kind=str | None)
        except CallFailed as error:
            if error.code == NO_METHOD:
                raise
            return None
        return None if found is None else decode_bytes(found)

    async def wait_head(self, after: int, timeout_seconds: float) -> Head:
        """Return the head once its number exceeds ``after``, or the current head after the timeout."""
        if self._head is None or not self._is_connected:
            await self.head()
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_seconds), self._heads:
                await self._heads.wait_for(
                    lambda: not self._is_connected or (self._head is not None and self._head.number > after)
                )
        head = self._head
        return head if head is not None and head.number > after else await self.head()

    @property
    def is_group(self) -> bool:
        """Whether the chain is a group's."""
        return self.facts.is_group

    async def finalised_number(self) -> int:
        """Return the number of the last final block."""
        found = await self.ask("eth_getBlockByNumber", "finalized", False, kind=_BlockNumberJson)
        return decode_number(found.number)

    async def call(self, to: Address, data: bytes, *, sender: Address | None = None, value: int = 0) -> bytes:
        """Call a contract in the head's state; raise `CallReverted` if it refuses."""
        request = call_object(sender, to, data, value)
        return decode_bytes(await self.ask("eth_call", request, "latest", kind=str))

    async def estimate_gas(self, sender: Address, to: Address, data: bytes, value: int) -> int:
        """Return the gas that a transaction would need; raise `CallReverted` if it would fail."""
        return await self._number("eth_estimateGas", call_object(sender, to, data, value))

    async def witness_bytes(self, to: Address, data: bytes, limit: int) -> int:
        """Estimate the state that a call reads, up to `limit` bytes. All code of a touched account counts."""
        request = call_object(None, to, data, 0)
        listed = await self.ask("eth_createAccessList", request, "latest", kind=_AccessList)
        slots = {request["to"]: []} | {each.address: each.storageKeys for each in listed.accessList}
        items: set[str] = set()
        size = 0
        for address, keys in itertools.islice(slots.items(), TOUCHED_MAX):
            found = await self.ask(
                "eth_getProof", address, keys[:TOUCHED_MAX], "latest", kind=_AccountProofJson
            )
            items.update(found.accountProof, *(each.proof for each in found.storageProof))
            items.add(await self.ask("eth_getCode", address, "latest", kind=str))
            if (size := sum(len(each) // 2 for each in items)) >= limit:
                break
        return min(size, limit)

    async def send(self, raw: bytes) -> Hash32:
        """Send a signed transaction; raise `TransactionRefused` if it is rejected. Resending is harmless."""
        try:
            sent = await self.ask("eth_sendRawTransaction", "0x" + raw.hex(), kind=str)
        except CallFailed as error:
            if error.is_known:
                return keccak256(raw)
            if not error.is_final:
                raise
            is_heavy = isinstance(error.data, dict) and error.data.get("kind") == TooMuchState.KIND
            refusal = TooMuchState if is_heavy else TransactionRefused
            raise refusal(f"the node rejected a transaction: {error.reason}") from None
        return Hash32(decode_bytes(sent, HASH_BYTES))

    async def send_all(self, raws: Sequence[bytes]) -> list[ChainAccessError | None]:
        """Send transactions in one request, and return each one's error, or None if it is accepted."""
        answers: dict[int, ChainAccessError | None] = {}
        silence: ChainAccessError = NodeUnreachable(f"{self.url} did not answer within {WAIT_SECONDS:g} s")
        arguments = ["0x" + raw.hex() for raw in raws]
        try:
            with suppress(TimeoutError):
                async with self._slots, asyncio.timeout(WAIT_SECONDS):
                    socket = await self._connected()
                    async for index, failure in socket.ask_each("eth_sendRawTransaction", arguments):
                        answers[index] = None if failure is None or failure.is_known else failure
        except ChainAccessError as error:
            silence = NodeUnreachable(str(error))
        return [answers.get(index, silence) for index in range(len(raws))]

    async def result(self, transaction: Hash32) -> TransactionResult | None:
        """Return a transaction's result; None unless it is in a canonical block."""
        found = await self.ask("eth_getTransactionReceipt", "0x" + transaction.hex(), kind=ReceiptJson | None)
        return None if found is None else decode_receipt(found)

    async def logs(
        self,
        addresses: Sequence[Address],
        topics: Sequence[Sequence[Hash32] | None],
        first: int,
        last: int,
    ) -> list[EventLog]:
        """Return events of blocks ``first`` to ``last``, in order; topics as in ``eth_getLogs``."""
        wanted = {
            "address": ["0x" + address.hex() for address in addresses],
            "topics": [
                None if choices is None else ["0x" + topic.hex() for topic in choices] for choices in topics
            ],
            "fromBlock": hex(first),
            "toBlock": hex(last),
        }
        return [decode_log(each) for each in await self.ask("eth_getLogs", wanted, kind=list[LogJson])]

    async def nonce(self, account: Address) -> int:
        """Return the next nonce, counting pending transactions."""
        return await self._number("eth_getTransactionCount", "0x" + account.hex(), "pending")

    def unlocking(self, key: PrivateKey, needed: int) -> AbstractAsyncContextManager[None]:
        """See `UnlockingAccess`."""
        from noria.market.requester.lifecycle.unlocking import unlocking

        return unlocking(self, self.facts.parameters, key, needed)

    async def final_nonce(self, account: Address) -> int:
        """Return how many transactions of an account are in final blocks."""
        return await self._number("eth_getTransactionCount", "0x" + account.hex(), "finalized")

    async def mined_nonce(self, account: Address) -> int:
        """Return how many transactions of an account are in blocks."""
        return await self._number("eth_getTransactionCount", "0x" + account.hex(), "latest")

    async def balance(self, account: Address) -> Wei:
        """Return an account's balance."""
        return Wei(await self._number("eth_getBalance", "0x" + account.hex(), "latest"))

    async def code(self, account: Address) -> bytes:
        """Return an account's code."""
        return decode_bytes(await self.ask("eth_getCode", "0x" + account.hex(), "latest", kind=str))

    async def tip(self) -> int:
        """Return the suggested priority fee in wei per gas, as far as `capped_tip` allows."""
        asked = await self.asked_tip()
        return asked if asked <= DEFAULT_TIP else capped_tip(asked, (await self.head()).base_fee)

    async def asked_tip(self) -> int:
        """Return the node's suggestion without a limit. On a child chain, it is the operator's price."""
        return await self._number("eth_maxPriorityFeePerGas")

    async def contact(self, miner: Address) -> MinerContact | None:
        """Return a miner's peer id and addresses; None if it is not registered."""
        found = await self.ask("noria_contact", "0x" + miner.hex(), kind=_Contact | None)
        if found is None:
            return None
        return MinerContact(found.peer, tuple(found.addresses[:ADDRESSES_MAX]), found.relays[:ADDRESSES_MAX])

    # ------------------------------------------------------------ the connection

    async def ask(self, method: str, *params: object, kind: Any) -> Any:
        """Call a method and decode its result as type `kind`.

        Raises
        ------
        CallReverted
            If a contract reverted.
        CallFailed
            If the node returned another error.
        NodeUnreachable
            If the node did not answer.
        NotANode
            If the result has the wrong type.
        """
        socket = None
        try:
            async with self._slots, asyncio.timeout(WAIT_SECONDS):
                # Each call is a read or sends a signed transaction, so repeating it is harmless.
                for _ in range(min(len(self._urls) - 1, REPEATS_MAX)):
                    socket = await self._connected()
                    with suppress(NodeUnreachable):
                        return await socket.ask(method, *params, kind=kind)
                socket = await self._connected()
                return await socket.ask(method, *params, kind=kind)
        except TimeoutError:
            if socket is not None and len(self._urls) > 1:
                socket.abort()
            raise NodeUnreachable(f"{self.url} did not answer {method} within {WAIT_SECONDS:g} s") from None

    async def _number(self, method: str, *params: object) -> int:
        return decode_number(await self.ask(method, *params, kind=str))

    async def _connected(self) -> NodeSocket:
        async with self._connecting:
            if (current := self._socket) is not None and await current.is_alive():
                return current
            lost = None if self._socket is None else self.url
            # The node that was just lost is tried last.
            urls = sorted(self._urls, key=lambda url: url == lost)
            try:
                socket, facts = await first_success(
                    urls, self._open, ChainAccessError, discard=lambda opened: opened[0].abort()
                )
            except AllFailed as failed:
                if len(urls) == 1:
                    raise failed.errors[0] from failed.errors[0].__cause__
                raise NodeUnreachable(str(failed)) from failed
            if lost not in (None, socket.url):
                LOGGER.info("lost the node at %s; continuing with %s", lost, socket.url)
            self._socket = socket
            self.url = socket.url
            self._genesis_root = facts.genesis_root
            self._facts = self._facts or facts
            await socket.follow_heads(self._on_head)
            return socket

    async def _open(self, url: str) -> tuple[NodeSocket, ChainFacts]:
        """Connect to one node and check its chain."""
        with ExitStack() as on_failure:
            try:
                async with asyncio.timeout(CONNECT_SECONDS):
                    socket = await self._dial(url)
                    on_failure.callback(socket.abort)
                    found = await socket.ask("noria_parameters", kind=_ParametersJson, max_bytes=FACTS_BYTES)
                    facts = _facts(found)
                    if self._genesis_root not in (None, facts.genesis_root):
                        raise WrongNetwork(f"the node at {url} belongs to another network")
                    if len(self._urls) > 1:
                        await self._wait_if_behind(socket, facts)
            except TimeoutError:
                raise NodeUnreachable(
                    f"cannot reach a node at {url}: no answer within {CONNECT_SECONDS:g} s"
                ) from None
            on_failure.pop_all()
        return socket, facts

    async def _dial(self, url: str) -> NodeSocket:
        return await NodeSocket.open(url, self._ping_seconds)

    async def _wait_if_behind(self, socket: NodeSocket, facts: ChainFacts) -> None:
        """Let nodes with a recent head win, and refuse a node whose lag would look like a reorganisation."""
        known = 0 if self._head is None or socket.url == self.url else self._head.number
        oldest = time.time() - STALE_SLOTS * facts.parameters.get("slot_seconds", 1)
        head = _head(await socket.ask("eth_getBlockByNumber", "latest", False, kind=_HeaderJson))
        if head.number < known or head.timestamp < oldest:
            await asyncio.sleep(BEHIND_SECONDS)
            head = _head(await socket.ask("eth_getBlockByNumber", "latest", False, kind=_HeaderJson))
        if head.number < known:
            raise NodeUnreachable(f"the node at {socket.url} is behind: it does not have block {known} yet")

    @property
    def _is_connected(self) -> bool:
        return self._socket is not None and self._socket.is_open

    async def _on_head(self, header: msgspec.Raw | None) -> None:
        async with self._heads:
            if header is not None:
                self._head = _head(msgspec.json.decode(header, type=_HeaderJson))
            self._heads.notify_all()


def _facts(found: _ParametersJson) -> ChainFacts:
    return ChainFacts(
        chain_id=found.chainId if isinstance(found.chainId, int) else decode_number(found.chainId),
        genesis_root=Hash32(decode_bytes(found.genesisRoot, HASH_BYTES)),
        parameters=found.parameters,
        input_limit=found.inputLimit,
        is_group=found.isGroup,
        programs={
            name: Hash32(decode_bytes(program, HASH_BYTES))
            for name, program in itertools.islice(found.programs.items(), NAMES_MAX)
        },
    )


def _head(header: _HeaderJson) -> Head:
    return Head(
        decode_number(header.number),
        Hash32(decode_bytes(header.hash, HASH_BYTES)),
        decode_number(header.timestamp),
        decode_number(header.baseFeePerGas),
    )
