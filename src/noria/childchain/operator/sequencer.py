"""The sequencer: it turns inbox entries and transactions into blocks that the hub will accept."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog

from noria._core import Engine, Header, NoriaError, StoreError
from noria.childchain.hub.periods import force_end
from noria.childchain.hub.prices import WORK_PER_BLOCK
from noria.childchain.operator.anchors import ANCHOR_DEPTH_MAX, Anchor, ParentClock, anchor_number
from noria.childchain.operator.backlog import (
    POSTED_SIZE,
    Announced,
    canonical_after,
    first_batch,
    fork_point,
    replay,
)
from noria.childchain.operator.building import Branch
from noria.childchain.operator.execution import ChildExecution
from noria.childchain.operator.loss_budget import FRAME_GAS, SPARE_GAS, posting_gas
from noria.childchain.operator.pacing import Pacing
from noria.childchain.operator.policy import Policy
from noria.childchain.operator.saved_mempool import MempoolFileError, SavedMempool
from noria.childchain.replica.chain import Replica
from noria.execution.mempool.admission import Outcome
from noria.execution.mempool.rejections import RejectedTransaction
from noria.primitives.concurrency.background import loop_time
from noria.primitives.disk.storage_faults import write_problem
from noria.primitives.hashes import keccak256
from noria.primitives.types import Address

LOGGED_HASHES: Final = 10
ANSWER_SECONDS: Final = 5.0
"""Longest wait of `Sequencer.submit` for a block."""
SAVE_SECONDS: Final = 1.0
"""A transaction that the pool has dropped can return only after a crash within this time."""
FAILURE: Final = "the operator cannot build or store blocks: its disk may be full, and its log has the cause"
_REFUSAL: Final = ("not-stored", f"{FAILURE}; send the same transaction again later")

_log = structlog.get_logger(__name__)


class Sequencer:
    """The part of an operator that builds the blocks above the replica's last committed one.

    Only `follow_parent` reads the replica, so a slow main chain never delays a transaction.

    Attributes
    ----------
    backlog, backlog_bytes
        The uncommitted blocks, oldest first, and the size of their posted form.
    work_left, batch_size
        The hub's allowance of work, and the size of a full batch. The owner keeps them current.
    hold
        The owner's reason to put no transactions into blocks. Inbox entries are still taken.
    has_failed
        Whether a build or a write has failed. Transactions are refused until the disk takes data again.
    """

    def __init__(
        self,
        chain: ChildExecution,
        replica: Replica,
        operator: Address,
        policy: Policy,
        clock: ParentClock,
        folder: Path,
    ) -> None:
        self._chain = chain
        self._replica = replica
        self._operator = operator
        self._policy = policy
        self._clock = clock
        self._folder = folder
        self.saved = SavedMempool(chain, folder)
        self.has_failed = False
        self.backlog: list[Announced] = []
        self.backlog_bytes = 0
        self.hold: str | None = None
        self.work_left = 0
        self.batch_size = POSTED_SIZE
        self._backlog_work = 0
        self._bytes_max = 0
        self._anchor: Anchor | None = None
        """The newest anchor. The head has taken exactly the entries up to it."""
        self._anchored_at = 0
        self._last_used: Header | None = None
        """The newest block with transactions. It may be committed before the entries that follow it."""
        self._closed_after: bytes | None = None
        """The last committed block at the time when empty blocks last closed a batch."""
        self._pacing = Pacing(policy.block_seconds)
        self._requests = 0
        """The number of customers' requests that wait for a block."""
        self._lock = asyncio.Lock()
        self._work = asyncio.Event()
        self._round: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        chain.on_pending = self._work.set

    @property
    def paused(self) -> str | None:
        """The reason why transactions wait in the mempool, if there is one."""
        if self.hold:
            return self.hold
        if self.has_failed:
            return FAILURE
        if self._anchor is None:
            return "the operator has no anchor on the main chain yet"
        if self.backlog_bytes >= self._bytes_max:
            return "the main chain has not yet taken the data of earlier blocks"
        if self._backlog_work > self._work_for_transactions():
            return "the child has reached the hub's limit on work, which lets followers keep up"
        if self.backlog and self._clock.now() - self.backlog[0].header.timestamp > self._policy.pause_seconds:
            return f"the main chain has taken no commit for over {self._policy.pause_seconds:g} s"
        return None

    def _work_for_transactions(self) -> int:
        """Return the usable allowance. A child with a rate keeps half of it for inbox entries."""
        limits = self._replica.limits
        head = self._replica.history.head
        if not limits.work_per_room:
            return self.work_left
        # The allowance also recovers while an idle development chain has no block that shows it.
        recovered = limits.rate * max(self._clock.now() - head.timestamp, 0)
        allowance = limits.allowance(self._replica.terms)
        return min(self.work_left, min(self.work_left + recovered, allowance) - allowance // 2)

    # ------------------------------------------------------------ transactions

    async def submit(self, raws: Sequence[bytes]) -> list[Outcome]:
        """Admit transactions and wait for their block, because only a build reveals some refusals.

        A transaction that gets no block, as behind a nonce gap or during a pause, is saved or else refused.
        """
        if self.has_failed:
            return [RejectedTransaction(*_REFUSAL)] * len(raws)
        outcomes = await self._chain.submit(raws)
        # Clients and followers take "already known" for an acceptance, so it must promise as much as a hash.
        accepted = {
            index: outcome if isinstance(outcome, bytes) else keccak256(raws[index])
            for index, outcome in enumerate(outcomes)
            if isinstance(outcome, bytes) or outcome.kind == "already-known"
        }
        hashes = list(accepted.values())
        await self._await_blocks(hashes)
        if any(map(self.saved.lacks, hashes)):
            await self._save_or_drop(hashes)
        for index, tx_hash in accepted.items():
            if (left := self._chain.mempool.departure(tx_hash)) is not None:
                outcomes[index] = RejectedTransaction(left.kind, left.message)
        return outcomes

    async def _await_blocks(self, hashes: list[bytes]) -> None:
        pool = self._chain.mempool
        waiting = [each for each in hashes if pool.is_executable(each)]
        # The relayer works beside a lone sender, and must not make it look like a crowd.
        is_customer = any(each and each.sender not in pool.own_accounts for each in map(pool.get, waiting))
        if is_customer and self._requests:
            self._pacing.record_overlap()
        self._requests += is_customer
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(ANSWER_SECONDS):
                    while waiting := [each for each in waiting if each in pool]:
                        self._work.set()
                        if not await asyncio.shield(self._round):
                            break
        finally:
            self._requests -= is_customer

    async def _save_or_drop(self, hashes: list[bytes]) -> None:
        # The lock keeps a refused transaction out of a running build. Those who wait for it share one write.
        async with self._lock:
            if not self.has_failed and any(map(self.saved.lacks, hashes)):
                await self._save()
            if unsaved := list(filter(self.saved.lacks, hashes)):
                for tx_hash in unsaved:
                    self._chain.mempool.drop(tx_hash, *_REFUSAL)
                self.saved.readmit_displaced()

    async def save(self) -> None:
        """Save the pool's changes. A failure raises nothing, because commits must go on."""
        async with self._lock:
            await self._save()

    async def keep_saved(self) -> None:
        """Save the changes that no request waits for, such as expiries, until cancelled."""
        while True:
            await asyncio.sleep(SAVE_SECONDS)
            await self.save()

    async def _save(self) -> None:
        try:
            await self.saved.save()
        except MempoolFileError as error:
            self.fail(error)

    # ------------------------------------------------------------ blocks

    async def run(self) -> None:
        """Build blocks from pending transactions until cancelled."""
        while True:
            await self._work.wait()
            await self._let_block_fill()
            self._work.clear()
            async with self._lock:
                has_progress = await self._build_pending()
            self._round.set_result(has_progress)
            self._round = asyncio.get_running_loop().create_future()
            if has_progress:
                self._pacing.record_block(loop_time())
                self._work.set()

    async def _let_block_fill(self) -> None:
        if not (seconds := self._delay()):
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while self._delay():
                    self._work.clear()
                    await self._work.wait()

    def _delay(self) -> float:
        pool = self._chain.mempool
        return self._pacing.delay(loop_time(), len(pool) - pool.gapped)

    async def _build_pending(self) -> bool:
        if self.paused or self._anchor is None or not (candidates := self._chain.mempool.next_round()):
            return False
        # A new anchor starts a new batch, so a busy child changes it once per commit interval.
        keeps = self.backlog and self._clock.now() - self._anchored_at < self._policy.commit_seconds
        branch = self._branch(self._chain.head, self.backlog[-1].anchor if keeps else self._anchor)
        branch.is_head = True
        try:
            return await self._chain.extend(branch, candidates)
        except NoriaError as error:
            self.fail(error)
            return False
        finally:
            self._append(branch.blocks)

    async def refresh(self) -> bool:
        """Add an empty block if the child is idle and a newer anchor exists. Return whether it did.

        Anybody may ask, so this costs the operator at most one commit per anchor and commit interval.
        """
        async with self._lock:
            head = self._chain.head
            anchor = self._anchor
            if self.paused or anchor is None or anchor.hash == head.parent_beacon_block_root:
                return False
            if self._clock.now() - head.timestamp < max(self._policy.commit_seconds, 1):
                return False
            await self._add_empty(self._branch(head, anchor), 1)
            return True

    async def confirm(self, now: int) -> None:
        """Add the empty blocks that are due after the last transaction. No commit may be in flight.

        They must join the head's batch, because a commit of their own would cost several times as much. They
        therefore keep the head's anchor and time, and the last of them come just before its commit.
        """
        async with self._lock:
            used = next(
                (each.header for each in reversed(self.backlog) if each.transactions), self._last_used
            )
            self._last_used = used
            if self.paused or not self.backlog or used is None:
                return
            last = self.backlog[-1]
            policy = self._policy
            pool = self._chain.mempool
            safe = self._replica.safe.hash
            is_closing = self._is_all_due(now)
            # Once for each commit, they count as a part of its fixed cost. The budget pays for all others.
            is_free = is_closing and self._closed_after != safe
            wanted = policy.empty_blocks if is_closing else policy.empty_blocks_after(now - used.timestamp)
            count = wanted - max(last.header.number - used.number, 0)
            count = min(count, (self._work_for_transactions() - self._backlog_work) // WORK_PER_BLOCK)
            if not is_free:
                count = min(count, (pool.budget.gas() - SPARE_GAS) // FRAME_GAS)
            if count <= 0:
                return
            branch = self._branch(last.header, last.anchor)
            branch.time = last.header.timestamp
            try:
                await self._add_empty(branch, count)
            except NoriaError as error:
                self.fail(error)  # A full disk must not prevent the commit.
                return
            if is_free:
                self._closed_after = safe
            else:
                pool.budget.spend(sum(posting_gas(block.posted) for block in branch.blocks))

    def _is_all_due(self, now: int) -> bool:
        """Return whether the commits that can start now reach the head."""
        replica = self._replica
        blocks = self.backlog
        while self._policy.is_due(blocks, now, self.batch_size):
            batch = first_batch(blocks, replica.history.head, self.work_left, replica.limits, self.batch_size)
            if not batch:
                break
            blocks = blocks[len(batch) :]
        return not blocks

    async def _add_empty(self, branch: Branch, count: int) -> None:
        await self._chain.writing(lambda _: branch.add_empty(count))
        await self._chain.switch_to(branch.tip.hash)
        self._append(branch.blocks)

    def fail(self, error: Exception) -> None:
        """Refuse transactions until a `follow_parent` finds that the disk takes data."""
        if not self.has_failed:
            _log.error("block_production_failed", error=str(error))
        self.has_failed = True

    # ------------------------------------------------------------ the main chain

    async def follow_parent(self) -> None:
        """After a sync: forget committed blocks, replace those that the hub would refuse, take entries."""
        try:
            await self._follow_parent()
        except StoreError as error:
            self.fail(error)  # The blocks that are already stored must still be committed.

    async def _follow_parent(self) -> None:
        replica = self._replica
        chain = self._chain
        history = replica.history
        safe = replica.safe
        async with self._lock:
            is_on_safe = chain.engine.is_canonical(safe.hash)
            if is_on_safe:
                await self._load_backlog(safe)
        anchors = await self._canonical_anchors()
        number = anchor_number(history, replica.terms.force_seconds, self._policy.confirmations)
        # The hub refuses an anchor that is older than the previous batch's, so anchors never go back.
        number = max([number, *(each.number for each in anchors.values())])
        anchor = Anchor.decode(await replica.anchor(number))
        async with self._lock:
            kept, reason = self._acceptable(anchors) if is_on_safe else (0, "the hub has other blocks")
            base = self.backlog[kept - 1].header if kept else safe
            branch = self._branch(base, anchor)
            await self._take_entries(branch, self.backlog[kept - 1].inbox if kept else history.inbox_taken)
            if reason is not None:
                await chain.writing(lambda _: self._repeat_transactions(branch, base, reason))
            if branch.tip.hash != chain.head.hash:
                await chain.switch_to(branch.tip.hash)
            self._set_backlog(self.backlog[:kept])
            self._append(branch.blocks)
            self._anchor = anchor
            self.has_failed = self.has_failed and write_problem(self._folder) is not None
            self._bytes_max = self._policy.backlog_bytes(anchor, history.head)
        self._work.set()

    async def stand_down(self) -> None:
        """Go back to the last committed block, and build nothing until the next `follow_parent`."""
        async with self._lock:
            self._anchor = None
            self._set_backlog([])
            try:
                await self._chain.switch_to(self._replica.safe.hash)
            except StoreError as error:
                self.fail(error)  # A former operator must still answer challenges.

    async def _load_backlog(self, safe: Header) -> None:
        blocks = [block for block in self.backlog if block.header.number > safe.number]
        head = self._chain.head
        tip = blocks[-1].header if blocks else safe
        if len(blocks) != head.number - safe.number or tip.hash != head.hash:
            blocks = await self._chain.read(replay, self._chain.engine, safe.number, blocks)
        self._set_backlog(blocks)

    async def _canonical_anchors(self) -> dict[bytes, Anchor]:
        """Return the anchors in use that the main chain still has, by hash."""
        in_use = {block.anchor.hash: block.anchor for block in self.backlog}
        if self._anchor is not None:
            in_use[self._anchor.hash] = self._anchor
        return {
            anchor.hash: anchor
            for anchor in in_use.values()
            if anchor.number <= self._replica.history.head.number
            and await self._replica.access.raw_header(anchor.number) == anchor.header
        }

    def _acceptable(self, anchors: dict[bytes, Anchor]) -> tuple[int, str | None]:
        """Return how many uncommitted blocks the hub can still accept, and why not the next one."""
        history = self._replica.history
        age_max = self._replica.limits.lag_seconds
        head = history.head
        last = history.last_batch
        queued = history.inbox_count()
        oldest_anchor = max(last.anchor if last else 0, head.number - ANCHOR_DEPTH_MAX)
        skipped = self.backlog and history.queued_at(history.inbox_count(self.backlog[0].anchor.number))
        if skipped and force_end(history.terms, *skipped).has_passed(head):
            return 0, "an overdue inbox entry must come first"
        latest_time = self._clock.now() + age_max
        for count, block in enumerate(self.backlog):
            if block.anchor.hash not in anchors or (
                block.entries
                and (block.inbox > queued or history.inbox_hash(block.inbox) != block.inbox_hash)
            ):
                return count, "the main chain has reorganised"
            if block.header.timestamp <= head.timestamp - age_max or block.anchor.number < oldest_anchor:
                return count, "they are too old to commit"
            if block.header.timestamp > latest_time:
                return count, "their time is in the future"
        return len(self.backlog), None

    async def _take_entries(self, branch: Branch, taken: int) -> None:
        history = self._replica.history
        stop = history.inbox_count(branch.anchor.number)

        def add(_: object) -> None:
            branch.add_entries(entries)

        while taken < stop:
            entries = history.next_entries(taken, stop)
            await self._chain.writing(add)
            taken = branch.blocks[-1].inbox

    def _repeat_transactions(self, branch: Branch, base: Header, reason: str) -> None:
        """Run the transactions of the abandoned blocks again, in the order that users were told.

        The mempool would reorder them, and drop a payment that spends an earlier one's money. The old blocks
        stay canonical meanwhile, so a crash loses nothing.
        """
        engine = self._chain.engine
        abandoned = list(canonical_after(engine, fork_point(engine, base).number))
        for block_hash in abandoned:
            branch.add_transactions(engine.transactions(block_hash) or [])
        if abandoned:
            changed = changed_outcomes(engine, abandoned, (block.header.hash for block in branch.blocks))
            _log.warning(
                "blocks_replaced",
                count=len(abandoned),
                reason=reason,
                left_out=len(branch.rejected),
                changed=len(changed),
                first_changed=changed[:LOGGED_HASHES],
            )

    def _branch(self, parent: Header, anchor: Anchor) -> Branch:
        return Branch(self._chain.engine, parent, anchor, self._clock.now(), self._operator)

    def _append(self, blocks: list[Announced]) -> None:
        if blocks and (not self.backlog or self.backlog[-1].anchor.hash != blocks[0].anchor.hash):
            self._anchored_at = blocks[0].header.timestamp
        self.backlog += blocks
        self._backlog_work += sum(block.counted_work(self._replica.limits) for block in blocks)
        self.backlog_bytes += sum(len(block.posted) for block in blocks)

    def _set_backlog(self, blocks: list[Announced]) -> None:
        self.backlog = blocks
        self._backlog_work = sum(block.counted_work(self._replica.limits) for block in blocks)
        self.backlog_bytes = sum(len(block.posted) for block in blocks)


def changed_outcomes(engine: Engine, old_blocks: Iterable[bytes], new_blocks: Iterable[bytes]) -> list[str]:
    """Return the hashes of the transactions that are in both runs of blocks, with another status or logs."""
    before = dict(_outcomes(engine, old_blocks))
    return [name for name, outcome in _outcomes(engine, new_blocks) if before.get(name, outcome) != outcome]


def _outcomes(engine: Engine, blocks: Iterable[bytes]) -> Iterator[tuple[str, bytes]]:
    """Yield each transaction's hash and a digest of its outcome, because the logs can be large."""
    for block_hash in blocks:
        for receipt in json.loads(engine.block_receipts_json(block_hash) or b"[]"):
            logs = [(log["address"], log["topics"], log["data"]) for log in receipt["logs"]]
            yield receipt["transactionHash"], keccak256(json.dumps([receipt["status"], logs]).encode())
