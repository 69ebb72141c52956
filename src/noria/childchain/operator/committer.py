"""Posting batches on the main chain.

The committer remembers nothing. A commit that is lost, to a crash or a reorganisation, leaves its blocks in
the backlog, and they are posted again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Sequence
from typing import Final

import structlog

from noria.bindings.access import ChainAccessError, Head
from noria.bindings.sending import TransactionReverted, TransactionSender
from noria.childchain.hub.calls import commit_call, halt_call
from noria.childchain.keepers.proposals import Proposal
from noria.childchain.messages import Batch
from noria.childchain.operator.backlog import (
    KEPT_SIZE,
    POSTED_SIZE,
    Announced,
    BatchSize,
    batch_of,
    first_batch,
)
from noria.childchain.operator.collector import Collector
from noria.childchain.operator.policy import GAS_PER_BYTE, Policy
from noria.childchain.replica.chain import Replica
from noria.execution.chain import TRANSFER_GAS
from noria.execution.system_contracts import CHAIN_HUB

COMMITS_AT_ONCE: Final = 4
"""Four full batches take about half of a main-chain block."""
COMMIT_GAS: Final = 1_000_000
"""A commit's gas limit without its data. One that follows a pending commit cannot be estimated."""
KEPT_COMMIT_GAS: Final = COMMIT_GAS + GAS_PER_BYTE * 1_300
"""The call of a kept commit has fewer bytes than this, even with seven signatures."""
INCLUSION_SECONDS: Final = 86_400.0
"""A halted main chain keeps a commit pending. Giving up early would queue duplicates that all cost gas."""

_log = structlog.get_logger(__name__)


class Committer:
    """The part of an operator that posts the uncommitted blocks to the hub, in batches.

    Attributes
    ----------
    collector
        Gets the signatures for a kept child's batches.
    sending
        The transactions in flight.
    problem
        Why the last attempt failed, if it did.
    failed_at
        The main chain's head when the last attempt was refused or could not be paid for.
    """

    def __init__(
        self, replica: Replica, sender: TransactionSender, policy: Policy, collector: Collector | None = None
    ) -> None:
        self.collector = collector
        self._replica = replica
        self._sender = sender
        self._policy = policy
        self._has_woken_parent = False
        self._at_once = COMMITS_AT_ONCE
        self.sending: asyncio.Task[None] | None = None
        self.problem: str | None = None
        self.failed_at: Head | None = None

    @property
    def is_keeping(self) -> bool:
        """Whether the next batch's blocks go to the keepers instead of the main chain."""
        return self.collector is not None and not self.collector.is_posting

    @property
    def batch_size(self) -> BatchSize:
        """The size of the next batch when it is full."""
        return KEPT_SIZE if self.is_keeping else POSTED_SIZE

    def reap(self) -> None:
        """Forget finished transactions. Call it before a sync, so that the sync sees their effect."""
        if self.sending is not None and self.sending.done():
            finished = self.sending
            self.sending = None
            finished.result()

    def start_due(
        self, backlog: Sequence[Announced], now: int, gas_budget: int, work_left: int, *, flush: bool
    ) -> None:
        """Start the commits that are due, or all with `flush`, as far as gas and allowance suffice."""
        if self.sending is not None:
            return
        self.failed_at = None
        if not backlog and self.collector is not None:
            self.collector.start_roll_call()
        size = self.batch_size
        if not backlog or not (flush or self._policy.is_due(backlog, now, size)):
            self._at_once = COMMITS_AT_ONCE
            self.problem = None
            return
        history = self._replica.history
        limits = self._replica.limits
        head = history.head
        if gas_budget < COMMIT_GAS:
            self.failed_at = head
            return
        is_behind = not first_batch(backlog[:1], head, work_left, limits) or (
            head.timestamp < now and not self._has_woken_parent
        )
        if is_behind and history.final_number == head.number:
            # Only a development chain's head is final. Its time moves only with a transaction.
            self._has_woken_parent = True
            self.sending = asyncio.create_task(self._wake_parent())
            return
        collector = self.collector if self.is_keeping else None
        if collector is not None:
            backlog = collector.eligible(backlog, is_urgent=flush)
        proposals: list[Proposal] = []
        n = history.last_batch.n if history.last_batch else 0
        while len(proposals) < self._at_once and (
            blocks := first_batch(backlog, head, work_left, limits, size)
        ):
            batch = batch_of(self._replica.child, n + len(proposals) + 1, blocks)
            proposal = Proposal(batch, b"".join(block.posted for block in blocks))
            gas_budget -= KEPT_COMMIT_GAS if collector else _gas_limit(commit_call(batch, proposal.blocks))
            if gas_budget < 0:
                self.failed_at = None if proposals else head
                break
            proposals.append(proposal)
            work_left -= sum(block.counted_work(limits) for block in blocks)
            backlog = backlog[len(blocks) :]
            if not (flush or self._policy.is_due(backlog, now, size)):
                break
        if proposals:
            work = self._keep(collector, proposals, flush) if collector else self._post(proposals)
            self.sending = asyncio.create_task(work)

    def start_resignation(self, cause: str | None = None) -> None:
        """Give up the child, unless a commit is in flight. The node goes on answering challenges."""
        if self.sending is None:
            self.sending = asyncio.create_task(self._resign(cause))

    async def close(self) -> None:
        """Stop watching the transactions in flight."""
        if self.sending is not None:
            self.sending.cancel()
            await asyncio.wait([self.sending])
        if self.collector is not None:
            await self.collector.close()

    async def _wake_parent(self) -> None:
        await self._attempt(self._sender.send_call(self._sender.address, b"", gas=TRANSFER_GAS))

    async def _resign(self, cause: str | None) -> None:
        cause = cause or self.problem or "its account cannot pay for a commit and one proof"
        if await self._attempt(self._sender.send_call(CHAIN_HUB, halt_call(self._replica.child))):
            _log.error(
                "operator_resigned",
                reason=f"an inbox entry would soon have cost a tenth of the bond: {cause}",
                remedy="keep this node running until its batches are final, then run `noria child take`",
            )
        self.failed_at = None  # If it has failed, the next step tries to commit again.

    async def _keep(self, collector: Collector, proposals: list[Proposal], is_urgent: bool) -> None:
        async def commit_signed() -> None:
            if commits := await collector.collect(proposals, is_urgent=is_urgent):
                await self._send(commits, is_kept=True)
            else:
                self.problem = "too few keepers have signed"

        await self._attempt(commit_signed())

    async def _post(self, proposals: list[Proposal]) -> None:
        if self.collector is not None:
            self.collector.start_probe(proposals[0])
        commits = [(each.batch, commit_call(each.batch, each.blocks)) for each in proposals]
        await self._send(commits, is_kept=False)

    async def _send(self, commits: list[tuple[Batch, bytes]], *, is_kept: bool) -> None:
        trial = self._replica.access.call(CHAIN_HUB, commits[0][1], sender=self._sender.address)
        if await self._attempt(trial):
            self.problem = None
            # The sender assigns nonces in the order of these calls.
            has_progress, *_ = await asyncio.gather(*(self._commit(*each, is_kept) for each in commits))
            if has_progress:
                self.failed_at = None
        self._has_woken_parent = False

    async def _commit(self, batch: Batch, data: bytes, is_kept: bool) -> bool:
        sent = self._sender.send_call(
            CHAIN_HUB, data, gas=_gas_limit(data), timeout_seconds=INCLUSION_SECONDS
        )
        if is_done := await self._attempt(sent):
            _log.info(
                "batch_committed", n=batch.n, first=batch.first, last=batch.last, size=len(data), kept=is_kept
            )
        return is_done

    async def _attempt(self, request: Awaitable[object]) -> bool:
        try:
            await request
        except ChainAccessError as error:
            if str(error) != self.problem:
                _log.warning("commit_failed", reason=str(error))
            self.problem = str(error)
            if error.is_final or isinstance(error, TransactionReverted):
                self.failed_at = self._replica.history.head
            if isinstance(error, TransactionReverted):
                self._at_once = 1  # Only the first commit has a trial, and a failed one pays for its data.
            return False
        return True


def _gas_limit(data: bytes) -> int:
    return COMMIT_GAS + GAS_PER_BYTE * len(data)
