"""Keep a job's assignments equal to those on chain, and run a session for each."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Generic

from noria.bindings.access import MinerContact
from noria.bindings.lost_branches import is_in_group
from noria.bindings.market.values import ChainAssignment, Job
from noria.market.requester.assignment.channel import ChannelState, MinerChannel
from noria.market.requester.assignment.connection import Connection, WorkTransport
from noria.market.requester.assignment.session import MinerSession
from noria.market.requester.budget import AssignmentBudget, JobBudget
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal_writer import JournalWriter
from noria.market.requester.lifecycle.parking import ParkedChannel
from noria.market.requester.lifecycle.workload import A, JobWorkload
from noria.market.requester.transfer.line import ClientLine
from noria.market.requester.verification.claim_checks import Claimant
from noria.market.requester.vouchers import VoucherLedger
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.types import Address


class AssignmentRoster(Generic[A]):
    """The assignments of one job. The arguments belong to its `JobLifecycle`.

    A miner keeps its receipts by job number, index and price. So does the roster: if a reorganisation changes
    one of these or the miner, a new assignment supersedes the old one, which resumes if its branch returns.

    Attributes
    ----------
    current
        The assignments of the chain's branch, by index. The list changes in place.
    superseded
        Those of other branches.
    plan
        The plan with which the job is opened. The client's draw replaces it.
    line
        The transfers of all assignments.
    """

    def __init__(
        self,
        workload: JobWorkload[A],
        chain: JobContract,
        transport: WorkTransport,
        config: JobConfig,
        *,
        budget: JobBudget,
        vouchers: VoucherLedger,
        writer: JournalWriter,
        tasks: BackgroundTasks,
        clock: Callable[[], float],
    ) -> None:
        self.current: list[A] = []
        self.superseded: list[A] = []
        self.plan = config.plan
        # Audits check each miner's first results, and so need a second copy at once.
        self.line = ClientLine(clock, config.replicas + bool(config.audit))
        self._royalty = 0
        self._workload = workload
        self._chain = chain
        self._transport = transport
        self._config = config
        self._budget = budget
        self._vouchers = vouchers
        self._writer = writer
        self._tasks = tasks
        self._clock = clock
        self._sessions: dict[MinerChannel, asyncio.Task[None]] = {}
        self._look_ups: dict[Address, asyncio.Task[MinerContact | None]] = {}
        self._parked: dict[tuple[Claimant, int], ParkedChannel] = {}

    def adopt(self, channels: Sequence[ParkedChannel]) -> None:
        """Restore each of these channels when the chain first shows its assignment."""
        root = self._config.domain.genesis_root
        self._parked = {
            (Claimant(root, each.job, each.index, each.miner), each.price): each for each in channels
        }

    @property
    def everyone(self) -> list[A]:
        """The current assignments, and then the superseded ones."""
        return [*self.current, *self.superseded]

    def changed(self, job: Job, rows: Sequence[ChainAssignment]) -> list[ChainAssignment]:
        """Return the rows that would add an assignment, or change a cap."""
        caps = {_identity(each.channel): each.channel.budget.on_chain for each in self.current}
        return [row for row in rows if caps.get(self._identity_of(job, row)) != row.cap]

    def update(self, job: Job, rows: Sequence[ChainAssignment]) -> list[A]:
        """Supersede the assignments that the chain lacks, and add and return those that are new."""
        self._royalty = job.royalty
        found = {self._identity_of(job, row): row for row in rows}
        self.supersede([each for each in self.current if _identity(each.channel) not in found])
        known = {_identity(each.channel) for each in self.current}
        added = [self._add(*identity, row) for identity, row in found.items() if identity not in known]
        # Other threads take snapshots, and `list.sort` would show them an empty list.
        self.current[:] = sorted(self.current, key=lambda each: each.channel.claimant.index)
        return added

    def supersede(self, assignments: Sequence[A]) -> None:
        """Set assignments aside. Their receipts no longer count as spent."""
        for assignment in list(assignments):
            channel = assignment.channel
            self.current.remove(assignment)
            self.superseded.append(assignment)
            del self._budget.assignments[channel.claimant.index]
            channel.suspend()
            if (session := self._sessions.pop(channel, None)) is not None:
                session.cancel()

    def connect(self, assignment: A) -> None:
        """Start an assignment's session, unless its miner must get no work."""
        channel = assignment.channel
        if exclusion := self._exclusion_reason(channel.claimant, channel.budget.price - self._royalty):
            channel.exclude(exclusion)
            return
        connection = Connection(self._transport, self._config.protocol, self._clock)
        session = MinerSession(assignment, connection, partial(self._find_miner, channel.claimant.miner))
        self._sessions[channel] = self._tasks.spawn(self._workload.serve(assignment, session))

    def look_up(self, miners: Sequence[Address]) -> None:
        """Start to find these miners' addresses for their first sessions, while the job opens."""
        self._look_ups = {miner: self._tasks.spawn(self._chain.contact(miner)) for miner in miners}

    async def _find_miner(self, miner: Address) -> MinerContact | None:
        if miner in self._look_ups:
            return await self._look_ups.pop(miner)
        return await self._chain.contact(miner)

    def _identity_of(self, job: Job, row: ChainAssignment) -> tuple[Claimant, int]:
        claimant = Claimant(self._config.domain.genesis_root, job.number, row.k, row.miner)
        return claimant, row.price + job.royalty

    def _add(self, claimant: Claimant, price: int, row: ChainAssignment) -> A:
        former = [each for each in self.superseded if _identity(each.channel) == (claimant, price)]
        if former:
            (assignment,) = former
            self.superseded.remove(assignment)
            assignment.channel.resume()
            assignment.channel.budget.on_chain = row.cap
            assignment.channel.set_cap(row.cap)
        else:
            channel = MinerChannel(
                claimant,
                self._config.terms(claimant.job, self._transport.peer_id),
                AssignmentBudget(price, row.cap, on_chain=row.cap),
                on_ban=partial(self._on_ban, claimant.miner),
                clock=self._clock,
                line=self.line,
                vouchers=self._vouchers,
                is_in_group=is_in_group(self._chain.access),
            )
            if (parked := self._parked.pop((claimant, price), None)) is not None:
                parked.restore(channel, row.next_index)
            assignment = self._workload.on_assigned(channel)
        self._budget.assignments[claimant.index] = assignment.channel.budget
        self.current.append(assignment)
        return assignment

    def _on_ban(self, miner: Address, reason: str) -> None:
        """Store a ban. If it is for a superseded assignment, end the miner's current one too."""
        self._writer.ban(miner, reason)
        for channel in [each.channel for each in self.current]:
            if channel.claimant.miner == miner:
                channel.exclude(f"it was banned earlier: {reason}")

    def _exclusion_reason(self, claimant: Claimant, ask_price: int) -> str:
        named = self.plan.named
        # The index says nothing, because a repeated opening may leave out some of the named miners.
        if named and not self._config.hires_later and claimant.miner not in named:
            return "the job did not name this miner"
        # A miner could otherwise keep its tickets with a low price, and raise it just before the opening.
        drawn = (*self.plan.drawn, *self.plan.spares)
        if any(each.miner == claimant.miner and each.price < ask_price for each in drawn):
            return "it has raised its price since the draw"
        if (ban := self._writer.bans().get(claimant.miner)) is not None:
            return f"it was banned earlier: {ban.reason}"
        # The journal may have failed to store a ban of this job.
        for channel in (each.channel for each in self.superseded):
            if channel.claimant.miner == claimant.miner and channel.state is ChannelState.BANNED:
                return f"it was banned earlier: {channel.reason}"
        return ""


def _identity(channel: MinerChannel) -> tuple[Claimant, int]:
    return channel.claimant, channel.budget.price
