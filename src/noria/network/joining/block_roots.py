"""Asks a peer which block it has at a height, in order to compare two chains."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from noria.consensus.blocks import decode_block
from noria.consensus.sent_block import decode_sent_block
from noria.consensus.validity import ChainRules
from noria.consensus.wire import InvalidMessage
from noria.network.errors import TransportError
from noria.network.messages import RangeRequest, decode_blocks, encode_range
from noria.network.peers import PeerId
from noria.network.retry import RequestSender, request_with_retry
from noria.network.topics import REQUEST_SECONDS, Topics
from noria.primitives.types import Hash32


async def root_at(
    transport: RequestSender, topics: Topics, rules: ChainRules, peer: PeerId, height: int
) -> Hash32 | None:
    """Return the unproven root of a peer's block. `None` means unknown, as after pruning or a time-out."""
    request = encode_range(RangeRequest(height, 1))
    with suppress(TransportError, InvalidMessage, TimeoutError):
        async with asyncio.timeout(REQUEST_SECONDS):
            answer = await request_with_retry(transport, peer, topics.range, request)
        if blocks := decode_blocks(answer, rules.parameters):
            block = decode_block(decode_sent_block(blocks[0], rules.parameters).block)
            return block.root(rules.genesis_root)
    return None
