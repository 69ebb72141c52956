"""Explains the failures that come from slow confirmation, which a network of many miners has."""

from __future__ import annotations

from noria.account.providers.light.access import LightAccess
from noria.bindings.access import TransactionResult
from noria.bindings.market.values import ASSIGN_AFTER_BLOCKS, ASSIGN_WITHIN_BLOCKS, ASSIGN_WITHIN_BLOCKS_WAGES
from noria.bindings.sending import SEND_SECONDS, TransactionOverdue, TransactionSender
from noria.market.requester.errors import JobNotOpened
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address


class LightSender:
    """Sends a job's transactions through a light client, and explains a delay from slow confirmation."""

    def __init__(self, access: LightAccess, key: PrivateKey) -> None:
        self._access = access
        self._sender = TransactionSender(access, key)
        self.address = key.address

    async def send_call(
        self, to: Address, data: bytes, value: int = 0, *, gas: int | None = None
    ) -> TransactionResult:
        """Send a transaction and wait until it is confirmed, as `TransactionSender.send_call` does."""
        try:
            return await self._sender.send_call(to, data, value, gas=gas)
        except TransactionOverdue as error:
            if 2 * self._access.confirmation_seconds < SEND_SECONDS:
                raise
            raise TransactionOverdue(f"{error}; {_delay(self._access)}") from error


def require_timely_draw(access: LightAccess, *, has_wages: bool = False) -> None:
    """Raise `JobNotOpened` if an opening would be confirmed too late to draw the job's miners."""
    within = ASSIGN_WITHIN_BLOCKS_WAGES if has_wages else ASSIGN_WITHIN_BLOCKS
    is_slow = not has_wages and access.confirmation_seconds >= SEND_SECONDS
    if is_slow or access.confirmation_blocks + ASSIGN_AFTER_BLOCKS > within:
        raise JobNotOpened(f"the job was not opened: {_delay(access)}")


def _delay(access: LightAccess) -> str:
    return (
        f"a light client now needs {access.confirmation_blocks} blocks (about {access.confirmation_seconds} "
        "s) to confirm a transaction, because this network has many miners or most are away: pass the URL "
        "of a node that you trust as --node or NORIA_NODE"
    )
