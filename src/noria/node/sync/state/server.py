"""Serves states, receipts, old headers and extracts to nodes that start at a checkpoint."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from noria._core import Engine, Header, InvalidRequest, StateTransfer, UnknownBlock
from noria.chain.pruning import BLOCKHASH_DEPTH
from noria.execution.hub_history import HubHistory
from noria.network.config import Budget
from noria.network.errors import Refusal
from noria.network.peers import PeerId
from noria.network.rate_limit import RateLimit
from noria.network.transport import Request, TransportProtocol
from noria.node.sync.state.extracts import answer_extracts
from noria.node.sync.state.messages import GONE, encode_items, protocols
from noria.primitives.types import HASH_BYTES, Hash32

PEER_REQUESTS: Final = Budget(30, 60)
PEER_OPEN_MAX: Final = 4
OPEN_MAX: Final = 32
"""Requests that may wait or run, per peer and in total."""
RECEIPTS_BYTES: Final = 512 << 10
"""An answer ends with the block whose receipts reach this size."""


class StateServer:
    """Answers one request at a time, so that downloads never occupy more than one core."""

    def __init__(self, engine: Engine, genesis_root: Hash32, hub: HubHistory | None = None) -> None:
        self._extracts = partial(answer_extracts, hub or HubHistory(engine))
        self._engine = engine
        self._transfer = StateTransfer(engine)
        self._protocols = protocols(genesis_root)
        self._rate = RateLimit(PEER_REQUESTS)
        self._open: list[PeerId] = []
        self._turn = asyncio.Lock()

    def serve(self, transport: TransportProtocol) -> None:
        """Answer the requests that arrive on a transport."""
        transport.serve(self._protocols.state, partial(self._answer, self._state))
        transport.serve(self._protocols.ancestors, partial(self._answer, self._ancestors))
        transport.serve(self._protocols.receipts, partial(self._answer, self._receipts))
        transport.serve(self._protocols.extracts, partial(self._answer, self._extracts))

    async def _answer(self, read: Callable[[bytes], bytes], request: Request) -> bytes:
        peer = request.peer
        if (
            len(self._open) >= OPEN_MAX
            or self._open.count(peer) >= PEER_OPEN_MAX
            or not self._rate.take(peer)
        ):
            raise Refusal("too many requests for state: try again later")
        if len(request.data) < HASH_BYTES:
            raise Refusal("the request must start with a payload hash")
        self._open.append(peer)
        try:
            async with self._turn:
                return await asyncio.to_thread(read, request.data)
        except UnknownBlock:
            return GONE
        except InvalidRequest as error:
            raise Refusal(str(error)) from error
        finally:
            self._open.remove(peer)

    def _state(self, data: bytes) -> bytes:
        return self._transfer.parts(data[:HASH_BYTES], data[HASH_BYTES:])

    def _ancestors(self, block_hash: bytes) -> bytes:
        items = [self._transfer.receipts(block_hash)]
        header = self._header(block_hash)
        for _ in range(min(BLOCKHASH_DEPTH, header.number - 1)):
            header = self._header(header.parent_hash)
            items.append(header.rlp())
        return encode_items(items)

    def _header(self, block_hash: bytes) -> Header:
        header = self._engine.header(block_hash)
        if header is None:
            raise UnknownBlock(block_hash.hex())
        return header

    def _receipts(self, hashes: bytes) -> bytes:
        if len(hashes) % HASH_BYTES:
            raise Refusal("the request must consist of payload hashes")
        items: list[bytes] = []
        for at in range(0, len(hashes), HASH_BYTES):
            try:
                items.append(self._transfer.receipts(hashes[at : at + HASH_BYTES]))
            except UnknownBlock:
                break
            if sum(map(len, items)) >= RECEIPTS_BYTES:
                break
        return encode_items(items) if items else GONE
