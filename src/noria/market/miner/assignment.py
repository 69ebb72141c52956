"""The state of one assignment: its queued and running units, and its held and released results.

This module does no I/O and runs on one event loop. `noria.market.miner.assignment_table` writes each receipt
to the journal before the requester can see it.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final

import msgspec

from noria.market.contracts import ChainAssignment, Job
from noria.market.messages import (
    LOG_BYTES_MAX,
    REASON_CHARACTERS_MAX,
    UNITS_MAX,
    BatchOffer,
    BlobPart,
    BytesPart,
    Collected,
    Failure,
    Refused,
    Result,
    Seal,
    Unit,
)
from noria.market.miner.abandoned import Abandoned
from noria.market.miner.admission import check_unit, inline_bytes, unit_digest
from noria.market.miner.journal_records import AssignmentRecord, ReceiptRecord
from noria.market.miner.terms import HeldVoucher
from noria.market.miner.units import (
    Finished,
    OrderedUnit,
    Signing,
    Unacknowledged,
    UnitStage,
    unacknowledged_of,
)
from noria.market.typed_data import seal
from noria.primitives.types import Hash32, Signature
from noria.work.ids import BlobId
from noria.work.receipts import Receipt

WINDOW: Final = 512
"""Most units per assignment that are ordered but not yet released."""
UNRELEASED_MAX: Final = 64
"""Most started but unpaid units per assignment. Bounds the miner's loss."""
UNTAKEN_MAX: Final = 2_048
UNTAKEN_BYTES_MAX: Final = 32 << 20
INLINE_QUEUED_MAX: Final = 64 << 20
"""Most bytes of inline input in the unreleased units of one assignment."""
ANSWER_BYTES_MAX: Final = 3 << 20
FAILURES_MAX: Final = 4_096


class Assignment:
    """This miner's part in one job.

    Parameters
    ----------
    record
        Persistent state. This class updates it, and its callers write it to the journal.
    job, on_chain
        The job and the assignment as last read from the chain.
    signer
        Keys and weight rules for this miner's receipts.
    pinned
        Whether the chain specification pins the program.

    Attributes
    ----------
    peer
        The peer that acts for the requester; None before the first `Hello`.
    is_canonical
        Whether the assignment exists on the canonical chain.
    closing
        Whether the job is over, so that no further unit runs or is released.
    problem
        The reason why work is suspended although the job continues; normally empty.
    paid, credited
        Wei paid and weight credited, also in blocks that are not final.
    spent_seconds
        Worker time used, for fair scheduling.
    stale_outputs
        Large outputs that are no longer needed. The caller drops them from the store.
    generation
        Identifies this activation to `noria.market.miner.outputs`.
    """

    def __init__(
        self,
        record: AssignmentRecord,
        job: Job,
        assignment: ChainAssignment,
        signing: Signing,
        *,
        pinned: bool,
    ) -> None:
        self.record, self.job, self.assignment, self.pinned = record, job, assignment, pinned
        self._signing = signing
        self.peer: str | None = None
        self.is_here = True
        self.closing = False
        self.problem = ""
        self.flush = False
        self.spent_seconds = 0.0
        self.paid, self.credited = record.paid, record.credited
        self.note = ""
        self.offers: list[BatchOffer] = []
        self.units: dict[int, OrderedUnit] = {}
        self.results: dict[int, Unacknowledged] = {}
        self.failures: dict[int, Failure] = {}
        self.running = 0
        self.told_earned = record.earned
        self.unwanted: list[BlobId] = []
        self.turn = 0
        self._queue: deque[OrderedUnit] = deque()
        self._abandoned = Abandoned()
        self._held: deque[OrderedUnit] = deque()
        self._sealed = 0
        self._inline_bytes = 0
        self._untaken_bytes = 0
        self._news = True
        self._sent_seconds = 0.0
        self._collects = 0
        self._wakeup = asyncio.Event()

    # ------------------------------------------------------------ money

    @property
    def price(self) -> int:
        """Wei per fuel, royalty included."""
        return self.record.price + self.record.royalty

    @property
    def budget(self) -> int:
        """Most wei that the miner may charge: the lower of voucher total and cap."""
        return min(self.record.allow_total, self.assignment.cap)

    @property
    def allow(self) -> HeldVoucher | None:
        """The latest payment voucher."""
        total, signature = self.record.allow_total, self.record.allow_signature
        return HeldVoucher(total, Signature(signature)) if signature else None

    @property
    def needed(self) -> int:
        """The voucher total in wei that releases the next held result; 0 if no result is held."""
        return self.record.earned + self._price_of(self._held[0]) if self._held else 0

    def _price_of(self, unit: OrderedUnit) -> int:
        assert unit.finished is not None
        return unit.finished.fuel * self.price

    def _pays_for_next(self) -> bool:
        return bool(self._held) and self._goes_on and self.needed <= self.budget

    @property
    def _goes_on(self) -> bool:
        return self.is_here and not self.closing and not self.problem

    # ------------------------------------------------------------ orders

    def order(self, unit: Unit) -> Refused | None:
        """Queue a unit, or return a refusal. Ordering the same unit again has no effect."""
        number, digest = unit.number, unit_digest(unit)
        known = self.units.get(number)
        if known is not None:
            return None if known.digest == digest else _taken(number)
        if number in self.failures:
            return None
        if number in self.record.spent:
            released = self.results.get(number)
            return None if released is not None and released.digest == digest else _taken(number)
        refused = self._has_room(unit) or check_unit(unit)
        if refused is not None:
            return refused
        entry = OrderedUnit(
            self, number, unit.fuel_limit, tuple(unit.parts), digest, inline_bytes(unit), unit.sealed
        )
        self.units[number] = entry
        self._inline_bytes += entry.inline_bytes
        self._queue.append(entry)
        return None

    def _has_room(self, unit: Unit) -> Refused | None:
        number = unit.number
        if self.closing:
            return Refused(number, "closing", "the job is over")
        if self.problem:
            return Refused(number, "full", self.problem)
        if len(self.units) >= WINDOW or len(self.results) >= UNTAKEN_MAX:
            return Refused(number, "full", f"{len(self.units)} units in flight: acknowledge results or wait")
        if self._untaken_bytes > UNTAKEN_BYTES_MAX or len(self.failures) >= FAILURES_MAX:
            return Refused(number, "full", "too many unacknowledged results: acknowledge them first")
        if self._inline_bytes + inline_bytes(unit) > INLINE_QUEUED_MAX:
            return Refused(number, "full", "too much inline input is queued: upload shared data as a blob")
        # Reserve a range for each unit in flight: a later failure would leave a gap in the receipts.
        if not self.record.spent.has_room(len(self.units) + 1):
            return Refused(number, "full", "unit numbers are too scattered: use consecutive numbers")
        if len(self._held) >= UNRELEASED_MAX:
            return Refused(number, "unpaid", f"{len(self._held)} results need a voucher for {self.needed} wei")
        if self.record.earned >= self.assignment.cap:
            return Refused(number, "unpaid", f"the assignment's cap of {self.assignment.cap} wei is used up")
        return None

    # ------------------------------------------------------------ running

    @property
    def queued(self) -> int:
        """Number of units that have not started."""
        return len(self._queue)

    @property
    def held(self) -> int:
        """Number of results that wait for a higher voucher or cap."""
        return len(self._held)

    @property
    def abandoned(self) -> int:
        """Number of units that were cancelled after they had started and are not yet offset."""
        return len(self._abandoned)

    @property
    def unreleased(self) -> int:
        """Number of started but unreleased units, including abandoned ones."""
        return self.running + self._sealed + len(self._held) + self.abandoned

    def may_begin(self) -> bool:
        """Return whether a queued unit may start."""
        return bool(self._queue) and self._goes_on and self.unreleased < UNRELEASED_MAX

    def begin(self) -> OrderedUnit:
        """Dequeue the next unit and mark it as running. Check `may_begin` first."""
        unit = self._queue.popleft()
        unit.state, unit.begun_seconds = UnitStage.RUNNING, time.monotonic()
        self.running += 1
        return unit

    def finish(self, unit: OrderedUnit, finished: Finished) -> None:
        """Record the result of a unit."""
        if not self._ended(unit):
            self._let_go(finished)
            return
        unit.finished, unit.future, unit.parts = finished, None, self._kept_parts(unit, finished)
        if unit.sealed:
            record = self.record
            unit.state = UnitStage.SEALED
            # Also if the reveal was requested already: the result must match a commitment from before a
            # restart.
            unit.nonce = self._signing.nonce(record.job, record.k, unit.number, finished.unit)
            unit.seal = seal(
                self._signing.genesis_root,
                record.job,
                finished.unit,
                unit.nonce,
                finished.status,
                finished.output_id,
                finished.fuel,
                self._signing.key.address,
            )
        if unit.sealed and not unit.opened:
            self._sealed += 1
            self.tell()
        else:
            self._hold(unit)

    def fail(self, unit: OrderedUnit, reason: str, message: str) -> None:
        """Record that this miner could not run a unit."""
        if self._ended(unit):
            self._drop(unit, reason, message)

    def _ended(self, unit: OrderedUnit) -> bool:
        if unit.state is UnitStage.RUNNING:
            self.running -= 1
        return self.units.get(unit.number) is unit

    def _hold(self, unit: OrderedUnit) -> None:
        unit.state = UnitStage.HELD
        self._held.append(unit)
        if len(self._held) == 1 and not self._pays_for_next():
            self.tell()

    def _kept_parts(self, unit: OrderedUnit, finished: Finished) -> tuple[BytesPart | BlobPart, ...]:
        """Return the input parts if a work certificate may need them."""
        return unit.parts if self._weight(unit, finished) else ()

    def _weight(self, unit: OrderedUnit, finished: Finished) -> int:
        carries = self._signing.rules.carries_weight(
            fuel_limit=unit.fuel_limit,
            input_bytes=finished.input_bytes,
            pinned=self.pinned,
            public=self.job.public,
        )
        return finished.fuel if carries and self.job.earns_credit else 0

    # ------------------------------------------------------------ requests

    def open(self, numbers: Iterable[int]) -> None:
        """Allow the release of results for which only a commitment was sent."""
        for number in numbers:
            unit = self.units.get(number)
            if unit is None:
                continue
            unit.opened = True
            if unit.state is UnitStage.SEALED:
                self._sealed -= 1
                self._hold(unit)

    def cancel(
        self, numbers: Iterable[int], reason: str = "cancelled", message: str = ""
    ) -> list[OrderedUnit]:
        """Cancel unreleased units and return the running ones, which the caller must stop.

        Started units count as unreleased until they are offset. Otherwise a requester could keep the miner
        working for free by cancelling every unit, even after seeing its result commitment.
        """
        running = []
        for number in numbers:
            unit = self.units.get(number)
            if unit is None or unit.state is UnitStage.RELEASING:
                continue
            if spent_seconds := unit.spent_seconds:
                self._abandoned.add(spent_seconds)
            if unit.state is UnitStage.RUNNING:
                running.append(unit)
            elif unit.state is UnitStage.QUEUED:
                self._queue.remove(unit)
            elif unit.state is UnitStage.SEALED:
                self._sealed -= 1
            elif unit.state is UnitStage.HELD:
                self._held.remove(unit)
            self._drop(unit, reason, message)
        return running

    def take(self, numbers: Iterable[int]) -> list[int]:
        """Drop the results and failures that the requester has received; return their receipt indices."""
        indices = []
        for number in numbers:
            self.failures.pop(number, None)
            untaken = self.results.pop(number, None)
            if untaken is not None:
                self._untaken_bytes -= untaken.size
                if untaken.result.output is None:
                    self.unwanted.append(BlobId(Hash32(untaken.result.output_id)))
                indices.append(untaken.result.index)
        return indices

    def _drop(self, unit: OrderedUnit, reason: str, message: str) -> None:
        del self.units[unit.number]
        self._inline_bytes -= unit.inline_bytes
        if unit.finished is not None:
            self._let_go(unit.finished)
        self.failures[unit.number] = Failure(unit.number, reason, message[:REASON_CHARACTERS_MAX])
        self.tell()

    def _let_go(self, finished: Finished) -> None:
        if finished.output is None:
            self.unwanted.append(finished.output_id)

    # ------------------------------------------------------------ release

    def release(self) -> list[ReceiptRecord]:
        """Sign receipts, in order, for the results that the budget covers. `released` publishes them."""
        made = []
        while self._pays_for_next():
            unit = self._held[0]
            made.append(self._receipt(unit))
            unit.state = UnitStage.RELEASING
            self._held.popleft()
            self._abandoned.make_up(unit.spent_seconds)
        return made

    def _receipt(self, unit: OrderedUnit) -> ReceiptRecord:
        record, finished, signing = self.record, unit.finished, self._signing
        assert finished is not None
        record.spent.add(unit.number)
        weight = self._weight(unit, finished)
        receipt = Receipt(
            genesis_root=signing.genesis_root,
            job=record.job,
            k=record.k,
            miner=signing.key.address,
            index=record.next_index,
            unit_id=finished.unit,
            output_id=finished.output_id,
            status=finished.status,
            fuel=finished.fuel,
            weight=weight,
        )
        signature = signing.key.sign(receipt.leaf().hash)
        record.next_index += 1
        record.earned += finished.fuel * self.price
        record.fuel += finished.fuel
        record.weight += weight
        return ReceiptRecord(
            index=receipt.index,
            number=unit.number,
            digest=unit.digest,
            unit=finished.unit,
            input=finished.input,
            parts=msgspec.msgpack.encode(unit.parts) if weight else b"",
            fuel_limit=unit.fuel_limit,
            status=int(finished.status),
            fuel=finished.fuel,
            weight=weight,
            output_id=finished.output_id,
            nonce=unit.nonce,
            output=finished.output,
            output_bytes=finished.output_bytes,
            log=finished.log[:LOG_BYTES_MAX],
            milliseconds=finished.milliseconds,
            signature=signature,
        )

    def released(self, records: Sequence[ReceiptRecord]) -> None:
        """Make results visible to the requester once their receipts are on disk."""
        for record in records:
            unit = self.units.pop(record.number, None)
            if unit is not None:
                self._inline_bytes -= unit.inline_bytes
            self.told_earned += record.fuel * self.price
            self.remember(record)
        self.tell()

    def remember(self, record: ReceiptRecord) -> None:
        """Retain a released result until the requester acknowledges it."""
        untaken = unacknowledged_of(record)
        self.results[record.number] = untaken
        self._untaken_bytes += untaken.size

    # ------------------------------------------------------------ responses

    def tell(self) -> None:
        """Wake the pending `Collect` request."""
        self._news = True
        self._wakeup.set()

    def greet(self, peer: str) -> None:
        """Make `peer` the requester's peer and resend all unacknowledged results."""
        self.peer = peer
        self._collects += 1
        self.tell()

    async def wait_for_news(self, wait_seconds: float, again_seconds: float) -> bool:
        """Wait up to `wait_seconds` for an update; return False if a newer request replaced this one.

        Unacknowledged results and failures count as an update again after `resend_seconds`.
        """
        loop = asyncio.get_running_loop()
        self._collects += 1
        mine = self._collects
        self._wakeup.set()
        end = loop.time() + wait_seconds
        while mine == self._collects and not self._news:
            due = end
            if self.results or self.failures:
                due = min(end, self._sent_seconds + again_seconds)
            if loop.time() >= due:
                break
            self._wakeup = asyncio.Event() if self._wakeup.is_set() else self._wakeup
            try:
                async with asyncio.timeout_at(due):
                    await self._wakeup.wait()
            except TimeoutError:
                continue
        return mine == self._collects

    def collected(self, *, empty: bool = False) -> Collected:
        """Build the response to `Collect`. With `empty`, omit results, commitments and failures."""
        results: list[Result] = []
        failures: list[Failure] = []
        seals: list[Seal] = []
        if not empty:
            size = 0
            for untaken in self.results.values():
                size += untaken.size
                if len(results) == UNITS_MAX or (results and size > ANSWER_BYTES_MAX):
                    break
                results.append(untaken.result)
            failures = list(islice(self.failures.values(), UNITS_MAX))
            seals = [
                Seal(unit.number, unit.seal)
                for unit in self.units.values()
                if unit.state is UnitStage.SEALED and unit.seal is not None
            ]
            # If some entries did not fit, answer the next request immediately.
            self._news = len(results) < len(self.results) or len(failures) < len(self.failures)
            self._sent_seconds = asyncio.get_running_loop().time()
        return Collected(
            results=results,
            seals=seals,
            failures=failures,
            running=self.running,
            queued=self.queued,
            held=len(self._held),
            needed=str(self.needed),
            earned=str(self.told_earned),
            offers=self.offers,
            committed=str(self.assignment.committed),
            paid=str(min(self.paid, self.assignment.committed)),
            note=self.note[:REASON_CHARACTERS_MAX],
        )

    def known(self) -> list[int]:
        """Return the numbers of all units that are in flight or unacknowledged."""
        return [*self.units, *self.results, *self.failures]


def _taken(number: int) -> Refused:
    return Refused(number, "number-taken", "this unit number is in use or was acknowledged: use a new one")
