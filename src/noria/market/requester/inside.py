"""What a requester does differently inside a driver, the jail of a submitted script.

It reaches miners only through the jail's relay, shows them its grant, and ends its jobs with that grant.
The relay is part of the host's node, so while that is silent, everything is. Nobody is there to run the
script again, so it waits for as long as the grant lasts.

None of this protects anybody from the script: the relay and the miners enforce the rules themselves.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

import msgspec

from noria.bindings.access import ChainAccessError, MinerContact
from noria.market.messages import Grant
from noria.network.member_names import member_address
from noria.network.names import resolve
from noria.primitives.errors import Error

GRANT_VARIABLE: Final = "NORIA_DRIVER_GRANT"
"""Holds the result of `encode_grant`. A process that has it runs inside a driver."""
RETRY_SECONDS: Final = 3.0

T = TypeVar("T")


class InvalidGrant(Error, ValueError):
    """`GRANT_VARIABLE` holds no grant."""


def encode_grant(grant: Grant) -> str:
    """Return the value of `GRANT_VARIABLE`."""
    return msgspec.msgpack.encode(grant).hex()


def decode_grant(text: str) -> Grant:
    """Read the value of `GRANT_VARIABLE`, or raise `InvalidGrant`. Signatures are not checked."""
    try:
        return msgspec.msgpack.decode(bytes.fromhex(text), type=Grant)
    except (ValueError, msgspec.MsgspecError, RecursionError) as error:
        raise InvalidGrant(
            f"{GRANT_VARIABLE} holds no grant ({error}): leave that variable to `noria job submit`"
        ) from error


def current_grant() -> Grant | None:
    """Return the grant of the driver in which this process runs, or None outside a driver."""
    text = os.environ.get(GRANT_VARIABLE)
    return decode_grant(text) if text else None


def grant_seconds_left() -> float:
    """Return for how long a driver may still wait; 0 outside a driver."""
    grant = current_grant()
    return 0.0 if grant is None else max(0.0, grant.until - time.time())


async def while_granted(read: Callable[[], Awaitable[T]], warn: Callable[[str], None]) -> T:
    """Return the result of a read of the chain. A driver repeats it after a failure, and warns once."""
    failures = 0
    while True:
        try:
            return await read()
        except ChainAccessError as error:
            if not grant_seconds_left():
                raise
            # A node that has just started needs a moment, which is not worth a line in the log.
            if (failures := failures + 1) == 2:
                warn(f"the script waits for the group's chain: {error}")
        await asyncio.sleep(RETRY_SECONDS)


def deadline_within_grant(deadline: int) -> int:
    """Return a job's deadline in Unix seconds, where 0 means none.

    A driver can be killed without warning, and miners close only jobs that have a deadline.
    """
    grant = current_grant()
    return deadline if grant is None else min(deadline or grant.until, grant.until)


async def through_jail(contact: MinerContact) -> MinerContact:
    """Replace a miner's addresses, and those of its relays, by the jail's. It may raise `DialFailed`."""
    relays = []
    for relay in dict.fromkeys(address.partition("/p2p/")[2] for address in contact.relays):
        relays += await resolve(member_address(relay))
    return MinerContact(contact.peer, tuple(await resolve(member_address(contact.peer))), tuple(relays))
