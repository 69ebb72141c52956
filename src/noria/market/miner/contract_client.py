"""The implementation of `noria.market.miner.terms.MarketChain` on top of a `ChainAccess`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from noria.bindings.access import ChainAccess, TransactionResult
from noria.bindings.attestation_registry import read_hiring_terms
from noria.bindings.market.calls import (
    approve_call,
    commit_approved_call,
    commit_call,
    credit_call,
    finalize_call,
)
from noria.bindings.market.events import ASSIGNED_TOPIC, Assigned, address_topic, decode_event
from noria.bindings.market.values import ChainAssignment, Job, SettledBatch
from noria.bindings.market.views import has_wages, read_assignment, read_batch, read_credit, read_job
from noria.bindings.sending import TransactionOverdue, TransactionReverted, TransactionSender
from noria.execution.system_contracts import JOB_MARKET, SETTLEMENT
from noria.market.miner.terms import HeldVoucher
from noria.primitives.types import Hash32, Signature
from noria.work.units.batches import BatchCommitment

NO_SIGNATURE: Final = b""


class MinerContracts:
    """Reads the market contracts through `access` and calls them from the miner's account with `sender`."""

    def __init__(self, access: ChainAccess, sender: TransactionSender) -> None:
        self._access = access
        self._sender = sender
        self._miner = sender.address

    async def job(self, job: int) -> Job | None:
        """Return a job, or None if it does not exist."""
        return await read_job(self._access, job)

    async def assignment(self, job: int, k: int) -> ChainAssignment | None:
        """Return an assignment, or None if it does not exist."""
        return await read_assignment(self._access, job, k)

    async def batch(self, root: Hash32) -> SettledBatch | None:
        """Return a batch that this miner has committed."""
        return await read_batch(self._access, self._miner, root)

    async def credit_of(self, root: Hash32) -> int:
        """Return the credit that a batch of this miner has earned, in fuel."""
        return await read_credit(self._access, self._miner, root)

    async def has_wages(self) -> bool:
        """Return whether the contracts follow the fork ``wages``."""
        return await has_wages(self._access)

    async def assigned(self, first: int, last: int) -> list[tuple[int, int]]:
        """Return (job, k) for each assignment of this miner in blocks `first` to `last`."""
        topics: list[list[Hash32] | None] = [[ASSIGNED_TOPIC], None, [address_topic(self._miner)]]
        events = map(decode_event, await self._access.logs([JOB_MARKET], topics, first, last))
        return [(event.job, event.k) for event in events if isinstance(event, Assigned)]

    async def ask_price(self) -> int | None:
        """Return this miner's ask price in wei per fuel, or None if it is not registered."""
        terms = await read_hiring_terms(self._access, self._miner)
        return None if terms is None else terms.ask_price

    async def gas_price(self) -> int:
        """Return the current base fee plus tip, in wei per gas."""
        return (await self._access.head()).base_fee + await self._access.tip()

    async def settle(
        self, batch: BatchCommitment, voucher: HeldVoucher, approval: Signature | None
    ) -> TransactionResult | None:
        """With ``wages``: commit, pay and credit a batch. An approval lets blocks show its receipts."""
        return await self._send(
            commit_call(batch.job, batch.k, batch, voucher.total, voucher.signature, approval)
        )

    async def commit(
        self, batch: BatchCommitment, voucher: HeldVoucher | None, approval: Signature | None
    ) -> TransactionResult | None:
        """Before ``wages``: commit a batch with its approval, or else with the payment voucher."""
        job = batch.job
        k = batch.k
        if approval is not None:
            return await self._send(commit_approved_call(job, k, batch, approval))
        total, signature = (voucher.total, voucher.signature) if voucher else (0, NO_SIGNATURE)
        return await self._send(commit_call(job, k, batch, total, signature))

    async def approve(
        self, job: int, k: int, batches: Sequence[tuple[Hash32, Signature]]
    ) -> TransactionResult | None:
        """Before ``wages``: claim payment for batches that were approved after their commit."""
        roots = [root for root, _ in batches]
        approvals = [approval for _, approval in batches]
        return await self._send(approve_call(job, k, roots, approvals))

    async def finalize(self, job: int, k: int, roots: Sequence[Hash32]) -> TransactionResult | None:
        """Claim payment for batches whose challenge period has ended."""
        return await self._send(finalize_call(job, k, roots))

    async def credit(self, job: int, k: int, roots: Sequence[Hash32]) -> TransactionResult | None:
        """Before ``wages``: claim credit for paid batches."""
        return await self._send(credit_call(job, k, roots))

    async def _send(self, call: bytes) -> TransactionResult | None:
        try:
            return await self._sender.send_call(SETTLEMENT, call)
        except TransactionReverted as error:
            return error.result
        except TransactionOverdue:
            return None
