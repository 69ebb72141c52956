"""Connects a `MirrorKeeper` to a child's operator, and runs it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from noria.account.providers.rpc_access import RpcAccess
from noria.childchain.client.names import KnownChild
from noria.childchain.client.payments import reach_operator
from noria.childchain.genesis import child_chain_id
from noria.oracle.client import mirrors
from noria.oracle.client.mirror_keeper import MirrorKeeper
from noria.oracle.client.mirrors import MirrorStatus
from noria.oracle.hub.state import FeedState
from noria.oracle.mirror import verify_mirror
from noria.primitives.errors import OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.times import format_duration
from noria.primitives.types import Address

GRACE_SECONDS: Final = 600
"""How much longer than expected `once` waits."""


async def keep_mirror(
    access: RpcAccess,
    child: KnownChild,
    state: FeedState,
    key: PrivateKey,
    *,
    max_fee: int,
    report: Callable[[str], None],
    on_change: Callable[[MirrorStatus, MirrorStatus | None], None],
    existing: Address | None = None,
    once: bool = False,
) -> None:
    """Deploy a feed's mirror on a child, and keep it current until the task is cancelled.

    Parameters
    ----------
    max_fee
        The most wei that the operator may charge for a transaction.
    on_change
        Receives each new status, and the previous one.
    existing
        Verify and keep the mirror at this address.
    once
        Return when the feed's present round has arrived.
    """
    delay = await mirrors.mirror_delay(access)
    present = state.latest.number if state.latest else 0
    async with reach_operator(child, child_chain_id(access.chain_id, child.number)) as operator:
        if existing is not None:
            await verify_mirror(operator, existing, state.definition)
            mirrors.remember_mirror(child, state.address, existing)
        report(f"Reports need up to {format_duration(delay)} to arrive. {mirrors.MIRROR_LIMITS}")
        if warning := mirrors.age_warning(state.terms, delay):
            report(f"warning: {warning}")
        keeper = MirrorKeeper(access, operator, child, state.definition, key, max_fee)
        previous = None
        try:
            async with asyncio.timeout(delay + GRACE_SECONDS if once else None):
                async for found in keeper.follow(report, present if once else None):
                    status = MirrorStatus(state.address, child, found.address, found.latest)
                    on_change(status, previous)
                    previous = status
        except TimeoutError:
            raise OperationError(
                f"round {present} has not reached {child.label} within "
                f"{format_duration(delay + GRACE_SECONDS)}: run the command again to keep waiting"
            ) from None
