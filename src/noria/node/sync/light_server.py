"""Answers the queries of light clients, within limits that protect the node's own duties."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any, Final, TypeVar

from noria._core import NoriaError, Transaction
from noria.bindings.access import ChainAccessError, TransactionRefused
from noria.chain.consensus_chain import ConsensusChain
from noria.consensus.blocks import decode_block
from noria.consensus.headers import SignedHeader, signed_header_fields
from noria.light import messages
from noria.network.config import Budget
from noria.network.errors import Refusal, decoded
from noria.network.light import PEER_QUERIES, light_protocol
from noria.network.rate_limit import RateLimit
from noria.network.transport import Request, TransportProtocol
from noria.node.services.market_access import NodeAccess
from noria.primitives import rlp
from noria.primitives.hashes import keccak256
from noria.primitives.hexes import parse_data
from noria.primitives.types import Address, Hash32

ALL_QUERIES: Final = Budget(400, 1_000)
"""Queries of all peers together, because a new peer ID costs nothing."""
POLL_SECONDS: Final = 4.0
COSTLY_SECONDS: Final = 0.05
"""After a read that takes more CPU time than this, the server rests for as long."""
HEADERS_CACHED: Final = 2_048
RECENT_BLOCKS: Final = 256
"""Blocks to search for transactions that a client has not seen confirmed."""
UNKNOWN: Final = "this node does not have the block"

_T = TypeVar("_T")


class LightServer:
    """The handler of light clients' queries (`noria.light.messages`). It has no task of its own."""

    def __init__(self, chain: ConsensusChain, access: NodeAccess) -> None:
        self._chain = chain
        self._access = access
        self._engine = chain.execution.engine
        self._peer_rate = RateLimit(PEER_QUERIES)
        self._total_rate = RateLimit(ALL_QUERIES)
        self._reading = asyncio.Lock()
        self._searching = asyncio.Lock()
        self._signed_header = lru_cache(HEADERS_CACHED)(self._read_signed_header)

    def serve(self, transport: TransportProtocol) -> None:
        """Start answering."""
        transport.serve(light_protocol(self._chain.rules.genesis_root).name, self.answer)

    async def answer(self, request: Request) -> bytes:
        """Answer one query, or raise `Refusal`."""
        if not (self._peer_rate.take(request.peer) and self._total_rate.take()):
            raise Refusal("too many queries: retry later")
        try:
            answer = messages.encode_message(await self.reply(decoded(messages.decode_query, request.data)))
        except (NoriaError, ChainAccessError) as error:
            raise Refusal(str(error)) from error
        if len(answer) > messages.ANSWER_BYTES_MAX:
            raise Refusal("the answer is too large")
        return answer

    async def reply(self, query: messages.Query) -> messages.Message:
        """Return the answer to a decoded query."""
        match query:
            case messages.GetHeaders():
                return await self._headers(query)
            case messages.GetPayload():
                return messages.Payload(_known(self._engine.header(query.block)).rlp())
            case messages.GetAccount():
                nodes = await self._read(self._engine.state_proof, query.block, query.address, query.slots)
                return messages.Witness(nodes, [])
            case messages.GetCall():
                return await self._read(self._witness, query)
            case messages.GetBody():
                return await self._read(self._body, query.block)
            case messages.GetPending():
                return await self._pending(query)
            case messages.Send():
                return await self._send(query.transaction)
            case messages.GetContact():
                contact = await self._access.contact(Address(query.miner))
                addresses = () if contact is None else contact.addresses
                return messages.Contact([address[:256] for address in addresses[:8]])
            case messages.GetLogs():
                return await self._logs(query)

    async def _read(self, read: Callable[..., _T], *arguments: object) -> _T:
        """Run one read at a time in a thread."""
        spent = 0.0

        def timed() -> _T:
            nonlocal spent
            begun = time.thread_time()
            try:
                return read(*arguments)
            finally:
                spent = time.thread_time() - begun

        async with self._reading:
            try:
                return await self._chain.execution.read(timed)
            finally:
                if spent > COSTLY_SECONDS:
                    await asyncio.sleep(spent)

    # ------------------------------------------------------------ blocks

    async def _headers(self, query: messages.GetHeaders) -> messages.Headers:
        if self._chain.head.root == query.seen:
            await self._access.wait_head(self._chain.head.node.height, POLL_SECONDS)
        head = self._chain.head
        if query.roots[:1] == [messages.HEAD_ONLY]:
            headers = await self._read(self._head_after, query.roots[-1], head.root)
        else:
            headers = await self._read(self._headers_after, query.roots)
        return messages.Headers(headers, head.root, head.node.height, min(await self._access.tip(), 2**62))

    def _head_after(self, checkpoint: bytes, head: Hash32) -> list[bytes]:
        self._first_canonical([checkpoint])
        return [] if head == checkpoint else [rlp.encode(signed_header_fields(self._signed_header(head)))]

    def _headers_after(self, roots: Sequence[bytes]) -> list[bytes]:
        parent, height = self._first_canonical(roots)
        headers = []
        for root in self._chain.blocks_by_height(height + 1, messages.PAGE_HEADERS):
            signed = self._signed_header(root)
            if signed.header.parent_root != parent:
                # After a reorganisation or pruning. The client would take a gap for a forgery.
                raise Refusal(UNKNOWN)
            headers.append(rlp.encode(signed_header_fields(signed)))
            parent = root
        return headers

    def _first_canonical(self, roots: Sequence[bytes]) -> tuple[bytes, int]:
        for root in roots:
            if root == self._chain.rules.genesis_root:
                return root, 0
            block = self._chain.store.block(Hash32(root))
            if block is not None and self._engine.is_canonical(block.payload):
                return root, block.height
        raise Refusal(messages.NOT_REACHED)

    def _read_signed_header(self, root: Hash32) -> SignedHeader:
        return decode_block(_known(self._chain.block_by_root(root)).block).signed_header

    def _witness(self, query: messages.GetCall) -> messages.Witness:
        nodes, codes = self._engine.call_witness(
            query.block,
            query.request(),
            gas_cap=messages.CALL_GAS,
            max_bytes=messages.WITNESS_BYTES_MAX,
            known_codes=query.known_codes,
        )
        return messages.Witness(nodes, codes)

    def _body(self, block: bytes) -> messages.Body:
        # A node that began at a checkpoint has some headers without their bodies.
        self._engine.require_block(_known(self._engine.header(block)).number)
        transactions = _known(self._engine.transactions(block))
        receipts = json.loads(_known(self._engine.block_receipts_json(block)))
        return messages.Body([each.raw for each in transactions], list(map(_encode_receipt, receipts)))

    async def _logs(self, query: messages.GetLogs) -> messages.Logs:
        if query.last - query.first >= messages.LOG_BLOCKS_MAX:
            raise Refusal(f"a query for events may cover at most {messages.LOG_BLOCKS_MAX} blocks")
        topics = [None if each is None else [Hash32(topic) for topic in each] for each in query.topics]
        addresses = [Address(address) for address in query.addresses]
        async with self._searching:
            logs = await self._access.logs(addresses, topics, query.first, query.last)
        return messages.Logs(
            [(log.address, log.topics, log.data, log.block_number, log.transaction) for log in logs],
            self._engine.first_block,
        )

    # ------------------------------------------------------------ transactions

    async def _pending(self, query: messages.GetPending) -> messages.Pending:
        # The mempool comes first, because transactions move from there into blocks.
        found = self._chain.execution.mempool.by_sender(query.address)
        found = [*found, *await self._read(self._recently_mined, query)]
        wanted = {each.nonce: each.raw for each in found if each.nonce >= query.nonce}
        return messages.Pending([wanted[nonce] for nonce in sorted(wanted)[: messages.PENDING_MAX]])

    def _recently_mined(self, query: messages.GetPending) -> list[Transaction]:
        engine = self._engine
        found = list[Transaction]()
        header = engine.head
        missing = engine.account(header.hash, query.address).nonce - query.nonce
        for _ in range(min(RECENT_BLOCKS, header.number)):
            if len(found) >= missing:
                break
            found += [each for each in engine.transactions(header.hash) or () if each.sender == query.address]
            header = _known(engine.header(header.parent_hash))
        return found

    async def _send(self, raw: bytes) -> messages.Sent:
        try:
            await self._access.send(raw)
        except TransactionRefused as error:
            if self._engine.transaction_location(keccak256(raw)) is None:
                return messages.Sent(str(error)[:256])
        return messages.Sent("")


def _known(value: _T | None) -> _T:
    if value is None:
        raise Refusal(UNKNOWN)
    return value


def _encode_receipt(receipt: dict[str, Any]) -> bytes:
    """Encode the JSON form of a receipt as EIP-2718 does."""
    kind, status, gas = (
        rlp.integer_to_bytes(int(receipt[name], 16)) for name in ("type", "status", "cumulativeGasUsed")
    )
    logs: list[rlp.RlpItem] = [
        [parse_data(log["address"]), [parse_data(topic) for topic in log["topics"]], parse_data(log["data"])]
        for log in receipt["logs"]
    ]
    return kind + rlp.encode([status, gas, parse_data(receipt["logsBloom"]), logs])
