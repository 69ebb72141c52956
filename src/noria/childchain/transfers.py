"""Finds the direct calls of `Gateway` that the hub would not deliver to the child that they name.

If the source or the target is kept, ``claim`` pays the same address on the main chain. Where that address is
a contract's on the target, nobody can ever spend the money.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from noria._core import InvalidTransaction, decode_transaction
from noria.bindings.access import ChainAccessError
from noria.childchain.genesis import gateway_target
from noria.childchain.hub.views import is_kept, read_count
from noria.childchain.replica.chain import Replica
from noria.execution.mempool.rejections import RejectedTransaction
from noria.execution.system_contracts import GATEWAY

READ_SECONDS: Final = 5.0
"""How long a request of the operator's RPC waits for the main chain."""


class TransferGuard:
    """Checks the targets of one child's transfers.

    Strangers choose the targets. So it makes one call to the main chain at a time, and at most one for each
    existing child and main-chain block. It keeps no answer longer, because a reorganisation can give a number
    to another child.
    """

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._reading = asyncio.Lock()
        self._head = b""
        self._count = 0
        self._is_kept: dict[int, bool] = {}

    async def problem(self, target: int) -> str | None:
        """Return why a transfer to this target would go astray, or raise `ChainAccessError`."""
        if not target:
            return None
        replica = self._replica
        async with self._reading:
            if (head := replica.history.head.hash) != self._head:
                self._count = await read_count(replica.access)
                self._is_kept = {}
                self._head = head
            if target > self._count:
                return None  # A target that names no child means the main chain.
            if not replica.is_kept and target not in self._is_kept:
                self._is_kept[target] = await is_kept(replica.access, target)
            if not (replica.is_kept or self._is_kept[target]):
                return None
        return (
            f"child {replica.child if replica.is_kept else target} has keepers, so the hub would pay this "
            "transfer on the main chain, where the recipient may not exist: withdraw with the target 0, and "
            f"then deposit on child {target}"
        )

    async def refusals(self, raws: Sequence[bytes]) -> dict[int, RejectedTransaction]:
        """Return the operator's refusals by position. Only a transfer to a child waits for the main chain."""
        targets = {index: target for index, raw in enumerate(raws) if (target := _target(raw))}
        if not targets:
            return {}
        # The cause may name the URL of the main chain's node, which may hold a secret.
        unchecked = "the main chain is unavailable, so the transfer's target is not checked: try again later"
        refusals = dict.fromkeys(targets, RejectedTransaction("target-unchecked", unchecked))
        with suppress(ChainAccessError, TimeoutError):
            async with asyncio.timeout(READ_SECONDS):
                for index, target in targets.items():
                    if problem := await self.problem(target):
                        refusals[index] = RejectedTransaction("wrong-chain", problem)
                    else:
                        del refusals[index]
        return refusals


def _target(raw: bytes) -> int:
    # The search spares all other transactions a second decoding.
    if raw.find(GATEWAY) < 0:
        return 0
    try:
        return gateway_target(decode_transaction(raw))
    except InvalidTransaction:
        return 0  # The mempool gives the reason.
