"""The chain's present. A development chain makes no blocks while idle, and its clock can be put forward."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from noria.account.providers.node_errors import NO_METHOD, CallFailed
from noria.account.providers.rpc_access import RpcAccess
from noria.oracle.client.errors import OracleError
from noria.oracle.terms import LATE_SECONDS

HEAD_AGE_SECONDS_MAX: Final = LATE_SECONDS // 3


async def chain_now(access: RpcAccess) -> int:
    """Return the time that a block would have now, in Unix seconds."""
    offset = await _development_offset(access) or 0
    return max((await access.head()).timestamp, int(time.time()) + offset)


async def signing_time(access: RpcAccess, report: Callable[[str], None]) -> int:
    """Return the time for a value that is read from now on.

    It is the time of a recent block, so it is in no later block's future and never makes a value look newer.
    """
    if await _development_offset(access) is not None:
        await access.ask("evm_mine", kind=str)
        return (await access.head()).timestamp
    head = await access.head()
    if time.time() - head.timestamp > HEAD_AGE_SECONDS_MAX:
        report(f"waiting up to {LATE_SECONDS} s for a new block, whose time the value gets")
        head = await access.wait_head(head.number, LATE_SECONDS)
    now = int(time.time())
    if abs(now - head.timestamp) > HEAD_AGE_SECONDS_MAX:
        raise OracleError(
            f"the node's newest block is {abs(now - head.timestamp):,} s from this machine's time: check the "
            "clock, and that the node is in sync"
        )
    return min(now, head.timestamp)


async def _development_offset(access: RpcAccess) -> int | None:
    try:
        return int(await access.ask("evm_increaseTime", 0, kind=int))
    except CallFailed as error:
        if error.code != NO_METHOD:
            raise
        return None
