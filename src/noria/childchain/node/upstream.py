"""A follower's connection to the operator. It is a convenience: no duty of the follower depends on it."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from itertools import islice
from typing import Any, Final, Protocol

import structlog

from noria._core import InvalidTransaction, Transaction, decode_transaction
from noria.bindings.access import ChainAccess, ChainAccessError
from noria.childchain.operator.execution import ChildExecution
from noria.childchain.operator.signed_blocks import FalseAnnouncement, FollowerHead, SignedBlock
from noria.execution.mempool.admission import Outcome
from noria.execution.mempool.rejections import RejectedTransaction
from noria.primitives.hashes import keccak256
from noria.primitives.hexes import format_data, parse_data

POLL_SECONDS: Final = 1.0
PAUSE_SECONDS: Final = 0.02
FORWARDED_MAX: Final = 8_192
"""Hashes that a follower remembers. It needs each only until the block arrives, usually within a second."""

_log = structlog.get_logger(__name__)


class OperatorRpc(ChainAccess, Protocol):
    """A client of the operator's RPC that connects when it is used."""

    async def ask(self, method: str, *params: object, kind: Any) -> Any:
        """Call a method and decode its result as type `kind`, or raise `ChainAccessError`."""
        ...

    async def send_all(self, raws: Sequence[bytes]) -> list[ChainAccessError | None]:
        """Send transactions in one request, and return each one's error, or None if it is accepted."""
        ...

    async def asked_tip(self) -> int:
        """Return the operator's price in wei per gas."""
        ...


class Upstream:
    """A follower's link to the operator, which fetches signed blocks and forwards transactions.

    `stepping` is held while the replica changes.

    Attributes
    ----------
    is_lost
        Whether the last attempt to fetch blocks has failed, so that the head may be old.
    """

    def __init__(
        self, rpc: OperatorRpc, chain: ChildExecution, head: FollowerHead, stepping: asyncio.Lock
    ) -> None:
        self.rpc = rpc
        self.is_lost = False
        self._chain = chain
        self._head = head
        self._stepping = stepping
        self._forwarder = Forwarder(rpc.send_all)
        self._forwarded: deque[bytes] = deque(maxlen=FORWARDED_MAX)

    async def run(self) -> None:
        """Fetch blocks until cancelled."""
        while True:
            try:
                seen = await self.rpc.head()
                if not await self.fetch():
                    await self.rpc.wait_head(seen.number, POLL_SECONDS)
                if self.is_lost:
                    _log.info("operator_followed")
                self.is_lost = False
            except (ChainAccessError, FalseAnnouncement) as error:
                if not self.is_lost:
                    _log.warning("operator_not_followed", reason=str(error))
                self.is_lost = True
            await asyncio.sleep(POLL_SECONDS if self.is_lost else PAUSE_SECONDS)

    async def fetch(self) -> bool:
        """Execute the next signed blocks, and return whether the head has moved."""
        before = self._chain.head.hash
        page = await self.rpc.ask("noria_signedBlocks", format_data(before), kind=list[SignedBlock])
        if self.rpc.chain_id != self._chain.engine.chain_id:
            raise FalseAnnouncement(f"the URL serves chain {self.rpc.chain_id}: ask the operator for its URL")
        async with self._stepping:
            await self._head.accept(page)
        return self._chain.head.hash != before

    async def forward(self, raws: Sequence[bytes]) -> list[Outcome]:
        """Send transactions to the operator, in order."""
        outcomes = await self._forwarder.forward(raws)
        self._forwarded.extend(each for each in outcomes if isinstance(each, bytes))
        return outcomes

    async def forwarded(self, transaction_hash: bytes) -> Transaction | None:
        """Return a transaction that this node has forwarded, or raise `ChainAccessError`.

        Only the operator knows whether it has been replaced since, so the follower keeps no copy.
        """
        if transaction_hash not in self._forwarded:
            return None
        raw = await self.rpc.ask(
            "eth_getRawTransactionByHash", format_data(transaction_hash), kind=str | None
        )
        if raw is None:
            return None
        try:
            transaction = decode_transaction(parse_data(raw))
        except (ValueError, InvalidTransaction) as error:
            raise ChainAccessError("it sent a malformed transaction") from error
        if transaction.hash != transaction_hash:
            raise ChainAccessError("it sent another transaction")
        return transaction


# Passes a follower's transactions to the operator.
#
# The operator answers only after the next block, and serves few requests of one connection at a time. The
# transactions of all senders therefore share JSON-RPC batches.


REQUESTS_MAX: Final = 16
"""The share of the connection's 24 calls. Fetching blocks, nonces and prices needs the rest."""
REQUEST_TRANSACTIONS: Final = 200
"""These fill a block, which the operator then builds without a wait."""
REQUEST_BYTES: Final = 256 << 10
"""Far below a node's limit. A larger transaction travels alone, so that it cannot fail those of others."""

_Answer = ChainAccessError | None


class Forwarder:
    """The queue of transactions for the operator. `send_all` returns each one's error, or None."""

    def __init__(self, send_all: Callable[[Sequence[bytes]], Awaitable[list[_Answer]]]) -> None:
        self._send_all = send_all
        self._queue: dict[asyncio.Future[_Answer], bytes] = {}
        """Holds only the transactions of open requests, which the RPC server limits."""
        self._workers: list[asyncio.Task[None]] = []

    async def forward(self, raws: Sequence[bytes]) -> list[Outcome]:
        """Send transactions in order, and return each one's hash or rejection."""
        outcomes: list[Outcome] = []
        has_progress = False
        for raw, answer in zip(raws, await self._send(raws), strict=True):
            error = answer
            # A refused one may spend the money that an earlier one has brought by now. One without an answer
            # may have run, and a repetition would then get a misleading "nonce too low".
            if error is not None and error.is_final and has_progress:
                (error,) = await self._send([raw])
            if error is None:
                has_progress = True
                outcomes.append(keccak256(raw))
            else:
                caution = "" if error.is_final else "; it may have arrived, so repeat it only with its nonce"
                outcomes.append(RejectedTransaction("forwarding", f"{error}{caution}"))
        return outcomes

    async def _send(self, raws: Sequence[bytes]) -> list[_Answer]:
        answers = [asyncio.Future[_Answer]() for _ in raws]
        self._queue.update(zip(answers, raws, strict=True))
        self._workers = [each for each in self._workers if not each.done()]
        if len(self._workers) < REQUESTS_MAX:
            self._workers.append(asyncio.create_task(self._work()))
        try:
            return await asyncio.gather(*answers)
        finally:
            for answer in answers:
                self._queue.pop(answer, None)

    async def _work(self) -> None:
        while request := self._next_request():
            errors = await self._send_all(list(request.values()))
            for answer, error in zip(request, errors, strict=True):
                if not answer.cancelled():
                    answer.set_result(error)

    def _next_request(self) -> dict[asyncio.Future[_Answer], bytes]:
        request: dict[asyncio.Future[_Answer], bytes] = {}
        size = 0
        for answer in list(islice(self._queue, REQUEST_TRANSACTIONS)):
            size += len(self._queue[answer])
            if request and size > REQUEST_BYTES:
                break
            request[answer] = self._queue.pop(answer)
        return request
