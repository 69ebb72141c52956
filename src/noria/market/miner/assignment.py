"""The state of one assignment: its queued and running units, and its held and released results.

This module does no I/O and runs on one event loop. `noria.market.miner.assignment_table` writes each receipt
to the journal before the requester can see it.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Container, Iterable, Sequence
from itertools import islice
from typing import Final

from noria.bindings.market.values import ChainAssignment, Job
from noria.bindings.typed_data import result_commitment
from noria.market.messages import (
    NATIVE_FUEL_MAX,
    NATIVE_PROGRAM,
    NATIVE_WINDOW,
    REASON_CHARACTERS_MAX,
    RECALLED,
    UNIT_NUMBERS_MAX,
    UNITS_MAX,
    BatchOffer,
    Collected,
    Failure,
    Refused,
    Result,
    ResultCommitment,
    Shape,
    Unit,
)
from noria.market.miner.abandoned import AbandonedUnits
from noria.market.miner.admission import UNIT_FUEL_MAX, check_unit, inline_bytes, unit_digest
from noria.market.miner.confidential import AdmittedKeys
from noria.market.miner.long_poll import LongPoll
from noria.market.miner.native import NativeOrder
from noria.market.miner.questions import OpenQuestions
from noria.market.miner.storage.folders import HeldFolder
from noria.market.miner.storage.inputs import AssignmentInputs, blob_sizes
from noria.market.miner.storage.journal_records import AssignmentRecord, ReceiptRecord
from noria.market.miner.storage.orders import DurableOrders
from noria.market.miner.streams import OutputStream, Streams
from noria.market.miner.terms import HeldVoucher
from noria.market.miner.units import (
    FinishedUnit,
    OrderedUnit,
    ReceiptSigner,
    UnacknowledgedResult,
    UnitStage,
    answer_bytes,
    sign_receipt,
    unacknowledged_of,
)
from noria.primitives.hashes import blake3
from noria.primitives.types import Address, Hash32, Signature
from noria.work.files.source import FolderSource
from noria.work.units.ids import BlobId
from noria.work.units.logs import LogBuffer
from noria.work.units.receipts import Status

WINDOW: Final = 512
"""Most units per assignment that are ordered but not yet released."""
UNRELEASED_MAX: Final = 64
"""Most started but unpaid units per assignment at a small miner, and for a stranger at first."""
CREDIT_SECONDS: Final = 1.0
"""Each time that a stranger has paid for this much worker time, a large miner risks one more unit."""
UNACKNOWLEDGED_MAX: Final = 2_048
UNACKNOWLEDGED_BYTES_MAX: Final = 32 << 20
INLINE_QUEUED_MAX: Final = 64 << 20
"""Most bytes of inline input and files in the unreleased units of one assignment."""
LEAN_RESPONSE_BYTES_MAX: Final = 256 << 10
"""Most bytes of new results in a lean answer: two seconds of a line of 1 Mbit/s."""
RESPONSE_BYTES_MAX: Final = 3 << 20
WANTED_SECONDS: Final = 20.0
"""A requester that has not polled for this long may be asleep, and would send no call."""
FAILURES_MAX: Final = 4_096
NATIVE_TOTAL_FUEL_MAX: Final = 2**63 - 1
"""Most fuel of a native assignment's receipts and units, which the journal can still add up."""


class Assignment:
    """A miner's part in one job.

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
    keys
        The job keys given to the enclave; None unless a `Hello` has shown that the job is confidential.
    is_native, is_expelled
        Whether the job has the native program, and whether its requester has been seen to be no member.
    is_owners
        Whether the requester owns this machine, so that its units come first.
    owner_of
        Returns the owner of a driver's account whose grant is live, and None for any other account.
    is_canonical
        Whether the assignment exists on the canonical chain.
    has_wages
        Whether the contracts followed the fork ``wages`` when the miner last read the assignment.
    closing
        Whether the job is over, so that no further unit runs or is released.
    is_detached, is_called_off
        Whether the requester has sent `Detach`; and whether it has then cancelled the job, which ends its
        running calls.
    orders, awaits_chain
        The stored orders of a detached native job; and whether they were restored, and do not start until
        the miner knows that the job still runs.
    problem
        The reason why work is suspended although the job continues; normally empty.
    paid, credited
        Wei paid and credit earned in fuel, also in blocks that are not final.
    unreleased_max, is_trusted
        Most started but unpaid units, which bounds the miner's loss; and whether that limit applies from the
        start. An untrusted job begins with `UNRELEASED_MAX`, and earns more by paying.
    output_bytes
        The length of the latest output, if it is in the blob store; otherwise 0.
    unplaced
        The started units that waited for a machine at the latest poll. The requester sees them as queued.
    installing
        The native calls that have left the queue until their packages are ready. They reserve nothing, but
        the requester sees them as running, or it would move them and waste the installation.
    logs
        The live logs of started units, until they fail or their results are acknowledged.
    stale_outputs
        Large outputs that are no longer needed. The caller drops them from the store.
    generation
        Identifies this activation to `noria.market.miner.storage.outputs`.
    inputs
        Its pinned input blobs, which its units mark as needed. The activation sets it.
    """

    def __init__(
        self,
        record: AssignmentRecord,
        job: Job,
        on_chain: ChainAssignment,
        signer: ReceiptSigner,
        *,
        pinned: bool,
    ) -> None:
        self.record = record
        self.job = job
        self.on_chain = on_chain
        self.pinned = pinned
        self._signer = signer
        self._weight_rules = signer.rules(job.opened_block)
        self.peer: str | None = None
        self.keys: AdmittedKeys | None = None
        self.is_native = record.program == NATIVE_PROGRAM
        self.window = NATIVE_WINDOW if self.is_native else WINDOW
        self.is_expelled = False
        self.is_owners = False
        self.owner_of: Callable[[Address], Address | None] = lambda _: None
        self._wanted: Shape | None = None
        self._wanted_until = 0.0
        self.is_canonical = True
        self.has_wages = False
        self.closing = False
        self.is_detached = False
        self.is_called_off = False
        self.orders: DurableOrders | None = None
        self.awaits_chain = False
        self.problem = ""
        self.flush = False
        self.unreleased_max = UNRELEASED_MAX
        self.is_trusted = self.is_native
        self.output_bytes = 0
        self.paid = record.paid
        self.credited = record.credited
        self.note = ""
        self.unplaced = 0
        self.offers: list[BatchOffer] = []
        self.units: dict[int, OrderedUnit] = {}
        self.results: dict[int, UnacknowledgedResult] = {}
        self.failures: dict[int, Failure] = {}
        self.logs: dict[int, LogBuffer] = {}
        self.running = 0
        self.installing: list[OrderedUnit] = []
        self.durable_earned = record.earned
        self.stale_outputs: list[BlobId] = []
        self.generation = 0
        self.inputs = AssignmentInputs(0)
        self.streams = Streams()
        self._queue: deque[OrderedUnit] = deque()
        self._abandoned = AbandonedUnits()
        self._held: deque[OrderedUnit] = deque()
        self._unrevealed = 0
        self._paid_seconds = 0.0
        self._inline_bytes = 0
        self._ordered_fuel = 0
        self._unacknowledged_bytes = 0
        self._poll = LongPoll()
        self.questions = OpenQuestions(self.notify)

    # ------------------------------------------------------------ money

    @property
    def principal(self) -> Address:
        """The account whose turns and quotas the job uses. Results and uploads stay with its requester."""
        return self.owner_of(self.job.requester) or self.job.requester

    @property
    def jail_owner(self) -> int:
        """The number of the program whose native calls may share jails and what they know of its project.

        The programs that share a lingering job have different peers. A detached job outlives its peers.
        """
        peer = None if self.is_detached else self.peer
        return int.from_bytes(blake3(f"{self.record.id} {peer}".encode())[:7])

    @property
    def price(self) -> int:
        """Wei per fuel, royalty included."""
        return self.record.price + self.record.royalty

    @property
    def budget(self) -> int:
        """Most wei that the miner may charge: the lower of voucher total and cap."""
        return min(self.record.voucher_total, self.on_chain.cap)

    @property
    def voucher(self) -> HeldVoucher | None:
        """The latest payment voucher."""
        total = self.record.voucher_total
        signature = self.record.voucher_signature
        return HeldVoucher(total, Signature(signature)) if signature else None

    @property
    def needed(self) -> int:
        """The voucher total in wei that releases the next held result; 0 if no result is held."""
        return self.owed + self._held[0].fuel * self.price if self._held else 0

    @property
    def owed(self) -> int:
        """Price in wei of all receipts and of the streamed output that has none yet."""
        return self.record.earned + self.streams.fuel * self.price

    @property
    def spare_fuel(self) -> int:
        """The further fuel that the miner can charge now."""
        if not self._is_accepting:
            return 0
        return max(0, self.budget - self.owed) // self.price if self.price else UNIT_FUEL_MAX

    def _can_release_next(self) -> bool:
        return bool(self._held) and self._is_accepting and self.needed <= self.budget

    @property
    def _is_accepting(self) -> bool:
        return self.is_canonical and not self.closing and not self.problem

    # ------------------------------------------------------------ orders

    def order(
        self,
        unit: Unit,
        *,
        streamed: bool = False,
        folder: HeldFolder | FolderSource | None = None,
        native: NativeOrder | None = None,
    ) -> Refused | None:
        """Queue a unit with pinned blobs and an open folder, or refuse it. A repetition has no effect."""
        number = unit.number
        digest = unit_digest(unit)
        known = self.units.get(number)
        if known is not None:
            return None if known.digest == digest else _number_in_use(number)
        if number in self.failures:
            return None
        if number in self.record.spent:
            released = self.results.get(number)
            return None if released is not None and released.digest == digest else _number_in_use(number)
        refused = self._check_capacity(unit) or self.check_limits(unit)
        if refused is not None:
            return refused
        if self.orders is not None and native is not None:
            manifest = folder.source.folder.manifest if isinstance(folder, HeldFolder) else None
            if (refused := self.orders.check_room(unit, manifest)) is not None:
                return refused
            self.orders.add(unit, native.input, manifest)
        self.enqueue(unit, digest, streamed=streamed, folder=folder, native=native)
        return None

    def enqueue(
        self,
        unit: Unit,
        digest: bytes,
        *,
        streamed: bool = False,
        folder: HeldFolder | FolderSource | None = None,
        native: NativeOrder | None = None,
    ) -> OrderedUnit:
        """Queue a unit that has passed the checks of `order`, now or before a restart."""
        number = unit.number
        entry = OrderedUnit(
            self, number, unit.fuel_limit, tuple(unit.parts), digest, inline_bytes(unit), unit.sealed
        )
        entry.runtime = unit.runtime
        entry.position = unit.position
        entry.stream = OutputStream() if streamed else None
        if isinstance(folder, FolderSource):
            entry.files = folder
        elif unit.folder is not None:
            assert folder is not None
            entry.files = folder.source
            entry.folder = folder
            folder.add_unit()
        self.inputs.use(blob_sizes(entry.parts))
        self.units[number] = entry
        self._inline_bytes += entry.memory_bytes
        self._ordered_fuel += entry.fuel_limit
        entry.native = native
        if native is not None and native.is_known:
            self._queue.appendleft(entry)  # It needs no cores, so it waits for no other call.
        else:
            self._queue.append(entry)
        return entry

    @property
    def stored(self) -> int:
        """Number of unreleased calls that would survive a restart."""
        return 0 if self.orders is None else len(self.orders)

    def check_limits(self, unit: Unit) -> Refused | None:
        """Return a refusal if a unit exceeds the fuel or input limit of this kind of job."""
        return check_unit(unit, NATIVE_FUEL_MAX if self.is_native else UNIT_FUEL_MAX)

    def has_seen(self, number: int) -> bool:
        """Return whether an order with this unit number would be a repetition."""
        return number in self.units or number in self.failures or number in self.record.spent

    def _check_capacity(self, unit: Unit) -> Refused | None:
        number = unit.number
        if self.closing:
            return Refused(number, "closing", "the job is over")
        if self.problem:
            return Refused(number, "full", self.problem)
        if len(self.units) >= self.window or len(self.results) >= UNACKNOWLEDGED_MAX:
            return Refused(number, "full", f"{len(self.units)} units in flight: acknowledge results or wait")
        # `Welcome.known` must be able to list all of these numbers.
        known = len(self.units) + len(self.results) + len(self.failures)
        if (
            self._unacknowledged_bytes > UNACKNOWLEDGED_BYTES_MAX
            or len(self.failures) >= FAILURES_MAX
            or known >= UNIT_NUMBERS_MAX
        ):
            return Refused(number, "full", "too many unacknowledged results: acknowledge them first")
        file_bytes = 0 if unit.files is None else len(unit.files.data)
        if self._inline_bytes + inline_bytes(unit) + file_bytes > INLINE_QUEUED_MAX:
            return Refused(number, "full", "too much inline input is queued: upload shared data as a blob")
        # Reserve a range for each unit in flight: a later failure would leave a gap in the receipts.
        if not self.record.spent.has_capacity(len(self.units) + 1):
            return Refused(number, "full", "unit numbers are too scattered: use consecutive numbers")
        if len(self._held) >= self._credit:
            return Refused(
                number, "unpaid", f"{len(self._held)} results need a voucher for {self.needed} wei"
            )
        if self.is_native:
            reserved = self._ordered_fuel + min(unit.fuel_limit, NATIVE_FUEL_MAX)
            if self.record.fuel + reserved > NATIVE_TOTAL_FUEL_MAX:
                return Refused(
                    number, "full" if self.units else "closing", "the assignment has too much fuel"
                )
        if self.record.earned >= self.on_chain.cap:
            return Refused(number, "unpaid", f"the assignment's cap of {self.on_chain.cap} wei is used up")
        return None

    # ------------------------------------------------------------ running

    @property
    def queued(self) -> int:
        """Number of units that have not started."""
        return len(self._queue)

    @property
    def queue(self) -> Sequence[OrderedUnit]:
        """The units that have not started, in their order."""
        return self._queue

    def put_first(self, unit: OrderedUnit) -> None:
        """Make a queued unit the next one."""
        self._queue.remove(unit)
        self._queue.appendleft(unit)

    def waiting(self) -> list[int]:
        """Return the numbers of the units that have not started."""
        return [unit.number for unit in self._queue]

    @property
    def wanted(self) -> Shape | None:
        """The size of a native call that the requester could send now."""
        return self._wanted if self._wanted and time.monotonic() < self._wanted_until else None

    def want(self, shape: Shape | None) -> None:
        """Take `wanted` from a poll."""
        self._wanted = shape
        self._wanted_until = time.monotonic() + WANTED_SECONDS

    @property
    def has_backlog(self) -> bool:
        """Whether the job would use more cores. One that fills the machine keeps its next call to itself."""
        return self.may_begin() or (self.running > 0 and self.wanted is not None)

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
        return self.running + self._unrevealed + len(self._held) + self.streams.finished + self.abandoned

    @property
    def _credit(self) -> int:
        """The number of unreleased units at which no further one starts."""
        if self.is_trusted:
            return self.unreleased_max
        return min(self.unreleased_max, UNRELEASED_MAX + int(self._paid_seconds / CREDIT_SECONDS))

    def may_begin(self) -> bool:
        """Return whether a queued unit may start."""
        if not self._queue:
            return False
        if self.next_unit.stream is not None and self.unreleased >= UNITS_MAX:
            return False  # One `Followed` must hold all streams.
        return self.has_credit

    @property
    def has_credit(self) -> bool:
        """Whether the miner risks the work of another unit."""
        # While its client sleeps, a further call would probably only hold cores until it gives up.
        if not self._is_accepting or self.awaits_chain or self.questions.is_unattended:
            return False
        # The machine's cores bound the running native calls.
        unreleased = self.unreleased - (self.running if self.is_native else 0)
        # If all unreleased units only wait for their reveal, the higher limit applies. Two miners whose
        # commitments wait for units in each other's queues then still advance, one unit at a time.
        return unreleased < (self.unreleased_max if unreleased == self._unrevealed else self._credit)

    @property
    def next_call(self) -> NativeOrder | None:
        """The native call that `begin` would start."""
        return self._queue[0].native if self._queue else None

    @property
    def next_unit(self) -> OrderedUnit:
        """The unit that `begin` would start. Check `may_begin` first."""
        return self._queue[0]

    def begin(self) -> OrderedUnit:
        """Dequeue the next unit and mark it as running. Check `may_begin` first."""
        unit = self._queue.popleft()
        unit.state = UnitStage.RUNNING
        unit.begun_seconds = time.monotonic()
        self.running += 1
        self.streams.add(unit)
        if self.orders is not None:
            self.orders.on_begin(unit)
        return unit

    def set_aside(self) -> OrderedUnit:
        """Move the next unit to `installing`. It returns with `put_back`, and that counts as no start."""
        unit = self._queue.popleft()
        unit.state = UnitStage.RUNNING
        self.running += 1
        self.installing.append(unit)
        return unit

    def finish(self, unit: OrderedUnit, finished: FinishedUnit) -> None:
        """Record the result of a unit."""
        if not self._mark_stopped(unit):
            self._discard_output(finished)
            return
        unit.finished = finished
        unit.future = None
        self.output_bytes = finished.output_bytes if finished.output is None else 0
        blobs = blob_sizes(unit.parts)
        # Only a work certificate needs the input again, so other inputs are freed now. If that waited for the
        # receipt, two miners could fill their quotas with finished units that wait for each other's
        # commitments.
        if self._weight(unit, finished) and self.inputs.may_weigh(blobs):
            self.inputs.weigh(blobs)
        else:
            self.inputs.leave(blobs)
            unit.parts = ()
            unit.has_input = False
        if unit.commit_first:
            record = self.record
            unit.state = UnitStage.UNREVEALED
            # The nonce is needed even if the reveal was requested already, because the result must match a
            # commitment that was sent before a restart.
            unit.nonce = self._signer.nonce(record.job, record.k, unit.number, finished.unit)
            unit.commitment = result_commitment(
                self._signer.genesis_root,
                record.job,
                finished.unit,
                unit.nonce,
                finished.status,
                finished.output_id,
                finished.fuel,
                self._signer.key.address,
            )
        if unit.stream is not None:
            unit.state = UnitStage.STREAMING
            if finished.status is not Status.OK:
                # No output would justify the fuel that it burnt after its last write.
                self.cancel([unit.number], "cancelled", f"the unit ended with status {finished.status:d}")
        elif unit.commit_first and not unit.reveal_requested:
            self._unrevealed += 1
            self.notify()
        else:
            self._hold(unit)

    def fail(self, unit: OrderedUnit, reason: str, message: str) -> None:
        """Record that this miner could not run a unit."""
        if not self._mark_stopped(unit):
            return
        self._drop(unit, reason, message)
        # A stop may be the cause. The miner then reports no failure, and runs the call after its next start.
        if self.orders is not None and not self.orders.is_stopping:
            self.orders.delete(unit.number)

    def interrupt(self, unit: OrderedUnit) -> None:
        """Record that a native call needs a new order. A stored one has no requester to give it that."""
        if self.units.get(unit.number) is not unit or not (self.orders and self.orders.on_interrupted(unit)):
            self.fail(unit, "cancelled", "")
            return
        self._mark_stopped(unit)
        self.logs.pop(unit.number, None)
        unit.state = UnitStage.QUEUED
        # The first place may be that of the call for which this one was stopped.
        self._queue.append(unit)

    def put_back(self, unit: OrderedUnit) -> None:
        """Undo `begin` for a unit that no worker has started, unless it was cancelled meanwhile."""
        if self._mark_stopped(unit):
            unit.state = UnitStage.QUEUED
            self._queue.appendleft(unit)

    def _mark_stopped(self, unit: OrderedUnit) -> bool:
        if unit.state is UnitStage.RUNNING:
            self.running -= 1
        return self.units.get(unit.number) is unit

    def _hold(self, unit: OrderedUnit) -> None:
        unit.state = UnitStage.HELD
        if unit.native is not None and unit.native.is_paid:
            self._held.appendleft(unit)  # It costs nothing, so it must not wait for another result's voucher.
        else:
            self._held.append(unit)
        # The open poll must tell the requester which voucher the result needs.
        if len(self._held) == 1 and not self._can_release_next():
            self.notify()

    def _weight(self, unit: OrderedUnit, finished: FinishedUnit) -> int:
        """Return a receipt's weight: its fuel if other nodes can repeat the unit, and otherwise 0."""
        if unit.files is not None:
            return 0  # No chain pins the unit's program id, and a certificate would publish the unit.
        if unit.runtime is not None:
            return 0  # Other nodes may lack the runtime, and a certificate would name the job's program.
        carries = self._weight_rules.carries_weight(
            fuel_limit=unit.fuel_limit,
            input_bytes=finished.input_bytes,
            pinned=self.pinned,
            public=self.job.public,
        )
        return (
            finished.fuel if carries and unit.has_input and (self.has_wages or self.job.earns_credit) else 0
        )

    # ------------------------------------------------------------ requests

    def reveal(self, numbers: Iterable[int]) -> None:
        """Allow the release of results for which only a commitment was sent."""
        for number in numbers:
            unit = self.units.get(number)
            if unit is None:
                continue
            unit.reveal_requested = True
            if unit.state is UnitStage.UNREVEALED:
                self._unrevealed -= 1
                self._hold(unit)

    def cancel(
        self, numbers: Iterable[int], reason: str = "cancelled", message: str = ""
    ) -> list[OrderedUnit]:
        """Cancel unreleased units and return the running ones, which the caller must stop.

        Started units count as unreleased until they are offset. Otherwise a requester could keep the miner
        working for free by cancelling every unit, even after seeing its result commitment. A unit whose
        output was partly sent gets a receipt for that part at the next `release`.
        """
        running = []
        for number in numbers:
            if self.orders is not None:
                self.orders.delete(number)
            unit = self.units.get(number)
            if unit is None or unit.state is UnitStage.RELEASING:
                continue
            if spent_seconds := unit.spent_seconds:
                self._abandoned.add(unit.priced_cores * spent_seconds)
            if unit.state is UnitStage.RUNNING:
                running.append(unit)
            elif unit.state is UnitStage.QUEUED:
                self._queue.remove(unit)
            elif unit.state is UnitStage.UNREVEALED:
                self._unrevealed -= 1
            elif unit.state is UnitStage.HELD:
                self._held.remove(unit)
            self._drop(unit, reason, message)
        return running

    def recall(self, numbers: Iterable[int]) -> None:
        """Cancel those of the units that have not begun."""
        units = [self.units[number] for number in numbers if number in self.units]
        self.cancel([unit.number for unit in units if unit.state is UnitStage.QUEUED], RECALLED)

    def acknowledge(self, numbers: Iterable[int]) -> list[int]:
        """Drop the results and failures that the requester has received; return their receipt indices."""
        indices = []
        for number in numbers:
            self.failures.pop(number, None)
            pending = self.results.pop(number, None)
            if pending is not None:
                self.logs.pop(number, None)
                self._unacknowledged_bytes -= answer_bytes(pending.result)
                if pending.result.output is None:
                    self.stale_outputs.append(BlobId(Hash32(pending.result.output_id)))
                indices.append(pending.result.index)
        return indices

    def _drop(self, unit: OrderedUnit, reason: str, message: str) -> None:
        self.logs.pop(unit.number, None)
        if unit.finished is not None:
            self._discard_output(unit.finished)
        if (shortened := self.streams.shorten(unit)) is not None:
            self.units[unit.number] = shortened
            self._ordered_fuel -= unit.fuel_limit - shortened.fuel_limit
            return
        self._remove(unit)
        self.failures[unit.number] = Failure(unit.number, reason, message[:REASON_CHARACTERS_MAX])
        self.notify()

    def _remove(self, unit: OrderedUnit) -> None:
        del self.units[unit.number]
        self._inline_bytes -= unit.memory_bytes
        self._ordered_fuel -= unit.fuel_limit
        self.inputs.leave(blob_sizes(unit.parts))
        if unit.folder is not None:
            unit.folder.remove_unit()

    def _discard_output(self, finished: FinishedUnit) -> None:
        if finished.output is None:
            self.stale_outputs.append(finished.output_id)

    # ------------------------------------------------------------ release

    def release(self) -> list[ReceiptRecord]:
        """Sign receipts, in order, for the results that the budget covers. `released` publishes them."""
        records = []
        while self._can_release_next():
            records.append(self._receipt(self._held[0]))
            self._held.popleft()
        while (unit := self.streams.pop_payable(self.spare_fuel)) is not None:
            records.append(self._receipt(unit))
        if self.streams.can_send(self.spare_fuel):
            self.notify()
        return records

    def _receipt(self, unit: OrderedUnit) -> ReceiptRecord:
        assert unit.finished is not None
        record = sign_receipt(self._signer, self.record, unit, self._weight(unit, unit.finished))
        if record.weight:
            self.inputs.weigh(blob_sizes(unit.parts), record.index)
        if unit.native is not None:
            unit.native.mark_paid()
        if self.orders is not None:
            self.orders.delete(unit.number, has_receipt=True)
        unit.state = UnitStage.RELEASING
        self._abandoned.offset(unit.priced_cores * unit.spent_seconds)
        self._paid_seconds += unit.spent_seconds
        return record

    def released(self, records: Sequence[ReceiptRecord]) -> None:
        """Make results visible to the requester once their receipts are on disk."""
        for record in records:
            if (unit := self.units.get(record.number)) is not None:
                self._remove(unit)
            self.durable_earned += record.fuel * self.price
            self.retain(record)
        self.notify()

    def retain(self, record: ReceiptRecord) -> None:
        """Retain a released result until the requester acknowledges it."""
        pending = unacknowledged_of(record)
        self.results[record.number] = pending
        self._unacknowledged_bytes += answer_bytes(pending.result)

    # ------------------------------------------------------------ responses

    def notify(self) -> None:
        """Wake the pending `Collect` request."""
        self._poll.notify()

    def set_peer(self, peer: str) -> None:
        """Make `peer` the requester's peer and resend all unacknowledged results."""
        self.peer = peer
        self.questions.on_session()
        self._poll.reset()

    async def wait_for_update(self, wait_seconds: float, resend_seconds: float) -> bool:
        """Wait up to `wait_seconds` for an update; return False if a newer request replaced this one.

        Unacknowledged results and failures count as an update again after `resend_seconds`.
        """
        return await self._poll.wait(
            wait_seconds, resend_seconds, lambda: bool(self.results or self.failures)
        )

    async def gather(self, seconds: float) -> bool:
        """Wait up to `seconds` for the remaining results; return False if a newer request has come."""
        # The requester must act on a held result, a failure or a question, so these end the wait.
        return await self._poll.gather(
            seconds, lambda: bool(self.units) and not (self._held or self.failures or self.questions.due())
        )

    def collected(self, *, empty: bool = False, seen: Container[int] | None = None) -> Collected:
        """Build the response to `Collect`, a lean one if it has `seen`.

        With `empty`, omit results, commitments and failures.
        """
        results: list[Result] = []
        failures: list[Failure] = []
        commitments: list[ResultCommitment] = []
        if not empty:
            unseen = [each for number, each in self.results.items() if seen is None or number not in seen]
            results = _first_results(unseen, is_lean=seen is not None)
            failures = list(islice(self.failures.values(), UNITS_MAX))
            commitments = [
                ResultCommitment(unit.number, unit.commitment)
                for unit in self.units.values()
                if unit.state is UnitStage.UNREVEALED and unit.commitment is not None
            ]
            has_more = len(results) < len(unseen) or len(failures) < len(self.failures)
            self._poll.mark_sent(has_more=has_more)
        unplaced = min(self.unplaced, self.running)
        return Collected(
            results=results,
            seals=commitments,
            failures=failures,
            running=self.running - unplaced,
            queued=self.queued + unplaced,
            held=len(self._held),
            needed=str(self.needed),
            earned=str(self.durable_earned),
            offers=self.offers,
            committed=str(self.on_chain.committed),
            paid=str(min(self.paid, self.on_chain.committed)),
            note=self.note[:REASON_CHARACTERS_MAX],
        )

    def known(self) -> list[int]:
        """Return the numbers of all units that are in flight or unacknowledged."""
        return [*self.units, *self.results, *self.failures]


def _first_results(waiting: list[UnacknowledgedResult], *, is_lean: bool) -> list[Result]:
    """Return as many results as one answer takes."""
    results: list[Result] = []
    size = 0
    new_bytes = 0
    for pending in waiting[:UNITS_MAX]:
        result = pending.lean() if is_lean else pending.result
        size += answer_bytes(result)
        # Repeats do not count, or results that wait for another replica could keep all others back.
        if is_lean and not pending.was_sent:
            new_bytes += answer_bytes(result)
        if results and (size > RESPONSE_BYTES_MAX or new_bytes > LEAN_RESPONSE_BYTES_MAX):
            break
        pending.was_sent = is_lean
        results.append(result)
    return results


def _number_in_use(number: int) -> Refused:
    return Refused(number, "number-taken", "this unit number is in use or was acknowledged: use a new one")
