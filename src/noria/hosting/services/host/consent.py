"""Whose services this machine runs, and the memory that it holds ready for them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final, Generic, TypeVar

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.members import is_member
from noria.hosting.services.probe import Probe
from noria.hosting.services.settings import ServiceSettings
from noria.jail.machine_settings import Installer, MachineSettings
from noria.jail.mounts.view import View
from noria.jail.protocol.shapes import too_little
from noria.jail.python_versions import how_to_add
from noria.primitives.addresses import checksum_address
from noria.primitives.concurrency.background import loop_time
from noria.primitives.types import Address, Hash32

ACCOUNTS_MAX: Final = 1_024
MISSING_NAMED_MAX: Final = 8
"""So many of the longest entries fit into a `Consent`."""
NO_HOSTING: Final = "this miner hosts nothing: its owner can start it with --hosting"
NO_NATIVE: Final = "this miner runs no native code: its owner can start it with --native"

_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class ServiceMachine:
    """The miner's machine as services use it. They share all of it with the miner's native calls.

    Attributes
    ----------
    serves
        Whether an account may run native calls here. It may raise `ChainAccessError`.
    reserve
        Takes the bytes of memory that calls must leave to the running services.
    probe
        Returns once a server answers. Without it, an open port counts, as a simulated server needs.
    """

    settings: MachineSettings
    view: View
    packages: Installer
    serves: Callable[[Address], Awaitable[bool]]
    reserve: Callable[[int], None]
    probe: Probe | None = None


class AccountCheckCache(Generic[_T]):
    """A cache for a check of accounts that reads the chain, such as whether one is a member.

    An answer counts for `seconds`, and for longer while the chain cannot be read.
    """

    def __init__(self, test: Callable[[Address], Awaitable[_T]], seconds: float) -> None:
        self._test = test
        self._seconds = seconds
        self._known: dict[Address, tuple[_T, float]] = {}

    async def __call__(self, account: Address) -> _T:
        """Return the answer, or raise `ChainAccessError` if there has never been one."""
        known = self._known.get(account)
        if known and loop_time() < known[1]:
            return known[0]
        try:
            answer = await self._test(account)
        except ChainAccessError:
            if known is None:
                raise
            return known[0]
        self._known.pop(account, None)
        self._known[account] = answer, loop_time() + self._seconds
        if len(self._known) > ACCOUNTS_MAX:
            del self._known[next(iter(self._known))]
        return answer


def shortfall(machine: MachineSettings, pythons: list[str], taken_bytes: int, asked: ServiceSettings) -> str:
    """Say what a machine lacks for a service, when others have `taken_bytes` of its memory."""
    free = max(machine.memory_bytes - taken_bytes, 0)
    if asked.python not in pythons:
        return f"this miner has no Python {asked.python}: {how_to_add(asked.python)}"
    if asked.cores > machine.cores:
        return f"this miner has {machine.cores} of {asked.cores} cores: ask for fewer with --cores"
    if asked.memory_bytes > free:
        lack = too_little(free, asked.memory_bytes, "memory")
        return f"this miner {lack} beside its other services: ask for less with --memory"
    return ""


class Consents:
    """Decides whose services this machine runs, and keeps account of the memory that they need.

    Without a `machine` it refuses all, and gives `problem` as the reason. Each ``refuse_`` method returns the
    reason for a refusal, or an empty string.

    A host on standby counts the service's memory as taken too, so that a takeover fits. Other services cannot
    claim that memory, but native calls may use it until the takeover.
    Methods that ask about accounts may raise `ChainAccessError`.
    """

    def __init__(
        self,
        me: Address,
        access: ChainAccess,
        machine: ServiceMachine | None,
        seconds: float,
        problem: str = "",
    ) -> None:
        self.machine = machine
        self.is_member = AccountCheckCache(lambda account: is_member(access, account), seconds)
        self._refusals = AccountCheckCache(self._judge_owner, seconds)
        self._access = access
        self._me = me
        self._problem = problem or NO_NATIVE
        self._promised: dict[Hash32, int] = {}
        self._running: dict[Hash32, int] = {}

    async def accepts(self, owner: Address) -> bool:
        """Return whether this machine is known to run an owner's services."""
        try:
            return not await self.refuse_owner(owner)
        except ChainAccessError:
            return False

    async def refuse_owner(self, owner: Address) -> str:
        """Return why this machine runs no service of an owner, with the remedy; normally nothing."""
        return await self._refusals(owner)

    async def _judge_owner(self, owner: Address) -> str:
        if self.machine is None:
            return self._problem
        name = checksum_address(owner)
        # Without a fixed list, `serves` is itself a test of membership, so it is asked first. In the other
        # order, an owner who is expelled between the two reads would be told of a list that does not exist.
        is_served = await self.machine.serves(owner)
        if not await is_member(self._access, owner):
            return f"the service's owner is not a member: a founder can run `noria network admit {name}`"
        if not await is_member(self._access, self._me):
            return "this miner is not a member of the group"
        if not is_served:
            return f"this miner serves a fixed list: its owner can add {name} to --native-for"
        return ""

    def refuse_settings(self, app: Hash32, settings: ServiceSettings) -> str:
        """Return what this machine lacks for an application's settings, apart from the command."""
        if self.machine is None:
            return self._problem
        # The reason names only what is missing, because the machine's list of destinations is private.
        if missing := self.machine.settings.connections.allowed.missing(settings.destinations):
            named = ",".join(map(str, missing[:MISSING_NAMED_MAX]))
            rest = f" and {len(missing) - MISSING_NAMED_MAX} more" if missing[MISSING_NAMED_MAX:] else ""
            return f"this miner does not allow {named}{rest}: its owner can add that to --native-connect"
        taken = sum(size for other, size in self._promised.items() if other != app)
        return shortfall(self.machine.settings, self.machine.view.versions(), taken, settings)

    async def refuse_command(self, name: str) -> str:
        """Return a reason unless the machine itself has a program, or the name is a path in ``/data``."""
        if self.machine is None:
            return self._problem
        is_given = name in ("python", "python3") or name.startswith("/data/")
        if is_given or await asyncio.to_thread(self.machine.view.has_command, name):
            return ""
        return (
            f"this miner has no command {name[:100]!r}: add the package that brings it,"
            " or the miner's owner can use --native-path"
        )

    def claim(self, app: Hash32, memory_bytes: int, *, is_running: bool) -> None:
        """Set an application's memory, which is 0 once it has gone."""
        before = sum(self._running.values())
        running_bytes = memory_bytes if is_running else 0
        for claims, size in ((self._promised, memory_bytes), (self._running, running_bytes)):
            claims[app] = size
            if not size:
                del claims[app]
        if self.machine is not None and (total := sum(self._running.values())) != before:
            self.machine.reserve(total)
