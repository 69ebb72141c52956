"""What a user has on a network and on this machine, as ``noria status`` shows it."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec

from noria.account.jobs.search import AccountJobs, find_jobs
from noria.account.providers.network_access import RequesterAccess, finality_problem
from noria.account.providers.node_errors import CallFailed
from noria.account.providers.rpc_access import RpcAccess
from noria.account.providers.saved_network import load_network
from noria.bindings.access import HistoryAccess
from noria.bindings.views import UndecodableReturnData
from noria.hosting.hub.views import open_apps
from noria.hosting.services.client.paid_time import PaidTime, paid_time, with_kinds
from noria.operate.miner.folder import known_folders
from noria.operate.miner.local_miner import LocalMiner, is_current
from noria.operate.miner.owner import read_own_work
from noria.operate.miner.registry.registration import standing_of
from noria.operate.network.group.allowances import held_lines, issued_lines
from noria.operate.network.group.releases import read_risks
from noria.operate.network.upgrade.advice import fork_problems
from noria.primitives.diagnostics.error_text import describe
from noria.primitives.errors import Error, OperationError
from noria.primitives.types import Address, Wei

T = TypeVar("T")

UPGRADE: Final = "`noria network upgrade` on the network's machines, or ask their owners"
PART_SECONDS: Final = 30.0


class _Described(msgspec.Struct):
    """The part of a node's description of a stall or a split that the overview shows."""

    text: str


class _Status(msgspec.Struct):
    """The part of ``noria_status`` that the overview reads."""

    stall: _Described | None = None
    split: _Described | None = None
    storageProblems: list[str] = []
    forks: dict[str, int] | None = None
    paused: str | None = None
    resting: str | None = None


@dataclass(frozen=True, slots=True)
class MinerOverview:
    """One of this machine's miners. What could not be read is None."""

    folder: Path
    address: Address
    is_running: bool
    standing: str | None
    work: list[dict[str, Any]] | None = None
    rest: str | None = None


@dataclass(slots=True)
class UserOverview:
    """A user's money, jobs, applications and miners.

    One part's failure does not hide the others. That part stays None, and `problems` gives the reason.
    """

    wallet: Address | None
    block: int | None = None
    balance: Wei | None = None
    jobs: AccountJobs | None = None
    apps: list[PaidTime] | None = None
    miners: list[MinerOverview] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    stall: str | None = None
    invitations: list[str] = field(default_factory=list)
    unknown_releases: list[str] = field(default_factory=list)
    machines: list[dict[str, Any]] | None = None
    machines_problem: str | None = None
    waiting: list[str] = field(default_factory=list)
    """Why this machine's scripts have not opened their jobs. No miner knows of those calls."""

    async def read_network(self, access: RequesterAccess) -> None:
        """Read the head, a group's machines, and all that the wallet has on this chain."""
        self.block = (await access.head()).number
        # A machine that is off delays its part by seconds, so the other parts are read meanwhile.
        machines = asyncio.create_task(self._read_machines(access))
        try:
            await self._read_chain(access)
            await self._part("the group's machines", machines)
        finally:
            machines.cancel()
            await asyncio.gather(machines, return_exceptions=True)

    async def _read_machines(self, access: RequesterAccess) -> None:
        if access.facts.is_group:
            # Only a group needs the work protocol, which is slow to import.
            from noria.operate.network.group.activity import member_folder, read_machines

            found = await read_machines(access, member_folder())
            self.machines = found["machines"]
            self.machines_problem = found["machines_problem"]

    async def _read_chain(self, access: RequesterAccess) -> None:
        if access.facts.is_group and not isinstance(access, RpcAccess):
            # A member's fuller account replaces this, if its RPC answers.
            self.stall = await finality_problem(access) or None
        await self._part("the state of finality", self._read_finality(access))
        if access.facts.is_group:
            await self._part("the invitation", self._read_invitation(access))
            await self._part("this machine's waiting calls", self._read_waiting(access))
        if self.wallet is not None:
            self.balance = await self._part("the balance", access.balance(self.wallet))
            self.jobs = await self._part("the jobs", _unfinished_jobs(access, self.wallet))
            await self._read_apps(access, self.wallet)

    async def read_miners(self) -> None:
        """Read each miner from its own chain, which need not be the user's."""
        for miner in map(LocalMiner, known_folders()):
            self.invitations += issued_lines(miner.path)
            if (address := miner.address) is not None:
                url = await self._part(f"the node in {miner.path}", miner.own_url())
                work = None
                rest = None
                if url is not None:
                    work = await self._part("the miner's work", read_own_work(miner))
                    rest = await self._part("the miner's finality", self._read_own_node(url))
                standing = await self._part("the miner's standing", _standing(miner, address))
                self.miners.append(MinerOverview(miner.path, address, url is not None, standing, work, rest))

    async def _read_apps(self, access: RequesterAccess, owner: Address) -> None:
        apps = await self._part("the applications", open_apps(access, owner))
        if apps is None:
            return
        kinds = await self._part("the applications' kinds", with_kinds(access, apps))
        services = {app.id for app, is_native in kinds or () if is_native}
        now = int(time.time())
        self.apps = [paid_time(app, now, is_native=app.id in services) for app in apps]
        self.problems += [each.warning for each in self.apps if each.warning]

    async def _read_waiting(self, access: RequesterAccess) -> None:
        # Only a group needs the journal, which is slow to import.
        from noria.account.jobs.store import waiting_words_on

        self.waiting = await asyncio.to_thread(waiting_words_on, access.genesis_root)

    async def _read_invitation(self, access: RequesterAccess) -> None:
        if (saved := load_network()) and saved.genesis_root == access.facts.genesis_root:
            self.invitations += await held_lines(saved.sponsor, is_member=saved.own_sponsor is not None)

    async def _read_finality(self, access: RequesterAccess) -> None:
        """Read a node's account of stalls and splits. Nothing proves it, so a group's laptop uses RPC."""
        if isinstance(access, RpcAccess):
            status = await self._status(access)
            self.stall = None if status.stall is None else status.stall.text
            if status.forks is not None:
                self.problems += fork_problems(status.forks, None, UPGRADE)
            if access.facts.is_group:
                risks = await read_risks(access)
                self.problems += risks.problems
                self.unknown_releases = risks.unknown
        elif (saved := load_network()) and saved.nodes and saved.genesis_root == access.facts.genesis_root:
            async with RpcAccess(*saved.nodes, genesis_root=saved.genesis_root) as member:
                await self._read_finality(member)

    async def _read_own_node(self, url: str) -> str | None:
        """Note a node's problems, and return why it starts no work; None if it does."""
        async with RpcAccess(url) as node:
            status = await self._status(node)
        self.problems += status.storageProblems
        return status.paused or status.resting

    async def _status(self, node: RpcAccess) -> _Status:
        """Return a node's status, and note its split among the problems."""
        status = _Status()
        # A development chain has no such method.
        with suppress(CallFailed):
            status = await node.ask("noria_status", kind=_Status)
        if status.split is not None and status.split.text not in self.problems:
            self.problems.append(status.split.text)
        return status

    async def _part(self, name: str, reading: Awaitable[T]) -> T | None:
        try:
            return await asyncio.wait_for(reading, PART_SECONDS)
        except TimeoutError:
            self.problems.append(f"cannot read {name} within {PART_SECONDS:.0f} s")
        except (Error, OSError) as error:
            self.problems.append(f"cannot read {name}: {describe(error)}")
        return None


async def _unfinished_jobs(access: HistoryAccess, owner: Address) -> AccountJobs:
    try:
        return await find_jobs(access, owner, ended=0)
    except UndecodableReturnData:
        return AccountJobs([], 0)  # The chain has no market.


async def _standing(miner: LocalMiner, address: Address) -> str:
    access = await miner.connect()
    try:
        # An old state may lack the miner's bond.
        if not await is_current(access):
            raise OperationError("its node is syncing, or its chain has halted: see `noria miner status`")
        return (await standing_of(access, address)).summary
    finally:
        await access.close()
