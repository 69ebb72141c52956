"""Notices that a group's members have finalised a chain without the block that this client knew as final.

That follows a split, or the restore of a whole group. Steps do not show it: an expired checkpoint needs none,
and restored members sign theirs with the same keys. A member that merely lacks the block proves nothing,
because it may have deleted old blocks or may still be fetching them. It must show another one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from noria.account.providers.light.nodes import Node, Nodes
from noria.consensus.wire import InvalidMessage
from noria.light.anchors import Anchor
from noria.light.errors import FalseProof
from noria.light.messages import HEAD_ONLY, GetHeaders, Headers
from noria.network.errors import TransportError
from noria.network.joining.block_roots import root_at
from noria.network.joining.steps import Findings, StepFollower

COMPARE_SECONDS: Final = 10.0
"""Time for a member's three answers, of which the last is a whole block."""
OTHER_CHAIN: Final = (
    "the members that this machine reaches have finalised a chain without a block that it knew as final: the "
    "group has split or was restored, so earlier payments and jobs may be gone. Run `noria network status` "
    "on a member"
)
NOT_FOLLOWED: Final = f"{OTHER_CHAIN}. If their chain is to stay, run `noria network rejoin` here"


async def is_abandoned(nodes: Nodes, follower: StepFollower, members: Sequence[Node], old: Anchor) -> bool:
    """Return whether a member's final chain contradicts an anchor, and no member has the anchor's block."""
    tasks = [asyncio.create_task(_contradicts(nodes, follower, member, old)) for member in members]
    is_contradicted = False
    try:
        with suppress(TimeoutError):
            for task in asyncio.as_completed(tasks, timeout=COMPARE_SECONDS):
                if (verdict := await task) is False:
                    return False
                is_contradicted |= verdict is True
    finally:
        for each in tasks:
            each.cancel()
    return is_contradicted


async def _contradicts(nodes: Nodes, follower: StepFollower, member: Node, old: Anchor) -> bool | None:
    """Return whether a member has finalised a chain without an anchor's block, or `None` if unknown."""
    root = old.checkpoint.root
    # This small query settles the usual case: it is refused unless the block is on the member's chain.
    with suppress(TransportError, FalseProof, InvalidMessage):
        await nodes.request(member, GetHeaders([HEAD_ONLY, root], None), Headers)
        return False
    final = await follower.claim(member.peer, None, Findings())
    # A member that has missed the anchor may have other blocks, but it will give them up.
    if final is None or final.checkpoint.epoch < old.checkpoint.epoch:
        return None
    if final.payload.number <= old.payload.number:
        return final.checkpoint.root != root
    other = await root_at(nodes.transport, nodes.topics, follower.rules, member.peer, old.payload.number)
    return None if other is None else other != root
