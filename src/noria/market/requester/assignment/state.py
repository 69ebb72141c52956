"""The requester's state for one assignment (protocol 5.2).

`AssignmentState` is a synchronous state machine without I/O, and the only writer of its fields. The scheduler
gives it replicas. The session asks it for the next message and hands it the answer:

- `on_welcome` starts or resumes a session.
- `on_key_delivered` makes the assignment of a confidential job usable.
- `next_upload` names the folder to upload.
- `next_order` and `on_ordered` send replicas.
- `next_poll` and `on_collected` fetch commitments, results and batch offers.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from msgspec.structs import replace

from noria.market import messages
from noria.market.messages import Allow, Collect, Collected, Failure, Order, Ordered, Result
from noria.market.requester.assignment.channel import (
    FINAL_REFUSALS,
    IDLE_WAIT_MILLISECONDS,
    ChannelState,
    MinerChannel,
)
from noria.market.requester.assignment.folders import MinerFolders, blockers, source_of
from noria.market.requester.assignment.pace import ORDER_UNITS, Pace
from noria.market.requester.assignment.relay_limits import RELAYED_UNITS_MAX
from noria.market.requester.fuel_estimation import LONG_FUEL_MIN
from noria.market.requester.status import AssignmentView
from noria.market.requester.units import AssignmentEvents, Claim, Replica
from noria.market.requester.verification.claim_checks import InvalidClaim, check_result
from noria.primitives.types import Hash32
from noria.work.files.manifest import Folder
from noria.work.files.source import ChunkUnavailable, FolderSource
from noria.work.units.ids import BlobId

REORDER_SECONDS: Final = 0.25
"""Delay before repeating an order that the miner refused temporarily."""
ROOM_CHECK_SECONDS: Final = 0.05
"""How often the sender looks for new work while a folder waits for room."""
FUEL_PER_SECOND_MAX: Final = 2 * 10**11
"""Four times the speed of the fastest known program."""
WORK_SECONDS: Final = 30.0
"""How long a miner's report of work in progress stays valid. Polls are much more frequent."""
PROGRAM_REUPLOADS: Final = 8
"""How often the program is uploaded again to a miner that reports it missing."""
ORDER_BYTES_MAX: Final = messages.MESSAGE_BYTES_MAX - (256 << 10)
UNIT_OVERHEAD_BYTES: Final = 256
BUSY_WAIT_MILLISECONDS: Final = 5_000


class AssignmentState:
    """One miner's replicas in a verified job, and how much it may charge for them.

    Parameters
    ----------
    channel
        The miner's connection state, receipts and vouchers.
    events
        The scheduler, which receives commitments, claims and failures.
    key
        Identifies the assignment in the scheduler. Equals its index, except after a reorganisation.

    Attributes
    ----------
    needs_key
        Tells the session that the enclave lacks the job's key.
    check_relay
        Answers `is_relayed`. The session sets it.
    retirement
        Why the miner gets no further units; empty if it may. The assignment ends once its work is paid.
    lacks_program
        Whether the assignment ended because the miner does not have the program.
    folders
        The folders that the miner has, lacks or refuses.
    """

    def __init__(self, channel: MinerChannel, events: AssignmentEvents, *, key: int) -> None:
        # Other miners or local runs can replace a miner that has stopped mining.
        channel.attach(self, (*FINAL_REFUSALS, "not-mining"))
        self.channel = channel
        self.claimant = channel.claimant
        self.terms = channel.terms
        self.budget = channel.budget
        self.k = key
        self.price = channel.budget.price
        self.retirement = ""
        self.lacks_program = False
        self.needs_key = asyncio.Event()
        self.check_relay: Callable[[], bool] = bool
        self._events = events
        self._clock = channel.clock
        self._pace = Pace()
        self.folders = MinerFolders(channel.clock)
        # The miner's latest report. `_needed` is the voucher total that releases its next result.
        self._running = self._queued = self._held = self._needed = 0
        self._note = ""
        # Unreleased replicas by number: all, those still to order, and those with an output in transit.
        self._replicas: dict[int, Replica] = {}
        self._to_order: dict[int, Replica] = {}
        self._downloading: dict[int, Replica] = {}
        # Numbers in the unanswered order. The miner may already be running these units.
        self._ordering: set[int] = set()
        self._highest_number = 0
        self._lacks_key = channel.terms.custody is not None
        self._number_at_key = 0
        # Content of the next poll. The dictionaries are ordered sets of replica numbers.
        self._to_reveal: dict[int, None] = {}
        self._to_cancel: dict[int, None] = {}
        self._wants_flush = False
        self._uploaded: set[bytes] = set()
        self._reuploads_left = PROGRAM_REUPLOADS
        self._order_at = 0.0

    # ------------------------------------------------------------ queries

    @property
    def is_usable(self) -> bool:
        """Whether the assignment accepts units now."""
        return self.channel.is_ready

    @property
    def is_relayed(self) -> bool:
        """Whether the miner is connected only through a relay."""
        return self.check_relay()

    @property
    def is_over(self) -> bool:
        """Whether the assignment is closed or banned."""
        return self.channel.is_over

    @property
    def is_at_work(self) -> bool:
        """Whether the miner recently reported running or queued units."""
        is_recent = self._clock() - self.channel.answered_at < WORK_SECONDS
        return self.is_usable and is_recent and self._running + self._queued > 0

    @property
    def is_at_cover(self) -> bool:
        """Whether the court might not refund another unit, even after those in flight have finished."""
        covered = self.budget.units_within_cover()
        if covered is None or covered > len(self._replicas):
            return False
        # Units that lack a miner free no room, so two miners with such units would wait for each other.
        states = (replica.state for replica in self._replicas.values())
        return covered <= sum(not each.ended and len(each.live()) < each.required for each in states)

    @property
    def is_cancelling(self) -> bool:
        """Whether cancellations are unconfirmed."""
        return bool(self._to_cancel)

    @property
    def is_settled(self) -> bool:
        """Whether the miner has confirmed all cancellations, and has an approval for every receipt."""
        return self.channel.receipts.is_complete and not self.is_cancelling

    def objection(self, folder: Folder) -> str:
        """Return why the miner gets no unit with this folder; empty if it may."""
        return self.folders.objection(folder)

    def due(self) -> int:
        """Return the total wei that the miner earns if its in-flight units burn their reserved fuel."""
        return self.budget.received + self.price * sum(
            replica.asked or replica.state.need
            for replica in self._replicas.values()
            if not replica.is_dropped and replica.number not in self._to_cancel
        )

    def slack(self) -> int:
        """Return the wei left after `due`; negative if the cap must rise."""
        return self.budget.cap + self.budget.raising - self.due()

    def room(self) -> int:
        """Return how many more units the assignment can accept now."""
        if self.retirement or (self.budget.allowed >= self.budget.cap > 0 and self._held):
            return 0
        room = self._pace.limit() - len(self._replicas)
        # At the cover, the scheduler decides whether the miner gets more.
        if (covered := self.budget.units_within_cover()) and not self.is_at_cover:
            room = min(room, covered - len(self._replicas))
        if self.is_relayed:
            # Skip units that wait for another miner, or two relayed miners could wait for each other.
            busy = sum(each.commitment is None or each.reveal_requested for each in self._replicas.values())
            room = min(room, RELAYED_UNITS_MAX - busy)
        return max(0, room)

    def spare_capacity(self) -> float:
        """Return the unused share of the assignment's capacity."""
        return self.room() / max(1, self._pace.limit())

    def view(self) -> AssignmentView:
        """Return a snapshot."""
        return replace(
            self.channel.view(),
            note=self._note,
            workers=self._pace.workers,
            window=self._pace.window,
            ordered=len(self._replicas),
            running=self._running,
            queued=self._queued,
            held=self._held,
            units_per_second=round(self._pace.rate, 2),
            relayed=self.is_relayed,
            sent_bytes=self.folders.sent_bytes,
            upload_bytes=self.folders.total_bytes,
            lacks_room=self.folders.lacks_room and bool(self._to_order),
            files_problem=self.folders.problem,
        )

    # ------------------------------------------------------------ commands from the scheduler and the job

    def order(self, replica: Replica) -> None:
        """Queue a replica for the miner."""
        self._replicas[replica.number] = self._to_order[replica.number] = replica
        replica.sent_at = None
        self._highest_number = max(self._highest_number, replica.number)
        state = replica.state
        self.budget.unit_fuel = max(state.need, min(state.fuel_limit, self.budget.court_fuel))
        self.channel.has_orders.set()

    def reveal(self, replica: Replica) -> None:
        """Ask the miner to reveal a committed result."""
        self._to_reveal[replica.number] = None
        self.channel.has_news.set()

    def cancel(self, replica: Replica) -> None:
        """Cancel a replica. An unfinished unit costs nothing."""
        if replica.number not in self._replicas:
            return
        if self._to_order.pop(replica.number, None) and replica.number not in self._ordering:
            self._forget(replica.number)
            return
        self._to_reveal.pop(replica.number, None)
        self._to_cancel[replica.number] = None
        self.channel.has_news.set()

    def verified(self, replica: Replica) -> None:
        """Record that a replica's claim was verified."""
        if replica.claim is not None:
            self.channel.verify(replica.claim.signed.receipt)
            self.refresh_voucher()

    def retire(self, reason: str) -> None:
        """Give the miner no further units. The first reason stays."""
        self.retirement = self.retirement or reason

    def flush(self) -> None:
        """Ask the miner to offer a batch of its remaining receipts."""
        self._wants_flush = True
        self.channel.has_news.set()

    def ban(self, reason: str) -> None:
        """End the assignment and report the ban. The miner gets no more vouchers."""
        self.lacks_program = False
        self.channel.ban(reason)

    def _uncancelled(self) -> list[Replica]:
        return [replica for number, replica in self._replicas.items() if number not in self._to_cancel]

    def _forget(self, number: int) -> None:
        self._replicas.pop(number, None)
        self._to_order.pop(number, None)
        self._to_reveal.pop(number, None)
        self._to_cancel.pop(number, None)

    # ------------------------------------------------------------ connection state

    def on_welcome(self, welcome: messages.Welcome) -> None:
        """Become ready and resend anything the miner may have lost."""
        self._pace.workers = max(1, welcome.workers)
        self._pace.window = max(1, welcome.window)
        self._uploaded.clear()
        self.folders.on_welcome()
        self._ordering.clear()
        known = set(welcome.known)
        for number in self._to_cancel.keys() - known:
            self._forget(number)
        for number, replica in self._replicas.items():
            if number not in known:
                self._to_order[number] = replica
                replica.sent_at = None
            elif replica.state.folder is not None:
                # The order has arrived, so the unit must not wait for an upload as if the miner lacked it.
                self._to_order.pop(number, None)
            if replica.reveal_requested:
                self._to_reveal[number] = None
        self.channel.wake()
        if self._lacks_key:
            self.channel.set_down(ChannelState.ATTESTING)
        else:
            self.channel.set_ready()
        self._events.assignment_back(self._uncancelled())
        self._events.fill()

    def on_down(self, reason: str) -> None:
        """Ask for the key, or let other miners take over the replicas of a miner that is gone."""
        match self.channel.state:
            case ChannelState.ATTESTING:
                self.needs_key.set()
            case ChannelState.SILENT | ChannelState.UNREACHABLE | ChannelState.CLOSED if self._replicas:
                self._events.assignment_lost(self.k)
                self._events.fill()

    def on_invalid_claim(self, reason: str) -> None:
        """Ban the miner and reschedule its units."""
        self.ban(reason)
        self._events.assignment_banned(self.k)
        self._events.fill()

    def _on_miner_unable(self, reason: str, message: str) -> None:
        if not self.is_over:
            self.lacks_program = reason == "program"
        self.channel.close(f"{reason}: {message}")

    # ------------------------------------------------------------ the key of a confidential job

    def on_key_delivered(self) -> None:
        """Become ready, now that the enclave has the job's key."""
        self._lacks_key, self._number_at_key = False, self._highest_number
        if self.channel.state is ChannelState.ATTESTING:
            self.channel.set_ready()
            self._events.fill()

    def on_key_delayed(self, reason: str) -> None:
        """Record why the enclave cannot get the key yet."""
        if self.channel.state is ChannelState.ATTESTING:
            self.channel.reason = reason

    def on_enclave_rejected(self, reason: str) -> None:
        """End the assignment without a ban: an honest miner's machine can become outdated."""
        self.channel.close(f"its enclave is not acceptable: {reason}")

    def _on_not_run(self, replica: Replica, reason: str, message: str, *, refused: bool = False) -> None:
        if reason == messages.FOLDER_MISSING and replica.state.folder is not None:
            self.folders.on_lost(replica)
            self._events.on_returned(replica)
            return
        if reason != messages.KEY_MISSING or self.terms.custody is None:
            self._events.on_failed(replica, reason, message, refused=refused)
            return
        # An older replica reports a loss that the latest delivery has repaired.
        if replica.number > self._number_at_key and self.is_usable:
            self._lacks_key = True
            self.channel.set_down(ChannelState.ATTESTING)
        self._events.on_returned(replica)

    # ------------------------------------------------------------ folders

    def next_upload(self) -> FolderSource | None:
        """Return the folder to upload now, if any."""
        first = self.folders.first_waiting(self._to_order.values())
        source = None if first is None or self.folders.must_wait else source_of(first)
        return None if source is None or self.objection(source.folder) else source

    def needs(self, folder: Folder) -> bool:
        """Return whether an upload should continue."""
        return not self.objection(folder) and any(
            replica.state.folder == folder.id for replica in self._to_order.values()
        )

    def on_chunk(self, folder: Folder, size: int) -> None:
        """Record that the miner has stored a chunk."""
        self.folders.on_chunk(folder, size)
        self.channel.answered_at = self._clock()
        self._events.on_chunk(self._to_order.values(), size)

    def on_folder_uploaded(self, folder: Folder, seconds: float) -> None:
        """Record that the miner has all chunks of a folder, and how long the missing ones took."""
        self.folders.on_uploaded(folder, self._replicas.values())
        replicas = [each for each in self._to_order.values() if each.state.folder == folder.id]
        self._events.on_uploaded(replicas, self.folders.total_bytes, seconds)

    def on_no_room(self, folder: Folder, message: str) -> None:
        """Wait until the miner has room for a folder, and take back the units that would hold it for ever."""
        holders = self._holders()
        self.folders.on_no_room(folder, message, is_held=bool(holders or self._downloading))
        if (first := self.folders.first_waiting(self._to_order.values())) is not None:
            self._give_back(blockers(holders, first))

    def wait_for_folders(self, replica: Replica) -> bool:
        """Delay an order whose blob found no room; return False if no folder of the job takes that room."""
        if holders := self._holders():
            self._order_at = self._clock() + REORDER_SECONDS
            self._give_back(blockers(holders, replica))
        return bool(holders)

    def _holders(self) -> list[Replica]:
        sent = (each for each in self._uncancelled() if each.number not in self._to_order)
        return [each for each in sent if each.state.folder is not None]

    def on_unreadable(self, source: FolderSource, error: ChunkUnavailable) -> None:
        """Give up the replicas that wait for a file which has changed on this machine."""
        for replica in [each for each in self._to_order.values() if source_of(each) is source]:
            self.cancel(replica)
            self._events.on_unreadable(replica, error)
        self._events.fill()

    def return_refused(self) -> None:
        """Give back the replicas whose folders the miner refuses. No order may be in flight."""
        if self.folders.problem:
            sources = ((each, source_of(each)) for each in self._to_order.values())
            self._give_back([each for each, source in sources if source and self.objection(source.folder)])

    def _give_back(self, replicas: list[Replica]) -> None:
        for replica in replicas:
            self.cancel(replica)
            self._events.on_returned(replica)
        if replicas:
            self._events.fill()

    # ------------------------------------------------------------ orders

    def order_delay(self) -> float | None:
        """Return the seconds to wait before the next order; None if there is nothing to order."""
        if not self._to_order:
            return None
        if self.folders.must_wait and not self.folders.orderable(self._to_order.values()):
            return ROOM_CHECK_SECONDS
        if (backoff := self._order_at - self._clock()) > 0:
            return backoff
        if len(self._to_order) >= ORDER_UNITS and not any(
            replica.state.folder for replica in self._to_order.values()
        ):
            return 0.0
        return self._pace.batching_delay(len(self._replicas) - len(self._to_order))

    def next_replicas(self) -> list[Replica]:
        """Return the oldest queued replicas that fit in one order."""
        chosen: list[Replica] = []
        size = 0
        for replica in self.folders.orderable(self._to_order.values())[: messages.UNITS_MAX]:
            if (unit := replica.state.unit) is None:
                self._forget(replica.number)
                continue
            size += UNIT_OVERHEAD_BYTES + sum(len(part.data) for part in unit.parts if part.blob is None)
            if chosen and size > ORDER_BYTES_MAX:
                break
            chosen.append(replica)
        return chosen

    def missing_module(self) -> bytes | None:
        """Return the program if it must be uploaded before the next order."""
        return None if self.terms.program in self._uploaded else self.terms.module

    def missing_blobs(self, replicas: list[Replica]) -> Iterator[tuple[BlobId, bytes]]:
        """Yield the blobs to upload for these replicas, skipping units that end meanwhile."""
        for replica in replicas:
            for part in replica.state.unit.parts if replica.state.unit else ():
                if part.blob is not None and part.blob not in self._uploaded:
                    yield part.blob, part.data

    def on_uploaded(self, blob: bytes) -> None:
        """Record that the miner has the blob or program with this id."""
        self._uploaded.add(blob)

    def next_order(self, replicas: list[Replica]) -> Order | None:
        """Return the order for these replicas; None if all were cancelled during the uploads."""
        units = []
        for replica in replicas:
            if (unit := replica.state.unit) is not None and replica.number in self._to_order:
                parts = [part.message() for part in unit.parts]
                commits = replica.needs_commitment
                folder = replica.state.folder
                units.append(messages.Unit(replica.number, unit.fuel_limit, parts, commits, folder))
                replica.sent_at = self._clock()
        self._ordering = {unit.number for unit in units}
        return Order(self.terms.job, self.claimant.k, units, self._next_voucher()) if units else None

    def on_ordered(self, order: Order, answer: Ordered) -> None:
        """Apply the miner's answer to an order."""
        self.channel.answered_at = self._clock()
        self._ordering.clear()
        refusals = {each.number: each for each in answer.refused}
        # Accepted units count as queued until the miner's next report.
        self._queued += sum(unit.number not in refusals for unit in order.units)
        for unit in order.units:
            refusal = refusals.get(unit.number)
            self._to_order.pop(unit.number, None)
            if unit.number in self._to_cancel:
                if refusal is None:
                    # The cancellation may have overtaken the order, so send it again.
                    self.channel.has_news.set()
                else:
                    self._forget(unit.number)
            elif refusal is not None and unit.number in self._replicas:
                self._on_unit_refused(self._replicas[unit.number], refusal.reason, refusal.message)
            elif (replica := self._replicas.get(unit.number)) and replica.reveal_requested:
                # A miner that has restarted ignores a request that overtakes the repeated order.
                self.reveal(replica)
        if refusals:
            self._events.fill()

    def _on_unit_refused(self, replica: Replica, reason: str, message: str) -> None:
        if reason == "blob-missing":
            self._uploaded.clear()
        is_temporary = reason in ("full", "unpaid", "blob-missing")
        if (source := source_of(replica)) is not None:
            if reason in (messages.FOLDER_MISSING, messages.NO_ROOM):
                # The answer to the manifest tells what is missing, or whether to wait.
                self.folders.on_lost(replica)
                is_temporary = True
            elif reason == messages.FOLDER_REFUSED:
                self.folders.on_refused(source.folder, message)
                is_temporary = True
        if is_temporary or (reason == "program" and self._retry_program()):
            self._order_at = self._clock() + REORDER_SECONDS
            self.order(replica)
        elif reason in ("closing", "program"):
            self._on_miner_unable(reason, message)
        else:
            # number-taken is not about the unit: its result was acknowledged before a disconnect, or the
            # miner is mistaken.
            self._forget(replica.number)
            self._on_not_run(replica, reason, message, refused=reason != "number-taken")

    def _retry_program(self) -> bool:
        """Schedule another upload of the program; return False if that cannot help."""
        if self.terms.program in self._uploaded and self._reuploads_left:
            self._reuploads_left -= 1
            self._uploaded.discard(self.terms.program)
        return self.missing_module() is not None

    # ------------------------------------------------------------ polls

    def poll_delay(self) -> float:
        """Return the seconds to wait before the next poll."""
        return self._pace.batching_delay(len(self._replicas))

    def next_poll(self) -> Collect:
        """Return a poll with all pending acknowledgements, reveals, cancellations and approvals."""
        reveals = [number for number in self._to_reveal if number in self._replicas]
        # Each reveal is requested once. `on_welcome` and `on_ordered` repeat it after a disconnect.
        self._to_reveal.clear()
        flush = self._wants_flush
        self._wants_flush = False
        wait = BUSY_WAIT_MILLISECONDS if self._replicas else IDLE_WAIT_MILLISECONDS
        return self.channel.poll(
            Collect,
            wait,
            open=reveals[: messages.UNIT_NUMBERS_MAX],
            cancel=list(self._to_cancel)[: messages.UNIT_NUMBERS_MAX],
            allow=self._next_voucher(),
            flush=flush,
        )

    def on_collected(self, poll: Collect, answer: Collected) -> list[Result]:
        """Apply the answer to a poll, or raise `InvalidClaim`.

        Returns the results whose outputs the caller must download and pass to `on_output`.
        """
        self._running = answer.running
        self._queued = answer.queued
        self._held = answer.held
        self._note = answer.note
        for seal in answer.seals:
            self._on_commitment(seal.number, Hash32(seal.seal))
        results = sorted(answer.results, key=lambda result: result.index)
        downloads = [result for result in results if self._on_result(result)]
        for failure in answer.failures:
            self._on_failure(failure)
        self.channel.on_answer(poll, answer)
        self._needed = int(answer.needed)
        if self._needed > self.budget.received and self.price:
            self._events.on_asked(self.k, (self._needed - self.budget.received) // self.price)
        if self._raise_total() or len(self.channel.to_acknowledge) >= messages.UNITS_MAX:
            self.channel.has_news.set()
        self._events.fill()
        return downloads

    def on_output(self, result: Result, output: bytes) -> None:
        """Complete a result with its downloaded output, or raise `InvalidClaim`."""
        self._receive(self._downloading[result.number], result, output)
        self._events.fill()

    def end_download(self, result: Result) -> None:
        """Forget a download. If it failed, it restarts when the miner repeats the result."""
        del self._downloading[result.number]

    def _find(self, number: int) -> Replica | None:
        """Return the replica that a message names; None if it has already ended."""
        if number > self._highest_number:
            raise InvalidClaim(f"it reported unit {number}, which was never ordered")
        return self._replicas.get(number)

    def _on_commitment(self, number: int, commitment: Hash32) -> None:
        if (replica := self._find(number)) is None:
            return
        if not replica.needs_commitment:
            raise InvalidClaim(f"it sent a commitment for unit {number}, which was ordered without one")
        self._events.on_commitment(replica, commitment)

    def _on_failure(self, failure: Failure) -> None:
        self.channel.to_acknowledge.add(failure.number)
        if (replica := self._find(failure.number)) is None:
            return
        was_cancelled = failure.number in self._to_cancel
        self._forget(failure.number)
        if failure.reason == "closing" or (failure.reason == "program" and not self._retry_program()):
            self._on_miner_unable(failure.reason, failure.message)
        if not was_cancelled:
            self._on_not_run(replica, failure.reason, failure.message)

    def _on_result(self, result: Result) -> bool:
        """Handle a result; return whether a download of its output must start."""
        if (replica := self._find(result.number)) is None:
            self.channel.to_acknowledge.add(result.number)
            return False
        if result.number in self._downloading:
            return False
        if replica.needs_commitment and (replica.commitment is None or not replica.reveal_requested):
            raise InvalidClaim(f"it revealed the result of unit {result.number} before it was asked for")
        if result.output is not None:
            self._receive(replica, result, result.output)
            return False
        self.channel.check_length(result.number, result.output_bytes)
        self._downloading[result.number] = replica
        return True

    def _receive(self, replica: Replica, result: Result, output: bytes) -> None:
        signed = check_result(
            result,
            output,
            self.claimant,
            self.terms.rules,
            unit=replica.state.unit_id,
            fuel_limit=replica.state.fuel_limit,
            input_bytes=replica.state.input_bytes,
            seal=replica.commitment if replica.needs_commitment else None,
            price=self.price,
            find_proof=partial(self.channel.receipts.find_proof, result.index),
            has_folder=replica.state.folder is not None,
        )
        if self.terms.custody is not None:
            signed = self.terms.custody.check(signed, result, output)
        self.channel.receive(signed.receipt)
        self._forget(result.number)
        self.channel.to_acknowledge.add(result.number)
        self._pace.on_result(self._clock())
        if replica.state.folder is not None:
            self.folders.on_result(replica.state.folder)
        if not self.budget.is_banned:
            self._events.on_claim(replica, Claim(signed, output, result.log))

    # ------------------------------------------------------------ payment vouchers

    def refresh_voucher(self) -> None:
        """Poll at once if the miner is waiting for a voucher that it can have now."""
        if self._needed > self.channel.sent_total and self._raise_total():
            self.channel.has_news.set()

    def _target_total(self) -> int:
        """Return the total that the miner should be able to charge, ignoring the cap."""
        if self._events.is_in_dispute(self.k):
            return self.budget.allowed
        # If money is short, do not buy one replica of a unit whose other replicas may be unaffordable.
        is_covered = self._needed <= self.budget.allowed or self._events.is_covered()
        states = [replica.state for replica in self._replicas.values()]
        claims = [replica.claim for state in states for replica in state.replicas]
        return self.budget.target_total(
            outstanding=len(states),
            window=self._pace.limit(),
            fuel_limit=max(map(self._possible_fuel, self._replicas.values()), default=0),
            expected_fuel=self.budget.expected_fuel or self._events.expected_fuel,
            needed=self._needed if is_covered else 0,
            awaited_fuel=sum(claim.signed.receipt.fuel for claim in claims if claim is not None),
        )

    def _possible_fuel(self, replica: Replica) -> int:
        """Return the most fuel that a miner can have burned by now, so that a high limit is not its prize."""
        burned = int((self._clock() - replica.ordered_at) * FUEL_PER_SECOND_MAX)
        return min(replica.state.fuel_limit, max(LONG_FUEL_MIN, burned))

    def _raise_total(self) -> bool:
        """Update the authorised total; return whether it exceeds the last voucher sent."""
        if not self.is_over:
            self.budget.allow(self._target_total())
        return self.channel.has_voucher

    def _next_voucher(self) -> Allow | None:
        return self.channel.next_voucher() if self._raise_total() else None
