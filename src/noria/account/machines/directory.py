"""Binds the names that an executor's options use to addresses, and checks its labels."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Sequence
from typing import Final, TypeVar

from noria.account.funding.sponsors import seek_admission
from noria.account.machines.asking import ASK_SECONDS, NAMES_SECONDS, ask_machines
from noria.account.machines.choosing import InvalidMachines, find_machine, full_name, require_labels
from noria.account.machines.known import GroupNames
from noria.bindings.access import ChainAccess
from noria.bindings.lost_branches import is_in_group
from noria.bindings.members import is_member, read_members
from noria.market.requester.errors import NoMachine
from noria.market.requester.machine_names import machine_name
from noria.market.requester.machine_wish import MachineWish
from noria.primitives.errors import InvalidOption
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address

T = TypeVar("T")

FRESH_SECONDS: Final = 10.0
"""Answers serve this long, so a loop over a group's machines waits for the sleeping ones only once."""


class MachineDirectory:
    """The machines that one executor has chosen. `key` is its wallet's.

    A name keeps its first address, whatever the machines call themselves later. The methods raise
    `InvalidOption`, `NoMachine` if the wallet is not a member, and `ChainAccessError`.
    """

    def __init__(self, access: ChainAccess, key: PrivateKey) -> None:
        self._access = access
        self._key = key
        self._bound: dict[str, Address] = {}
        self._possible: set[MachineWish] = set()
        self._names: GroupNames | None = None
        self._asked_at = -math.inf
        self._asking = asyncio.Lock()

    async def addresses(self, listed: Sequence[Address | str]) -> tuple[Address, ...]:
        """Return the addresses of the machines from `listed_miners`. Whole addresses need no request."""
        found = tuple([await self._bind(each) if isinstance(each, str) else each for each in listed])
        for miner in found:
            # Otherwise, one machine could count as two replicas.
            if found.count(miner) > 1:
                raise InvalidMachines("miners", f"lists {machine_name(miner)} twice: remove one")
        return found

    async def _bind(self, text: str) -> Address:
        # Anybody can register a miner there, call it anything, and search for a key with any short address.
        if not is_in_group(self._access):
            raise InvalidMachines(
                "miners",
                f"lists {text!r:.80}, but only a group knows names and short addresses: on this network, "
                "list whole addresses, with 0x and 40 digits",
            )

        def find(names: GroupNames) -> Address:
            miner = find_machine(text, names.members)
            if text.casefold() == full_name(miner, names.members[miner]).casefold():
                names.confirm(miner)
            return miner

        folded = text.casefold()
        async with self._asking:
            if folded not in self._bound:
                self._bound[folded] = await self._look_up(find)
        return self._bound[folded]

    async def check_labels(self, wish: MachineWish) -> None:
        """Refuse labels that no wanted machine of a group has. Elsewhere, only the offers can tell."""

        def check(names: GroupNames) -> None:
            wanted = {miner: known for miner, known in names.members.items() if not wish.lack(miner, None)}
            require_labels(wish.labels, wanted)

        if wish.labels and wish not in self._possible and is_in_group(self._access):
            async with self._asking:
                await self._look_up(check)
            self._possible.add(wish)

    async def _look_up(self, decide: Callable[[GroupNames], T]) -> T:
        """Decide by recent answers. Before a refusal, give the machines that are still unknown more time."""
        if self._names is None or time.monotonic() - self._asked_at > FRESH_SECONDS:
            self._names = await self._ask(NAMES_SECONDS)
        try:
            return decide(self._names)
        except InvalidOption:
            if all(known.machine for known in self._names.members.values()):
                raise
        self._names = await self._ask(ASK_SECONDS)
        return decide(self._names)

    async def _ask(self, seconds: float) -> GroupNames:
        access = self._access
        # A new wallet becomes a member only with its first job, but machines answer only members.
        if not await is_member(access, self._key.address) and (
            reason := await seek_admission(access, self._key)
        ):
            raise NoMachine(f"only members can choose machines by name or label, and {reason}")
        members = await read_members(access) or ()
        names = GroupNames(access.genesis_root, await ask_machines(access, self._key, seconds), members)
        self._asked_at = time.monotonic()
        return names
