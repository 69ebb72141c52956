"""What a client must know of a group's chain, where a branch of days can lose against a much shorter one."""

from __future__ import annotations

import time
from typing import Final, Protocol, TypeGuard

from noria.bindings.access import AccountAccess
from noria.primitives.types import Address

REPLAY_SECONDS: Final = 40.0
"""How long a lost branch's transaction may take to return. Nodes repeat the waiting ones every 35 s."""
CURRENT_SECONDS: Final = 600
"""A node with an older head is catching up. An idle group's head is up to eight minutes old."""


class GroupAccess(AccountAccess, Protocol):
    """A client's access that knows whether its chain is a group's."""

    @property
    def is_group(self) -> bool:
        """Whether the chain is a group's."""
        ...


def is_in_group(access: object) -> TypeGuard[GroupAccess]:
    """Return whether a client's chain is known to be a group's."""
    return bool(getattr(access, "is_group", False))


async def has_replayed(access: AccountAccess, account: Address) -> bool:
    """Return whether the node is current, and holds no waiting transaction of the account."""
    if (await access.head()).timestamp < time.time() - CURRENT_SECONDS:
        return False
    return await access.mined_nonce(account) >= await access.nonce(account)
