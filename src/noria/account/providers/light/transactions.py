"""Sends transactions, and proves what became of them.

A sender that believes a false "rejected" or "not included" signs its payment again and pays twice. So both
statements need proof here: the account's nonce shows whether a block has used the transaction's nonce, and
that block shows which transaction it was.
"""

from __future__ import annotations

from typing import Final

from noria._core import Header, InvalidTransaction, Transaction, decode_transaction
from noria.account.providers.light.nodes import Node, Nodes
from noria.account.providers.light.reads import ProvenReads
from noria.account.providers.light.tracker import ChainTracker
from noria.bindings.access import ChainAccessError, TransactionRefused, TransactionResult
from noria.execution.mempool.rules import TRANSACTION_BYTES_MAX
from noria.light.errors import FalseProof
from noria.light.headers import HeaderChain
from noria.light.messages import GetPending, Pending, Send, Sent
from noria.market.requester.errors import plain_text
from noria.primitives.types import Address, Hash32

SENT_MAX: Final = 8_192
DISPUTE_BLOCKS: Final = 8
"""Blocks to wait for a transaction that some nodes reject."""
REPEATS_MAX: Final = 12
"""Repeated submissions without any result after which the client tries another node."""
BLOCK_SECONDS: Final = 10.0


class Transactions:
    """Sends a light client's transactions to all its nodes, and finds their results with proofs."""

    def __init__(self, nodes: Nodes, tracker: ChainTracker, reads: ProvenReads, chain_id: int) -> None:
        self._nodes = nodes
        self._tracker = tracker
        self._reads = reads
        self._chain_id = chain_id
        self._sent: dict[bytes, Transaction] = {}
        self._broadcast: set[bytes] = set()
        self._repeats = 0

    async def nonce(self, account: Address) -> int:
        """Return the first nonce for which no node shows a transaction that the account has signed."""
        chain = await self._tracker.current()
        first = await self._nonce_at(chain, chain.confirmed.height, account)

        async def ask(node: Node) -> dict[int, bytes]:
            answer = await self._nodes.request(node, GetPending(account, first), Pending)
            try:
                found = [decode_transaction(raw) for raw in answer.transactions]
            except InvalidTransaction:
                raise FalseProof("it shows a pending transaction that is invalid") from None
            if any(each.sender != account or each.chain_id not in (None, self._chain_id) for each in found):
                raise FalseProof("it shows a pending transaction of another account or chain")
            return {each.nonce: each.raw for each in found}

        answers = await self._nodes.gather(ask)
        nonce = first
        while shown := [answer[nonce] for answer in answers if nonce in answer]:
            if len(shown) < len(answers) and len(shown[0]) <= TRANSACTION_BYTES_MAX:
                # A node that kept this transaction to itself would block all later ones.
                await self._submit(shown[0])
            nonce += 1
        return nonce

    async def send(self, raw: bytes) -> Hash32:
        """Send a transaction to all nodes.

        Raises
        ------
        TransactionRefused
            If this machine has verified that it is invalid.
        ChainAccessError
            If the nodes only say so. One of them may still include it.
        """
        transaction = self._decode(raw)
        name = Hash32(transaction.hash)
        is_new = name not in self._broadcast
        self._sent[name] = transaction
        if len(self._sent) > SENT_MAX:
            self._broadcast.discard(self._sent.pop(next(iter(self._sent))).hash)
        if await self._is_included(transaction):
            return name
        if not is_new:
            self._repeats += 1
        if self._repeats >= REPEATS_MAX and self._nodes.active:
            self._repeats = 0
            self._nodes.rotate(self._nodes.active[0], "it may be withholding a transaction")
        self._broadcast.add(name)
        self._tracker.expect_block()
        answers = await self._submit(raw)
        rejections = [answer.rejection for answer in answers if answer.rejection]
        # Another process may have taken the same nonce. Its loser can take the next once a block decides.
        for _ in range(DISPUTE_BLOCKS if rejections and is_new else 0):
            await self._tracker.wait_above(self._tracker.chain.confirmed.height, BLOCK_SECONDS)
            if await self._is_included(transaction):
                return name
        if len(rejections) < len(answers):
            return name
        raise ChainAccessError(f"no node accepts the transaction yet: {plain_text(rejections[0])}")

    async def result(self, name: Hash32) -> TransactionResult | None:
        """Return the result of a transaction from `send`, or None if no confirmed block contains it."""
        if (transaction := self._sent.get(name)) is None:
            raise ChainAccessError(f"this light client did not send transaction 0x{name.hex()}: ask a node")
        return await self._result(await self._tracker.current(), transaction)

    async def _submit(self, raw: bytes) -> list[Sent]:
        return await self._nodes.gather(lambda node: self._nodes.request(node, Send(raw), Sent))

    def _decode(self, raw: bytes) -> Transaction:
        if len(raw) > TRANSACTION_BYTES_MAX:
            raise TransactionRefused(f"the transaction has more than {TRANSACTION_BYTES_MAX} bytes")
        try:
            transaction = decode_transaction(raw)
        except InvalidTransaction as error:
            raise TransactionRefused(f"the transaction is invalid: {error.args[-1]}") from None
        if transaction.chain_id != self._chain_id:
            raise TransactionRefused(f"the transaction is not signed for chain {self._chain_id}")
        return transaction

    async def _is_included(self, transaction: Transaction) -> bool:
        """Return whether a transaction is confirmed; raise `TransactionRefused` if the state rules it out."""
        chain = await self._tracker.current()
        if await self._result(chain, transaction) is not None:
            return True
        account = await self._reads.account(
            await self._header(chain, chain.confirmed.height), transaction.sender
        )
        if account.nonce > transaction.nonce:
            raise TransactionRefused(f"another transaction has used nonce {transaction.nonce}")
        # A node that holds the transaction could still include it after a top-up.
        if account.balance < transaction.max_cost and transaction.hash not in self._broadcast:
            raise TransactionRefused("the account cannot pay the transaction's value and gas")
        return False

    async def _result(self, chain: HeaderChain, transaction: Transaction) -> TransactionResult | None:
        async def is_used(number: int) -> bool:
            return number > 0 and await self._nonce_at(chain, number, transaction.sender) > transaction.nonce

        high = chain.confirmed.height
        step = 1
        if not await is_used(high):
            return None
        self._repeats = 0
        # The block is usually the newest, and nodes delete old states. So search backwards, then bisect.
        while await is_used(low := high - step):
            high = low
            step = 2 * step
        while high - low > 1:
            middle = (low + high) // 2
            low, high = (low, middle) if await is_used(middle) else (middle, high)
        return await self._reads.receipt(await self._header(chain, high), transaction)

    async def _nonce_at(self, chain: HeaderChain, number: int, account: bytes) -> int:
        return (await self._reads.account(await self._header(chain, number), account)).nonce

    async def _header(self, chain: HeaderChain, number: int) -> Header:
        if (header := await self._reads.header_at(chain, number)) is None:
            raise ChainAccessError(f"block {number} is too old for a light client: name a node with --node")
        return header
