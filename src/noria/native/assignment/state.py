"""Start and withdraw the calls at one miner of a native job, and order again what the miner loses."""

from __future__ import annotations

import asyncio
import dataclasses
import math
from collections.abc import Callable
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from noria.jail.restarts import FREE_SECONDS_MAX
from noria.market.messages import (
    FOLDER_MISSING,
    NO_ROOM,
    NOT_MEMBER,
    OWNER_ENDED,
    REASON_CHARACTERS_MAX,
    RECALLED,
    Allow,
    NativeOffer,
    Shape,
    Welcome,
)
from noria.market.requester.assignment.channel import FINAL_REFUSALS, MinerChannel
from noria.market.requester.budget import AssignmentBudget
from noria.market.requester.errors import plain_text
from noria.market.requester.journal_writer import JournalWriter
from noria.market.requester.lifecycle.parking import ParkedChannel
from noria.market.requester.status import AssignmentView
from noria.market.requester.units import WorkUnit
from noria.native.assignment.ahead import HEAVY_BYTES, may_go_ahead
from noria.native.assignment.attempts import (
    AWAY_SECONDS,
    Attempt,
    NativeUnit,
    OrderStage,
    OrderWithdrawal,
)
from noria.native.assignment.forecast import MinerForecast
from noria.native.assignment.inbox import NativeInbox
from noria.native.assignment.outbox import NativeOutbox
from noria.native.assignment.payment import NativePayment
from noria.native.assignment.room import MinerReport, NativeRoom
from noria.native.connections.repeats import LostCalls, count_interruption
from noria.native.job.limit import NO_LIMIT, RunLimit
from noria.native.matchmaking.search import lacks
from noria.native.matchmaking.software import Software
from noria.work.units.receipts import Receipt

REPEATS_MAX: Final = 3
"""How often a miner may lose one call or its input."""
SETUP_SECONDS: Final = 3_600.0
"""How long a miner may install packages and copy files, on top of a call's time limit."""
AGENT_ATTEMPTS: Final = 10
AGENT_WAIT_SECONDS: Final = 7 * 24 * 3_600.0
"""A miner with agents may start a call again, and its counts do not say which calls wait."""
NO_MACHINE: Final = NativeOffer(0, 0, 0, [], False, [])
"""Stands for the machine of a miner that has made no offer. It gets no calls."""


class NativeAssignment:
    """The client's state for one miner of a native job: its calls, and the parts that serve them.

    `on_change` gets the unit whose attempts have changed, if any. Returned files arrive in `spool_folder`.

    Attributes
    ----------
    attempts
        The orders without a complete result, by number. A cancelled one stays until the miner confirms that.
    started
        The highest number that an order to this miner has got.
    has_offer, needs_offer
        Whether `machine` is known; and whether it is missing or may be out of date.
    software
        What is known of the machine's commands. The job sets it.
    kept
        The ids of the units that the miner has from an earlier job, and that this job has not ordered yet.
    report, wanted
        The miner's latest report, and the size of a call that could go there.
    left_at
        When a call last moved to another miner.
    limit
        The job's limit on the calls that run at once.
    """

    def __init__(
        self,
        channel: MinerChannel,
        writer: JournalWriter,
        machine: NativeOffer,
        spool_folder: Path | None,
        on_change: Callable[[NativeUnit | None], None],
        limit: RunLimit = NO_LIMIT,
    ) -> None:
        channel.attach(self, (*FINAL_REFUSALS, NOT_MEMBER, "no-native"))
        self.channel: MinerChannel = channel
        self.claimant = channel.claimant
        self.budget: AssignmentBudget = channel.budget
        self.on_change = on_change
        self.limit = limit
        self._writer = writer
        self.attempts: dict[int, Attempt] = {}
        self.started = 0 if channel.earlier is None else channel.earlier.last_unit
        self.machine = machine
        self.has_offer = asyncio.Event()
        self.needs_offer = machine is NO_MACHINE
        if not self.needs_offer:
            self.has_offer.set()
        self.software: Software = {}
        self.kept = set(machine.kept)
        self.report = MinerReport()
        self.wanted: Shape | None = None
        self.left_at = -math.inf
        self._is_greeted = False
        self._closing_reason = ""
        self._has_stopped_cleanly = False
        self._lost_calls = LostCalls(self.claimant.miner)
        self.forecast = MinerForecast(self)
        self.room = NativeRoom(self)
        self.outbox = NativeOutbox(self)
        self.payment = NativePayment(self)
        self.inbox = NativeInbox(self, spool_folder)

    # ------------------------------------------------------------ queries

    def running_units(self) -> list[WorkUnit]:
        """Return the units that the miner has begun, and that have not ended for the job."""
        begun = (one for one in self.attempts.values() if one.is_accepted and not one.is_cancelled)
        return [
            one.unit.work for one in begun if not (one.is_ahead or one.queued_seconds or one.unit.is_over)
        ]

    @property
    def pending(self) -> list[Attempt]:
        """The attempts that may still cost money, the oldest first."""
        cancelled = OrderWithdrawal.CANCELLED
        attempts = self.attempts.values()
        return [each for each in attempts if each.result is None and each.withdrawal is not cancelled]

    @property
    def is_cancelling(self) -> bool:
        """Whether the miner has yet to confirm a cancellation."""
        withdrawn = [each for each in self.attempts.values() if each.withdrawal]
        return any(each.is_cancelled and not each.is_released for each in withdrawn)

    @property
    def is_settled(self) -> bool:
        """Whether the miner has all cancellations, acknowledgements and approvals."""
        return not self.attempts and not self.channel.to_acknowledge and self.channel.receipts.is_complete

    @property
    def is_clean(self) -> bool:
        """Whether the miner has no call or unsaved result left, so that another program can continue."""
        is_idle = self.is_settled and not self.inbox.has_unsaved
        return is_idle and self.channel.is_balanced and not self.is_closing

    def parked(self) -> ParkedChannel:
        """Return what the next program must know of a clean assignment."""
        return ParkedChannel.of(self.channel, self.started)

    @property
    def is_working(self) -> bool:
        """Whether the miner says that it runs or installs a call of this job."""
        return self.channel.is_ready and self.report.running > 0 and bool(self.pending)

    @property
    def is_busy(self) -> bool:
        """Whether a call of this job waits there for other people's calls."""
        return any(each.queued_seconds for each in self.pending)

    @property
    def is_closing(self) -> bool:
        """Whether the miner starts no more calls. Its results can still be collected."""
        return bool(self._closing_reason)

    @property
    def has_stopped_cleanly(self) -> bool:
        """Whether the miner has said that it stops, which ends its calls, and has not returned."""
        return self._has_stopped_cleanly

    @property
    def is_open(self) -> bool:
        """Whether a call's turn would come there."""
        is_closed = self.report.queue is not None and self.report.queue.is_closed
        return self.channel.is_ready and not (is_closed or self.is_closing)

    @property
    def is_in_queue(self) -> bool:
        """Whether the miner answers, and lets a call wait for its turn."""
        return self.inbox.is_answering and self.is_busy and not self.outbox.has_full_disk

    @property
    def takes_recalls(self) -> bool:
        """Whether the miner gives back waiting calls. To one with agents, most of these count as begun."""
        return self.channel.is_ready and not self.machine.has_agents

    def objection(self, unit: NativeUnit) -> str:
        """Return why the miner cannot run a unit; empty if it may."""
        if self.channel.is_over:
            return f"has left the job: {self.channel.reason}"
        if not self.has_offer.is_set():
            return "has made no offer"
        return lacks(self.claimant.miner, self.machine, unit.call, unit.work, self.software)

    def may_take(self, unit: NativeUnit) -> bool:
        """Return whether a unit could go to this miner."""
        if not self.channel.is_ready or self.claimant.miner in unit.problems:
            return False
        if self.is_closing and unit.work.unit_id not in self.kept:
            return False
        if any(each.assignment is self for each in unit.attempts) or self.objection(unit):
            return False
        return unit.failures is None or not unit.failures.avoids(unit, self)

    def view(self) -> AssignmentView:
        """Return a snapshot."""
        outbox = self.outbox
        is_refusing = outbox.lacks_room and bool(self.pending)
        return replace(
            self.channel.view(),
            workers=self.channel.large_workers or (self.channel.workers and self.machine.cores),
            window=self.room.units_max,
            ordered=sum(not each.is_cancelled for each in self.attempts.values()),
            running=self.report.running,
            queued=self.report.queued,
            held=self.report.held,
            note=self.report.note or (outbox.busy_reason if is_refusing or outbox.has_full_disk else ""),
            lacks_room=is_refusing and not outbox.has_full_disk,
            has_delivered=self.payment.has_advance and not self.attempts and not self.budget.is_banned,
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
        attempt.inline_files = self.outbox.inline_files(unit)
        self.kept.discard(unit.work.unit_id)
        self.attempts[attempt.number] = attempt
        unit.attempts.append(attempt)
        self.channel.has_orders.set()

    def start_ahead(self, unit: NativeUnit) -> None:
        """Queue a unit for which the miner has no room yet."""
        self.start(unit)
        self.attempts[self.started].is_ahead = True

    def recall(self, attempt: Attempt) -> None:
        """Ask for a waiting call back. It stays this miner's until that confirms that it has not begun."""
        self.inbox.is_brisk = False
        attempt.withdraw(OrderWithdrawal.RECALLED)
        attempt.queued_seconds = 0.0
        if attempt.may_have_begun:
            self.channel.has_news.set()
        else:
            self._on_recalled(attempt)

    def _on_recalled(self, attempt: Attempt) -> None:
        attempt.take_back()
        self.cancel(attempt)
        self.on_change(attempt.unit)

    def cancel(self, attempt: Attempt) -> None:
        """Withdraw an attempt. It is free unless the miner has released its result."""
        if not attempt.unit.is_over and (attempt.may_have_begun or attempt.is_kept):
            self._lost_calls.warn(attempt.unit)
        attempt.unit.attempts.remove(attempt)
        attempt.withdraw(OrderWithdrawal.CANCELLED)
        attempt.cancelled_at = self.channel.clock()
        self.outbox.recount()
        if attempt.result is not None:
            self._writer.keep(dataclasses.replace(attempt.result, is_counted=False))
        if attempt.result is not None or not attempt.is_sent:
            self.attempts.pop(attempt.number, None)
            attempt.delete_spool()
            if not (attempt.unit.is_over and attempt.unit.call.is_resumable):
                self.inbox.acknowledge(attempt)  # Otherwise, a later job gets the paid result for free.
        else:
            self.payment.on_cancelled()
            self.channel.has_news.set()

    def give_up(self, attempt: Attempt, problem: str) -> None:
        """Withdraw an attempt, and keep its unit away from this miner."""
        if not attempt.is_cancelled:
            self.cancel(attempt)
            attempt.unit.problems[self.claimant.miner] = problem
            self.on_change(attempt.unit)

    def flush(self) -> None:
        """Ask for a batch. The job has ended its units."""
        self.wanted = None  # The miner would hold room for a job that lingers.
        self.inbox.flush()

    def set_wanted(self, wanted: Shape | None) -> None:
        """Tell the miner for which call it should hold room."""
        if wanted != self.wanted and self.report.queue is not None:
            self.channel.has_news.set()
        self.wanted = wanted

    def watch(self, seconds: float, *, is_online: bool) -> None:
        """Let time pass for the calls. `is_online` says whether any miner is connected."""
        self.channel.has_orders.set()
        if not self.channel.is_ready:
            for attempt in self.attempts.values():
                if is_online:
                    attempt.away_seconds += seconds
            return
        self._leave_if_closing()
        report = self.report
        queued = report.queued
        # The youngest calls wait. A kept one does so only if the miner has lost it since its offer.
        for attempt in sorted(self.pending, key=lambda each: (each.is_kept, -each.number)):
            if attempt.is_released:
                continue
            if attempt.is_ahead:
                attempt.ahead_seconds += seconds
                continue
            if attempt.is_accepted:
                waits = queued > 0 if report.queue is None else attempt.number in report.waiting
                if waits:
                    queued -= 1
                else:
                    attempt.ran_seconds += seconds
            else:
                waits = self.outbox.lacks_room
            attempt.queued_seconds = attempt.queued_seconds + seconds if waits else 0.0
            limit_seconds = attempt.unit.call.seconds + SETUP_SECONDS
            if attempt.unit.work.project is not None:
                # The call's clock stops while it waits for this client, whose own sleep is not counted.
                limit_seconds += FREE_SECONDS_MAX
            if attempt.unit.call.conda:
                # A machine's limit for an environment is apart from that for the wheels.
                limit_seconds += SETUP_SECONDS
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
        self.needs_offer = self._is_greeted
        self._is_greeted = True
        self._closing_reason = ""
        # The limit of repeats is for a call that crashes its miner, which then returns within minutes.
        now = self.channel.clock()
        away_seconds = now - (self.channel.down_since or now)
        may_have_crashed = not self._has_stopped_cleanly and away_seconds < AWAY_SECONDS[1]
        self._lost_calls.reset()
        self.outbox.forget_uploads()
        self.outbox.labels = None
        self.channel.to_acknowledge &= known
        for number, attempt in list(self.attempts.items()):
            attempt.away_seconds = 0.0
            if not may_have_crashed:
                attempt.repeats = 0
            if number in known:
                attempt.reach(OrderStage.ACCEPTED)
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
        self.on_change(None)

    def on_down(self, reason: str) -> None:
        """Forget the miner's last report. Its calls stay, because it may still run them."""
        self.report = MinerReport()
        self.payment.needed = 0
        self.inbox.is_brisk = False
        self._has_stopped_cleanly |= reason.startswith("not-mining")
        self.on_change(None)

    # ------------------------------------------------------------ the fate of an order

    def begin_order(self, first: Attempt) -> tuple[list[Attempt], Allow | None]:
        """Record that an order leaves. Return `first` and the attempts that can join it, and the voucher."""
        batch = self.outbox.take_batch(first)
        return batch, self.payment.next_voucher()

    def on_lacking_label(self, attempt: Attempt, labels: tuple[str, ...]) -> None:
        """Let an unsent call be placed again, because the machine now has only these `labels`."""
        self.machine = replace(self.machine, labels=labels)
        self.cancel(attempt)
        self.on_change(attempt.unit)

    def on_accepted(self, attempt: Attempt) -> None:
        """Record that the miner has taken an order."""
        attempt.reach(OrderStage.ACCEPTED)
        self.outbox.lacks_room = False
        if attempt.withdrawal:
            self.channel.has_news.set()
        work = attempt.unit.work
        has_uploaded_folder = work.folder is not None and attempt.inline_files is None
        if may_go_ahead(attempt.unit.call) and (work.input_bytes > HEAVY_BYTES or has_uploaded_folder):
            self.on_change(None)  # The line is free for the next call's data.

    def on_failure(self, attempt: Attempt, reason: str, message: str) -> None:
        """Apply the miner's report that it has ended a call without a result."""
        if reason == RECALLED and attempt.may_return:
            self._on_recalled(attempt)
            return
        attempt.reach(OrderStage.ACCEPTED)  # The failure may have overtaken the answer to the order.
        if reason in (FOLDER_MISSING, "cancelled") and not (attempt.is_released or attempt.is_cancelled):
            # The miner remembers the failure under this number, so another order needs a new one.
            del self.attempts[attempt.number]
            self.started += 1
            attempt.number = self.started
            self.attempts[attempt.number] = attempt
        elif reason not in ("closing", OWNER_ENDED):
            reason, message = "machine", message or reason
        self.on_not_taken(attempt, reason, message)

    def on_not_taken(self, attempt: Attempt, reason: str, message: str) -> None:
        """Apply the miner's refusal of an order or an upload."""
        if reason in ("closing", OWNER_ENDED):
            self._closing_reason = f"{reason}: {message}"
        attempt.take_back(may_have_run=attempt.is_accepted)
        self.outbox.recount()
        if attempt.is_cancelled:
            self.attempts.pop(attempt.number, None)
        elif reason in (NO_ROOM, "busy", "full", "unpaid"):
            self.outbox.pause()
            self.outbox.lacks_room = True
            self.outbox.busy_reason = plain_text(message) if reason == "busy" else ""
        elif reason in (FOLDER_MISSING, "blob-missing"):
            self.outbox.forget_uploads()
            self._order_again(attempt, "loses the call's input")
        elif reason == "cancelled" and attempt.was_left:
            # The call has waited for this client in vain, which says nothing against it or its miner.
            attempt.ran_seconds = 0.0
            self._order_again(attempt, "")
        elif reason == "cancelled":
            # This client has not asked for that, so the miner is stopping or has seen a reorganisation.
            self.outbox.pause()
            self._order_again(attempt, "cancels the call")
        else:
            lines = [plain_text(line, REASON_CHARACTERS_MAX) for line in (message or reason).splitlines()]
            self.give_up(attempt, "could not run it: " + "\n    ".join(lines))
        self._leave_if_closing()

    def on_result_lost(self, attempt: Attempt, receipt: Receipt) -> None:
        """Let a call run elsewhere, because the miner has lost the result for which it has this receipt."""
        self.give_up(attempt, "has lost the call's result")

    def _order_again(self, attempt: Attempt, problem: str) -> None:
        """Send an order again under its number. Only a repeat with a `problem` counts against the miner."""
        if attempt.may_have_begun:
            self._lost_calls.warn(attempt.unit)
        if attempt.has_run_long or (attempt.ran_seconds and not (problem or self._has_stopped_cleanly)):
            count_interruption(attempt.unit)
        attempt.take_back()
        self.outbox.recount()
        attempt.ran_seconds = 0.0
        attempt.was_left = False
        if problem:
            attempt.repeats += 1
        if attempt.repeats > REPEATS_MAX:
            self.give_up(attempt, f"{problem} again and again")
        elif not attempt.unit.work.may_repeat():
            self.give_up(attempt, "has lost the call")
        self.channel.has_orders.set()
