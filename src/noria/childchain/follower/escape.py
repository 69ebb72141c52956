"""Builds the block with which the main chain itself processes the inbox of a child without an operator."""

from __future__ import annotations

from typing import Final

from noria.childchain.hub.calls import escape_call
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.checks import read_gateway
from noria.primitives.types import ZERO_ADDRESS

ANCHOR_AGE_MAX: Final = 4_096
"""In blocks: half of the history in which the hub looks the anchor up (EIP-2935)."""


async def next_escape_call(replica: Replica) -> bytes:
    """Return the calldata that adds the first waiting entries to the replica's safe block."""
    engine = replica.engine
    history = replica.history
    parent = replica.safe
    head = history.head
    last = history.last_batch
    entries = history.next_entries(read_gateway(engine, parent.hash).inbox)
    # A final anchor survives reorganisations. The head's own hash is not in the hub's reach yet.
    number = max(
        min(history.final_number, head.number - 1), head.number - ANCHOR_AGE_MAX, last.anchor if last else 0
    )
    anchor = await replica.anchor(number)

    def prove() -> bytes:
        time = max(head.timestamp, parent.timestamp)
        block = engine.build_child(
            parent.hash, anchor, entries, [], timestamp=time, fee_recipient=ZERO_ADDRESS
        )
        if engine.header(block.header.hash) is None:
            engine.commit(block.executed, make_head=False)
        return engine.child_proof(block.header.hash)

    return escape_call(replica.child, number, await replica.in_thread(prove))
