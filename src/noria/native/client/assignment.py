"""The requester's state for one miner of a native job. `session` carries its messages."""

from __future__ import annotations

import asyncio
import dataclasses
import math
import secrets
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from noria.market.inline_folders import pack_inline
from noria.market.messages import (
    DISK_FULL,
    FOLDER_MISSING,
    NO_ROOM,
    NOT_MEMBER,
    OWNER_ENDED,
    QUEUE_VERSION,
    REASON_CHARACTERS_MAX,
    RECALLED,
    Allow,
    Collect,
    Collected,
    InlineFolder,
    NativeOffer,
    QueueState,
    Result,
    Shape,
    Welcome,
)
from noria.market.protocol import units_ahead
from noria.market.requester.assignment.channel import (
    APPROVAL_WAIT_MILLISECONDS,
    FINAL_REFUSALS,
    IDLE_WAIT_MILLISECONDS,
    MinerChannel,
)
from noria.market.requester.assignment.receipt_ledger import ProofFinder
from noria.market.requester.errors import plain_text
from noria.market.requester.journal_writer import JournalWriter
from noria.market.requester.status import AssignmentView
from noria.market.requester.verification.claim_checks import InvalidClaim, check_result
from noria.market.requester.verification.verified_result import SignedReceipt
from noria.market.room import fits, without
from noria.native.calls import UNREADABLE, Call
from noria.native.client.ahead import HEAVY_BYTES, SPARE_FUEL, advance_fuel, may_go_ahead
from noria.native.client.attempts import AWAY_SECONDS, Attempt, NativeUnit
from noria.native.client.connections.repeats import LostCalls, count_interruption
from noria.native.client.result import NativeResult, masked_log, masked_output
from noria.native.client.search import lacks
from noria.native.client.values.returned import appendix_of
from noria.native.outputs import is_checkpoint, split_result, spooled
from noria.native.shapes import shape_of, usable_gpus
from noria.primitives.disk.temporary import process_folder
from noria.work.files.manifest import FolderId
from noria.work.results.decode import MalformedResult
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Receipt

HEARTBEAT_MILLISECONDS: Final = 1_000
"""Length of a poll. Only an answer shows whether calls have started, and that this machine is online."""
GATHER_SECONDS: Final = (0.01, 0.25)
"""A short call's result waits half a round trip for the others, within these bounds. A result that just
misses an answer would wait a whole one for the next poll."""
UNITS_MAX: Final = 64
"""Most calls at an ordinary miner, which starts no more than that before it is paid."""
LARGE_SHARE: Final = 1.25
"""The cores that a job orders for each worker of a large miner."""
REPEATS_MAX: Final = 3
"""How often a miner may lose one call or its input."""
RETRY_SECONDS: Final = 1.0
TOKEN_WEI: Final = 1
"""A miner refuses every order once its cap is used up, so even a free one needs this much of the cap."""
SETUP_SECONDS: Final = 3_600.0
"""How long a miner may install packages and copy files, on top of a call's time limit."""
AGENT_ATTEMPTS: Final = 10
AGENT_WAIT_SECONDS: Final = 7 * 24 * 3_600.0
"""A miner with agents may start a call again, and its counts do not say which calls wait."""
NEWER_FIELDS: Final = {
    "env": "takes no env=",
    "checkpoint": "takes no checkpoint=",
    "$.checkpoint": "takes no folder or subfolder in checkpoint=",
    "signal": "takes no signal=",
}
"""What an older miner lacks, by the field that its refusal quotes."""
NO_MACHINE: Final = NativeOffer(0, 0, 0, [], False, [])
"""Stands for the machine of a miner that has made no offer. It gets no calls."""


class NativeAssignment:
    """The client's state for one miner of a native job: its calls, its room for more, and its vouchers.

    `on_change` gets the unit whose attempts have changed, if any. Without a `spool_folder`, the only files
    that arrive are checkpoints and the appendices of results.

    Attributes
    ----------
    attempts
        The orders without a complete result, by number. A cancelled one stays until the miner confirms that.
    has_files
        Tells the session to download chunks.
    uploaded, folder
        The ids of the blobs that the miner has, and of the folder that it got last.
    has_offer, needs_offer
        Whether `machine` is known; and whether it is missing or may be out of date.
    queue, wanted
        The miner's latest report, if it gives any; and the size of a call that could go there.
    left_at
        When a call last moved to another miner.
    is_brisk
        Whether the miner's latest result was a short call's, and no call has been recalled since.
    has_advance
        Whether a voucher has ever run ahead of its short calls.
    latency_seconds
        The round trip to the miner, which the session measures.
    disk_problem
        Why this machine cannot store returned files at present.
    """

    def __init__(
        self,
        channel: MinerChannel,
        writer: JournalWriter,
        machine: NativeOffer,
        spool_folder: Path | None,
        on_change: Callable[[NativeUnit | None], None],
    ) -> None:
        channel.attach(self, (*FINAL_REFUSALS, NOT_MEMBER, "no-native"))
        self.channel = channel
        self.claimant = channel.claimant
        self.budget = channel.budget
        self.started = 0
        """The highest number that an order to this miner has got."""
        self._clock = channel.clock
        self._writer = writer
        self._wants_flush = False
        self._is_job_idle = False
        self.has_advance = False
        self.machine = machine
        self.has_offer = asyncio.Event()
        self.needs_offer = machine is NO_MACHINE
        if not self.needs_offer:
            self.has_offer.set()
        self.queue: QueueState | None = None
        self.wanted: Shape | None = None
        self._waiting = frozenset[int]()
        self._version = 0
        self._closing_reason = ""
        self._has_stopped_cleanly = False
        self.kept = set(machine.kept)
        """The ids of the units that the miner has from an earlier job, and that this job has not ordered yet.
        """
        self._lost_calls = LostCalls(self.claimant.miner)
        self._spool_folder = spool_folder
        self._on_change = on_change
        self.attempts: dict[int, Attempt] = {}
        self._unsent: deque[tuple[Attempt, int]] = deque()
        """The next attempts to order, each with the fuel of the pending attempts up to itself.

        It is cleared when a pending attempt ends or must be sent again.
        """
        self.has_files = asyncio.Event()
        self.uploaded: set[bytes] = set()
        self.folder: FolderId | None = None
        self._started_folder: FolderId | None = None
        self.disk_problem = self._note = self._busy_reason = ""
        self._unsaved: dict[int, int] = {}
        """The bytes that each unacknowledged result takes in an answer, by number."""
        self._fetching: set[int] = set()
        self._fresh_polls: deque[Collect] = deque(maxlen=16)
        """The polls since the last cancellation. An older answer may ask the price of a cancelled call."""
        self._running = self._queued = self._held = self._needed = 0
        self._retry_at = 0.0
        """No order leaves before this time, after the miner has refused one for lack of room."""
        self.left_at = -math.inf
        self.lacks_room = False
        self.is_brisk = False
        self.latency_seconds = 0.0

    # ------------------------------------------------------------ queries

    @property
    def pending(self) -> list[Attempt]:
        """The attempts that may still cost money, the oldest first."""
        return [each for each in self.attempts.values() if each.result is None and not each.is_cancelled]

    @property
    def reserved(self) -> int:
        """The price in wei of the fuel that the pending attempts reserve."""
        return self.budget.price * sum(each.reserved_fuel for each in self.pending)

    @property
    def has_presumed(self) -> bool:
        """Whether some call is presumed paid, so that its price is not known yet."""
        return any(each.is_presumed_paid for each in self.pending)

    @property
    def slack(self) -> int:
        """The wei of the cap that are neither spent nor reserved; negative if the cap must rise."""
        # Any reservation leaves room in the cap, so the token is never added to one.
        reserved = self.reserved or (TOKEN_WEI if self.has_presumed else 0)
        return self.budget.cap + self.budget.raising - self.budget.received - reserved

    @property
    def held_shortfall(self) -> int:
        """The wei that the cap lacks for a held result. No honest miner asks for more than the limits."""
        limits = self.budget.price * sum(each.unit.work.fuel_limit for each in self.pending)
        is_plausible = self._needed <= self.budget.received + limits
        return max(0, self._needed - self.budget.cap - self.budget.raising) if is_plausible else 0

    @property
    def repeated_bytes(self) -> int:
        """The size of the results that the miner sends again until they are acknowledged."""
        return sum(self._unsaved.values())

    @property
    def is_cancelling(self) -> bool:
        """Whether the miner has yet to confirm a cancellation."""
        return any(each.is_cancelled and not each.is_released for each in self.attempts.values())

    @property
    def is_settled(self) -> bool:
        """Whether the miner has all cancellations, acknowledgements and approvals."""
        return not self.attempts and not self.channel.to_acknowledge and self.channel.receipts.is_complete

    @property
    def is_working(self) -> bool:
        """Whether the miner says that it runs or installs a call of this job."""
        return self.channel.is_ready and self._running > 0 and bool(self.pending)

    @property
    def is_answering(self) -> bool:
        """Whether the miner has answered the latest polls."""
        return (
            self.channel.is_ready
            and self._clock() - self.channel.answered_at < 3 * HEARTBEAT_MILLISECONDS / 1000
        )

    @property
    def is_busy(self) -> bool:
        """Whether a call of this job waits there for other people's calls."""
        return any(each.queued_seconds for each in self.pending)

    @property
    def is_closing(self) -> bool:
        """Whether the miner starts no more calls. Its results can still be collected."""
        return bool(self._closing_reason)

    @property
    def is_open(self) -> bool:
        """Whether a call's turn would come there."""
        is_closed = self.queue is not None and self.queue.is_closed
        return self.channel.is_ready and not (is_closed or self.is_closing)

    def reports_waiting(self, attempt: Attempt) -> bool:
        """Return whether an accepted call may still wait, according to the miner."""
        return self.queue is None or attempt.number in self._waiting

    @property
    def free(self) -> Shape | None:
        """What a further call could start with now; None if the miner does not say."""
        if self.queue is None:
            return None
        pending = [each for each in self.pending if not each.is_released]
        # The report does not know the youngest orders yet.
        unreported = pending[self._running + self._queued + self._held :]
        return without(self.queue.room, (shape_of(each.unit.call) for each in unreported))

    def can_start(self, call: Call) -> bool:
        """Return whether no other job would delay a call, as far as the miner shows that."""
        if self.queue is not None and self.queue.room.cores < call.cores:
            return False
        if (free := self.free) is None or self.lacks_room:
            return not self.is_busy
        return fits(shape_of(call), free)

    @property
    def is_in_queue(self) -> bool:
        """Whether the miner answers, and lets a call wait for its turn."""
        return self.is_answering and self.is_busy and not self.has_full_disk

    @property
    def has_full_disk(self) -> bool:
        """Whether the miner's latest refusal was for its disk, so that no call's turn will come."""
        return self.lacks_room and self._busy_reason.endswith(DISK_FULL)

    @property
    def is_downloading(self) -> bool:
        """Whether files of a paid result have not arrived."""
        return any(each.missing for each in self.attempts.values())

    @property
    def _in_transit(self) -> set[int]:
        """The numbers of the paid results whose outputs or files are being downloaded."""
        return self._fetching | {number for number, each in self.attempts.items() if each.missing}

    @property
    def _cores(self) -> int:
        """The cores to order for. A large miner may have grown, and grows only while some calls wait."""
        return max(self.machine.cores, math.ceil(LARGE_SHARE * self.channel.large_workers))

    @property
    def _units_max(self) -> int:
        return max(UNITS_MAX, units_ahead(self.channel.workers, self.channel.window))

    @property
    def takes_recalls(self) -> bool:
        """Whether the miner gives back waiting calls. To one with agents, most of these count as begun."""
        return self.channel.is_ready and self.channel.has_transfers and not self.machine.has_agents

    @property
    def takes_orders(self) -> bool:
        """Whether the miner starts calls, and has neither too many calls nor too many results to send."""
        is_full = len(self.attempts) >= self._units_max or len(self._in_transit) > self._cores
        return self.channel.is_ready and not (is_full or self.is_closing)

    def room(self) -> tuple[int, int]:
        """Return the cores and the memory that further calls may take."""
        if not self.takes_orders:
            return 0, 0
        calls = [each.unit.call for each in self.pending if not (each.is_kept or each.is_released)]
        # The miner does not say which results it holds, so the smallest calls count as finished.
        cores = sorted(call.cores for call in calls)[self._held :]
        memory = sorted(call.memory_bytes for call in calls)[self._held :]
        memory_bytes = self.machine.memory_bytes * self._cores // max(1, self.machine.cores)
        return self._cores - sum(cores), memory_bytes - sum(memory)

    def objection(self, unit: NativeUnit) -> str:
        """Return why the miner cannot run a unit; empty if it may."""
        if self.channel.is_over:
            return f"has left the job: {self.channel.reason}"
        if not self.has_offer.is_set():
            return "has made no offer"
        return lacks(self.machine, unit.call, unit.work)

    def may_take(self, unit: NativeUnit) -> bool:
        """Return whether a unit could go to this miner."""
        if not self.channel.is_ready or self.claimant.miner in unit.problems:
            return False
        if self.is_closing and unit.work.unit_id not in self.kept:
            return False
        return all(each.assignment is not self for each in unit.attempts) and not self.objection(unit)

    def has_room(self, call: Call) -> bool:
        """Return whether the miner could start the call now, as far as this job knows."""
        cores, memory = self.room()
        return call.cores <= cores and call.memory_bytes <= memory and self.has_gpus(call)

    def has_gpus(self, call: Call) -> bool:
        """Return whether this job's other calls leave enough of the miner's GPUs for a call."""
        if not call.gpus:
            return True
        calls = [each.unit.call for each in self.pending if not (each.is_kept or each.is_released)]
        calls = [call, *sorted(calls, key=lambda each: each.gpus)[self._held :]]
        large = sum(each.gpus for each in calls if each.gpu_memory_bytes >= call.gpu_memory_bytes)
        total = sum(each.gpus for each in calls)
        return large <= usable_gpus(self.machine, call) and total <= max(call.gpus, self.machine.gpus)

    def view(self) -> AssignmentView:
        """Return a snapshot."""
        is_refusing = self.lacks_room and bool(self.pending)
        return replace(
            self.channel.view(),
            workers=self.channel.large_workers or (self.channel.workers and self.machine.cores),
            window=self._units_max,
            ordered=sum(not each.is_cancelled for each in self.attempts.values()),
            running=self._running,
            queued=self._queued,
            held=self._held,
            note=self._note or (self._busy_reason if is_refusing or self.has_full_disk else ""),
            lacks_room=is_refusing and not self.has_full_disk,
            has_delivered=self.has_advance and not self.attempts and not self.budget.is_banned,
        )

    # ------------------------------------------------------------ commands from the job

    def take_offer(self, machine: NativeOffer) -> None:
        """Learn the miner's machine. Only the kept units of its first offer are from earlier jobs."""
        if not self.has_offer.is_set():
            self.kept = set(machine.kept)
        self.machine = machine
        self.needs_offer = False
        self.has_offer.set()

    def start(self, unit: NativeUnit, *, is_presumed_paid: bool = False) -> None:
        """Queue a unit. Its order leaves once the cap covers what it reserves."""
        self.started += 1
        attempt = Attempt(unit, self, self.started, unit.work.unit_id in self.kept, is_presumed_paid)
        attempt.inline_files = self._inline_files(unit)
        self.kept.discard(unit.work.unit_id)
        self.attempts[attempt.number] = attempt
        unit.attempts.append(attempt)
        self.channel.has_orders.set()

    def _inline_files(self, unit: NativeUnit) -> InlineFolder | None:
        """Return a small folder for a unit's order. One that comes again is uploaded once for all units."""
        if (source := unit.work.folder) is None or not self.channel.has_transfers:
            return None
        is_repeated = source.folder.id in (self._started_folder, self.folder)
        self._started_folder = source.folder.id
        return None if is_repeated else pack_inline(source)

    def start_ahead(self, unit: NativeUnit) -> None:
        """Queue a unit for which the miner has no room yet."""
        self.start(unit)
        self.attempts[self.started].is_ahead = True

    def move_up(self) -> None:
        """Note which of the calls that were ordered ahead have room now. The miner starts them in order."""
        cores = self.machine.cores
        memory_bytes = self.machine.memory_bytes
        for attempt in [each for each in self.pending if not (each.is_kept or each.is_released)]:
            cores -= attempt.unit.call.cores
            memory_bytes -= attempt.unit.call.memory_bytes
            if cores < 0 or memory_bytes < 0:
                return
            attempt.is_ahead = False

    def recall(self, attempt: Attempt) -> None:
        """Ask for a waiting call back. It stays this miner's until that confirms that it has not begun."""
        self.is_brisk = False
        attempt.is_recalled = True
        attempt.queued_seconds = 0.0
        if attempt.may_have_begun:
            self.channel.has_news.set()
        else:
            self._on_recalled(attempt)

    def _on_recalled(self, attempt: Attempt) -> None:
        attempt.is_sent = attempt.is_accepted = False
        self.cancel(attempt)
        self._on_change(attempt.unit)

    def cancel(self, attempt: Attempt) -> None:
        """Withdraw an attempt. It is free unless the miner has released its result."""
        if not attempt.unit.is_over and (attempt.may_have_begun or attempt.is_kept):
            self._lost_calls.warn(attempt.unit)
        attempt.unit.attempts.remove(attempt)
        attempt.is_cancelled = True
        self._unsent.clear()
        if attempt.result is not None:
            self._writer.keep(dataclasses.replace(attempt.result, is_counted=False))
        if attempt.result is not None or not attempt.is_sent:
            self.attempts.pop(attempt.number, None)
            attempt.delete_spool()
            if not (attempt.unit.is_over and attempt.unit.call.is_resumable):
                self.acknowledge(attempt)  # Otherwise, a later job gets the paid result for free.
        else:
            self._needed = 0
            self._fresh_polls.clear()
            self.channel.has_news.set()

    def acknowledge(self, attempt: Attempt) -> None:
        """Let the miner forget a result."""
        if attempt.number in self._unsaved:
            del self._unsaved[attempt.number]
            self.channel.to_acknowledge.add(attempt.number)
            # A small result takes little of the miner's room, so the next poll is soon enough.
            result = attempt.result
            is_small = result is not None and len(result.output) <= HEAVY_BYTES and not attempt.has_files
            if self._wants_flush or not (self.is_brisk and is_small):
                self.channel.has_news.set()

    def give_up(self, attempt: Attempt, problem: str) -> None:
        """Withdraw an attempt, and keep its unit away from this miner."""
        if not attempt.is_cancelled:
            self.cancel(attempt)
            attempt.unit.problems[self.claimant.miner] = problem
            self._on_change(attempt.unit)

    def flush(self) -> None:
        """Ask for a batch. The job has ended its units."""
        self._wants_flush = True
        self.channel.has_news.set()

    def set_wanted(self, wanted: Shape | None) -> None:
        """Tell the miner for which call it should hold room."""
        if wanted != self.wanted and self.queue is not None:
            self.channel.has_news.set()
        self.wanted = wanted

    def set_idle(self, is_idle: bool) -> None:
        """Note whether the job has no units. It then needs no heartbeat."""
        if self._is_job_idle and not is_idle:
            self.channel.has_news.set()
        self._is_job_idle = is_idle

    def watch(self, seconds: float, *, is_online: bool) -> None:
        """Let time pass for the calls. `is_online` says whether any miner is connected."""
        self.channel.has_orders.set()
        if not self.channel.is_ready:
            for attempt in self.attempts.values():
                if is_online:
                    attempt.away_seconds += seconds
            return
        self._leave_if_closing()
        queued = self._queued
        # The youngest calls wait. A kept one does so only if the miner has lost it since its offer.
        for attempt in sorted(self.pending, key=lambda each: (each.is_kept, -each.number)):
            if attempt.is_released:
                continue
            if attempt.is_ahead:
                attempt.ahead_seconds += seconds
                # A recalled call that stays has overtaken an older order, which then waits in its place.
                if attempt.is_accepted and not attempt.is_recalled:
                    queued -= 1
                continue
            if attempt.is_accepted:
                waits = queued > 0 if self.queue is None else attempt.number in self._waiting
                if waits:
                    queued -= 1
                else:
                    attempt.ran_seconds += seconds
            else:
                waits = self.lacks_room
            attempt.queued_seconds = attempt.queued_seconds + seconds if waits else 0.0
            limit_seconds = attempt.unit.call.seconds + SETUP_SECONDS
            if self.machine.has_agents:
                limit_seconds = AGENT_ATTEMPTS * limit_seconds + AGENT_WAIT_SECONDS
            if attempt.ran_seconds > limit_seconds:
                self.give_up(attempt, "has not ended the call long after its time limit")

    def _leave_if_closing(self) -> None:
        """Withdraw a closing miner's unsent calls, and close its channel once it owes no result."""
        if not self.is_closing:
            return
        for attempt in self.pending:
            if not (attempt.is_sent or attempt.is_kept):
                self.give_up(attempt, f"has left the job: {plain_text(self._closing_reason)}")
        if all(each.is_cancelled and not each.is_released for each in self.attempts.values()):
            self.channel.close(self._closing_reason)

    # ------------------------------------------------------------ connection state

    def on_invalid_claim(self, reason: str) -> None:
        """Ban the miner."""
        self.channel.ban(reason)

    def on_welcome(self, welcome: Welcome) -> None:
        """Order the calls again that the miner has lost."""
        known = set(welcome.known)
        self.needs_offer = self._version > 0
        self._version = welcome.version
        self._closing_reason = ""
        # The limit of repeats is for a call that crashes its miner, which then returns within minutes.
        away_seconds = self._clock() - (self.channel.down_since or self._clock())
        may_have_crashed = not self._has_stopped_cleanly and away_seconds < AWAY_SECONDS[1]
        self._lost_calls.reset()
        self.uploaded = set()
        self.folder = None
        self.channel.to_acknowledge &= known
        for number, attempt in list(self.attempts.items()):
            attempt.away_seconds = 0.0
            if not may_have_crashed:
                attempt.repeats = 0
            # The miner may have come back with an older release.
            attempt.inline_files = None
            if number in known:
                attempt.is_sent = attempt.is_accepted = True
            elif attempt.is_cancelled:
                del self.attempts[number]
            elif attempt.result is not None:
                self.give_up(attempt, "has lost the call's files")
            else:
                # The number stays, so that the call runs once even if the first order arrives late.
                is_suspect = may_have_crashed and attempt.is_accepted and not attempt.queued_seconds
                self._order_again(attempt, "restarts during the call" if is_suspect else "")
        self._has_stopped_cleanly = False
        self.channel.set_ready()
        self._on_change(None)

    def on_resize(self) -> None:
        """Order for a large miner's present number of workers."""
        self._on_change(None)

    def on_down(self, reason: str) -> None:
        """Forget the miner's last report. Its calls stay, because it may still run them."""
        self._running = self._queued = self._held = self._needed = 0
        self._has_stopped_cleanly |= reason.startswith("not-mining")
        self.queue = None
        self._note = ""
        self.is_brisk = False
        self._on_change(None)

    def _order_again(self, attempt: Attempt, problem: str) -> None:
        """Send an order again under its number. Only a repeat with a `problem` counts against the miner."""
        if attempt.may_have_begun:
            self._lost_calls.warn(attempt.unit)
        if attempt.has_run_long or (attempt.ran_seconds and not (problem or self._has_stopped_cleanly)):
            count_interruption(attempt.unit)
        attempt.is_sent = attempt.is_accepted = attempt.is_released = attempt.is_recalled = False
        self._unsent.clear()
        attempt.ran_seconds = 0.0
        if problem:
            attempt.repeats += 1
        if attempt.repeats > REPEATS_MAX:
            self.give_up(attempt, f"{problem} again and again")
        self.channel.has_orders.set()

    # ------------------------------------------------------------ orders

    def next_order(self) -> Attempt | None:
        """Return the oldest attempt that has not been sent, if the cap covers it and all older ones."""
        if self._clock() < self._retry_at or self._cap_for_next_order() > self.budget.cap:
            return None
        return self._unsent[0][0] if self._unsent else None

    def _cap_for_next_order(self) -> int:
        """Return the least cap with which the oldest unsent attempt can leave; 0 if there is none."""
        while self._unsent and self._unsent[0][0].is_sent:
            self._unsent.popleft()
        if not self._unsent:
            self._list_unsent()
        if not self._unsent:
            return 0
        attempt, fuel = self._unsent[0]
        return self.budget.received + (TOKEN_WEI if attempt.is_presumed_paid else fuel * self.budget.price)

    def _list_unsent(self) -> None:
        fuel = 0
        for attempt in self.pending:
            fuel += attempt.reserved_fuel
            if not attempt.is_sent:
                self._unsent.append((attempt, fuel))

    def needs_upload(self, attempt: Attempt) -> bool:
        """Return whether a blob or a folder must go to the miner before an attempt's order."""
        work = attempt.unit.work
        lacks_blob = any(part.blob is not None and part.blob not in self.uploaded for part in work.parts)
        return lacks_blob or (attempt.inline_files is None and work.folder_id not in (None, self.folder))

    def begin_order(self, first: Attempt) -> tuple[list[Attempt], Allow | None]:
        """Record that an order leaves. Return `first` and the attempts that can join it, and the voucher."""
        first.is_sent = True
        batch = [first]
        size = first.inline_bytes
        while len(batch) < UNITS_MAX and (attempt := self.next_order()) is not None:
            size += attempt.inline_bytes
            # No call of an order starts before all its data has arrived.
            if size > HEAVY_BYTES or self.needs_upload(attempt):
                break
            attempt.is_sent = True
            batch.append(attempt)
        return batch, self.next_voucher()

    def on_accepted(self, attempt: Attempt) -> None:
        """Record that the miner has taken an order."""
        attempt.is_accepted = True
        self.lacks_room = False
        if attempt.is_cancelled or attempt.is_recalled:
            self.channel.has_news.set()
        work = attempt.unit.work
        has_uploaded_folder = work.folder is not None and attempt.inline_files is None
        if may_go_ahead(attempt.unit.call) and (work.input_bytes > HEAVY_BYTES or has_uploaded_folder):
            self._on_change(None)  # The line is free for the next call's data.

    def on_not_taken(self, attempt: Attempt, reason: str, message: str) -> None:
        """Apply the miner's refusal of an order or an upload."""
        if reason in ("closing", OWNER_ENDED):
            self._closing_reason = f"{reason}: {message}"
        attempt.is_sent = attempt.is_recalled = False
        self._unsent.clear()
        if attempt.is_cancelled:
            self.attempts.pop(attempt.number, None)
        elif reason in (NO_ROOM, "busy", "full", "unpaid"):
            self._retry_at = self._clock() + RETRY_SECONDS
            self.lacks_room = True
            self._busy_reason = plain_text(message) if reason == "busy" else ""
        elif reason in (FOLDER_MISSING, "blob-missing"):
            self.uploaded = set()
            self.folder = None
            self._order_again(attempt, "loses the call's input")
        elif reason == "cancelled":
            # This client has not asked for that, so the miner is stopping or has seen a reorganisation.
            self._retry_at = self._clock() + RETRY_SECONDS
            self._order_again(attempt, "cancels the call")
        else:
            self.give_up(attempt, _failure(reason, message))
        self._leave_if_closing()

    def next_voucher(self) -> Allow | None:
        """Return a voucher for a held result or short calls, but none that a cancelled call could use."""
        if self.is_cancelling or self.channel.is_over:
            return None
        if self.budget.allowed < self._needed <= self._payable():
            self.budget.allow(self._needed)
            self.budget.demanded = self.budget.allowed
        if self.takes_recalls and (fuel := advance_fuel(self.pending)):
            self._pay_in_advance(fuel)
        return self.channel.next_voucher()

    def _pay_in_advance(self, fuel: int) -> None:
        """Let the voucher cover this much beyond the receipts, but no more than the miner could demand."""
        budget = self.budget
        wanted = budget.received + fuel * budget.price
        if budget.allowed < wanted:
            # Each voucher costs a signature and a write at the miner, so one serves several orders.
            budget.allow(min(wanted + SPARE_FUEL * budget.price, self._payable()))
            self.has_advance = True

    def _payable(self) -> int:
        """Return the highest voucher that an honest miner could need: its receipts, and its calls' limits."""
        fuel = sum(each.unit.work.fuel_limit for each in self.pending if each.is_sent)
        return min(self.budget.cap, self.budget.received + fuel * self.budget.price)

    # ------------------------------------------------------------ polls

    def poll_delay(self) -> float:
        """Return 0, because an idle core costs more than a message."""
        return 0.0

    def next_poll(self) -> Collect:
        """Return a poll with all pending confirmations, cancellations and approvals."""
        recalled = [each.number for each in self.pending if each.is_recalled]
        gather_seconds = min(max(GATHER_SECONDS[0], self.latency_seconds / 2), GATHER_SECONDS[1])
        poll = self.channel.poll(
            Collect,
            self._poll_milliseconds(),
            cancel=[
                number for number, each in self.attempts.items() if each.is_cancelled and each.is_accepted
            ],
            allow=self.next_voucher(),
            flush=self._wants_flush and not self.attempts,
            seen=self._in_transit.union(self._unsaved if self.is_brisk else ()),
            recall=recalled if recalled and self.takes_recalls else UNSET,
            gather_milliseconds=int(1000 * gather_seconds) if self.is_brisk and self.takes_recalls else UNSET,
            wanted=self.wanted if self._version >= QUEUE_VERSION else UNSET,
        )
        self._fresh_polls.append(poll)
        return poll

    def _poll_milliseconds(self) -> int:
        # Only an answer confirms acknowledgements. But after each answer, results wait for the next poll.
        if self.channel.to_acknowledge and (self._wants_flush or not self.is_brisk):
            return APPROVAL_WAIT_MILLISECONDS
        is_quiet = self._is_job_idle and not (self.attempts or self._unsaved or self._wants_flush)
        return IDLE_WAIT_MILLISECONDS if is_quiet else HEARTBEAT_MILLISECONDS

    def on_collected(self, poll: Collect, answer: Collected) -> list[Result]:
        """Apply the answer to a poll, and return the results whose output must be downloaded."""
        if self.channel.is_over:
            return []
        self._running = answer.running
        self._queued = answer.queued
        self._held = answer.held
        self.queue = answer.queue or None
        self._waiting = frozenset(self.queue.waiting if self.queue else ())
        self._note = plain_text(answer.note)
        downloads = [result for result in answer.results if self._on_result(result)]
        self.channel.on_answer(poll, answer)
        self.channel.consider_offers(answer)
        for failure in answer.failures:
            self._on_failure(failure.number, failure.reason, failure.message)
        # The price in an answer counts only if no cancelled call can be a part of it.
        if any(each is poll for each in self._fresh_polls) and not self.is_cancelling:
            self._needed = int(answer.needed)
            if self.budget.allowed < self._needed <= self._payable():
                self.channel.has_news.set()
        self._on_change(None)
        return downloads

    def _find(self, number: int) -> Attempt | None:
        if number > self.started:
            raise InvalidClaim(f"it reported unit {number}, which was never ordered")
        return self.attempts.get(number)

    def _on_failure(self, number: int, reason: str, message: str) -> None:
        attempt = self._find(number)
        if attempt is not None and reason == RECALLED and attempt.may_return:
            self._on_recalled(attempt)
        elif attempt is not None:
            attempt.is_accepted = True  # The failure may have overtaken the answer to the order.
            if reason in (FOLDER_MISSING, "cancelled") and not (attempt.is_released or attempt.is_cancelled):
                # The miner remembers the failure under this number, so another order needs a new one.
                self.started += 1
                attempt.number = self.started
                self.attempts[attempt.number] = self.attempts.pop(number)
            elif reason not in ("closing", OWNER_ENDED):
                reason, message = "machine", message or reason
            self.on_not_taken(attempt, reason, message)
        self.channel.to_acknowledge.add(number)
        self.channel.has_news.set()

    def _on_result(self, result: Result) -> bool:
        """Take a result, and return whether its output must be downloaded."""
        attempt = self._find(result.number)
        if result.number in self._unsaved or result.number in self._fetching:
            return False
        if attempt is None:
            self.channel.on_repeated(result)
            return False
        self.channel.check_length(result.number, result.output_bytes)
        attempt.is_released = attempt.is_accepted = True
        attempt.is_ahead = False
        self.is_brisk = attempt.unit.is_short and self.takes_recalls
        if result.output is None:
            self._fetching.add(result.number)
            return True
        self.on_output(result, result.output)
        return False

    def known_output(self, result: Result) -> bytes | None:
        """Return the output that is being downloaded, if another replica has already brought it."""
        attempt = self.attempts.get(result.number)
        for other in attempt.unit.attempts if attempt else ():
            if other.result is not None and other.result.replicas[0].receipt.output_id == result.output_id:
                output = other.result.output
                is_masked = other.unit.work.secrets and blob_id(output) != result.output_id
                return None if is_masked else output
        return None

    def end_download(self, result: Result) -> None:
        """Record that a download has ended. After a failure, the next answer continues it."""
        self._fetching.discard(result.number)

    def on_output_lost(self, result: Result) -> None:
        """Count the receipt of a result that the miner cannot read, and give the call to another."""
        if (attempt := self.attempts.get(result.number)) is None or self.channel.is_over:
            return
        receipt = self._check(attempt, result, None).receipt
        self.channel.receive(receipt)
        self.channel.verify(receipt)
        self._lose(attempt, receipt)
        self.attempts.pop(result.number, None)
        self.channel.to_acknowledge.add(result.number)

    def _lose(self, attempt: Attempt, receipt: Receipt) -> None:
        self.give_up(attempt, "has lost the call's result")

    def _check(self, attempt: Attempt, result: Result, output: bytes | None) -> SignedReceipt:
        work = attempt.unit.work
        return check_result(
            result,
            output,
            self.claimant,
            self.channel.terms.rules,
            unit=work.unit_id,
            fuel_limit=work.fuel_limit,
            input_bytes=work.input_bytes,
            seal=None,
            price=self.budget.price,
            find_proof=ProofFinder(self.channel.receipts, result.index),
        )

    def on_output(self, result: Result, output: bytes) -> None:
        """Check a result against its order, count its price, and note the chunks of its files."""
        if (attempt := self.attempts.get(result.number)) is None or self.channel.is_over:
            return
        unit = attempt.unit
        work = attempt.unit.work
        signed = self._check(attempt, result, output)
        try:
            folder = split_result(signed.receipt.status, output)[1]
        except MalformedResult as error:
            raise InvalidClaim(f"the output of unit {result.number} is invalid: {error}") from None
        self.channel.receive(signed.receipt)
        self.channel.verify(signed.receipt)
        self._unsaved[result.number] = len(result.output or b"") + len(result.log)
        files = None
        if self._spool_folder is None and not is_checkpoint(folder, unit.call):
            folder = appendix_of(folder)
        if self._spool_folder is not None or folder.entries:
            attempt.spool = (self._spool_folder or process_folder()) / secrets.token_hex(16)
            attempt.missing, files = dict(folder.chunks), spooled(folder, attempt.spool)
        attempt.result = NativeResult(
            unit_id=work.unit_id,
            program=work.program,
            input_id=work.input_id,
            fuel_limit=work.fuel_limit,
            status=signed.receipt.status,
            output=masked_output(signed.receipt.status, output, work.secrets),
            fuel=result.fuel,
            log=masked_log(result.log, work.secrets),
            replicas=(signed,),
            own_run=False,
            cost=signed.price,
            seconds=self._clock() - (unit.began_at or 0.0),
            label=work.label,
            folder=work.folder_id,
            files=files,
        )
        self._unsent.clear()
        if attempt.is_cancelled:
            # An earlier voucher has released it. The job uses it if it can, so that it pays no other.
            for other in [each for each in unit.attempts if each.assignment is self]:
                self.cancel(other)
            attempt.is_cancelled = False
            unit.attempts.append(attempt)
        self.on_progress(attempt)

    def on_progress(self, attempt: Attempt) -> None:
        """Tell the job that a result, or the last of its chunks, has arrived."""
        if attempt.missing:
            self.has_files.set()
        else:
            self.attempts.pop(attempt.number, None)
        self._on_change(attempt.unit)


def _failure(reason: str, message: str) -> str:
    # This client has checked the header, and an older miner has no other sign for what it does not know.
    if message.startswith(UNREADABLE):
        unknown = (words for field, words in NEWER_FIELDS.items() if f"`{field}`" in message)
        what = next(unknown, "cannot read the call's list of packages")
        return f"runs an older release, which {what}: its owner must upgrade Noria"
    lines = [plain_text(line, REASON_CHARACTERS_MAX) for line in (message or reason).splitlines()]
    return "could not run it: " + "\n    ".join(lines)
