"""The requester's state for one assignment (protocol 5.2).

`AssignmentState` is a synchronous state machine without I/O. The scheduler gives it replicas.
The session asks it for the next message and hands it the answer:

- `on_welcome` starts or resumes a session.
- `on_key_delivered` makes the assignment of a confidential job usable.
- `orders` sends replicas, with their program, blobs and folders.
- `next_poll` and `on_collected` fetch commitments, results and batch offers.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from math import ceil
from typing import Final

from msgspec.structs import replace

from noria.market import messages
from noria.market.messages import Allow, Collect, Collected, Failure, Result
from noria.market.requester.assignment.channel import (
    FINAL_REFUSALS,
    IDLE_WAIT_MILLISECONDS,
    ChannelState,
    MinerChannel,
)
from noria.market.requester.assignment.folders import MinerFolders
from noria.market.requester.assignment.orders import AssignmentOrders
from noria.market.requester.assignment.pace import Pace
from noria.market.requester.assignment.receipt_ledger import ProofFinder
from noria.market.requester.assignment.relay_limits import RELAYED_UNITS_MAX
from noria.market.requester.assignment.replicas import MinerReplicas
from noria.market.requester.assignment.runtimes import MinerRuntimes
from noria.market.requester.fuel_estimation import LONG_FUEL_MIN
from noria.market.requester.lifecycle.parking import ParkedChannel
from noria.market.requester.scheduling.links import AssignmentEvents
from noria.market.requester.status import AssignmentView
from noria.market.requester.units import Claim, Replica, WorkUnit
from noria.market.requester.verification.claim_checks import InvalidClaim, check_result
from noria.primitives.types import Hash32
from noria.work.files.manifest import Folder

FUEL_PER_SECOND_MAX: Final = 2 * 10**11
"""Four times the speed of the fastest known program."""
WORK_SECONDS: Final = 30.0
"""How long a miner's report of work in progress stays valid. Polls are much more frequent."""
BUSY_WAIT_MILLISECONDS: Final = 5_000
RESTING_NOTE: Final = "this miner rests"
"""How the note of a resting miner begins. Only this note shows a rest that began after the draw."""


class AssignmentState:
    """One miner's replicas in a verified job, and how much it may charge for them.

    Parameters
    ----------
    channel
        The miner's connection state, receipts and vouchers.
    events
        The scheduler, which receives commitments, claims and failures.
    index
        Its index in the scheduler, which is never used twice. After a reorganisation, it can differ from
        `claimant.index`, which the chain and the miner know.
    skips_resting
        Whether to end the assignment if the miner rests before its first result. The miner would have refused
        the job, but it cannot tell the client's draw from a user who names it and wants to wait.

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
    folders, runtimes
        The folders and the runtimes that the miner has, lacks or refuses.
    """

    def __init__(
        self, channel: MinerChannel, events: AssignmentEvents, *, index: int, skips_resting: bool = False
    ) -> None:
        # Other miners or local runs can replace a miner that has stopped mining.
        channel.attach(self, (*FINAL_REFUSALS, "not-mining"))
        self.channel = channel
        self.claimant = channel.claimant
        self.terms = channel.terms
        self.budget = channel.budget
        self.index = index
        self.price = channel.budget.price
        self.retirement = ""
        self.lacks_program = False
        self.needs_key = asyncio.Event()
        self.check_relay: Callable[[], bool] = bool
        self._events = events
        self._clock = channel.clock
        self._pace = Pace()
        self._replicas = MinerReplicas()
        self.orders = AssignmentOrders(self, channel, self._replicas, self._pace, events)
        self.folders: MinerFolders = self.orders.folders
        self.runtimes: MinerRuntimes = self.orders.runtimes
        # The miner's latest report. `_needed` is the voucher total that releases its next result.
        self._running = self._queued = self._held = self._needed = 0
        self._note = ""
        self._closing_reason = ""
        self._turned_away: set[int] = set()
        self._skips_resting = skips_resting
        self._has_accepted = False
        self._wants_note = False
        self._lacks_key = channel.terms.custody is not None
        self._number_at_key = 0
        self._wants_flush = False
        self._is_flushed = False
        self._reported_wei = 0
        self._first_number = 0 if channel.earlier is None else channel.earlier.last_unit
        self._replicas.highest_number = self._first_number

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
        if covered is None or covered > len(self._replicas.all):
            return False
        # Units that lack a miner free no room, so two miners with such units would wait for each other.
        states = (replica.state for replica in self._replicas.all.values())
        return covered <= sum(not each.ended and len(each.live()) < each.required for each in states)

    @property
    def waits_for_client(self) -> bool:
        """Whether this client certainly holds up the miner's results, for a cap or a dispute."""
        return bool(self.budget.raising) or self._events.is_in_dispute(self.index)

    @property
    def may_wait_for_client(self) -> bool:
        """Whether outputs are in transit, or a voucher waits for other miners. The miner can feign both."""
        budget = self.budget
        lacks_voucher = self._needed > budget.allowed and budget.received > budget.verified
        return lacks_voucher or bool(self._replicas.downloading)

    @property
    def is_cancelling(self) -> bool:
        """Whether cancellations are unconfirmed."""
        return bool(self._replicas.to_cancel)

    @property
    def is_settled(self) -> bool:
        """Whether the miner has confirmed all cancellations, and has an approval for every receipt."""
        return self.channel.receipts.is_complete and not self.is_cancelling

    @property
    def is_clean(self) -> bool:
        """Whether the miner has no unit and agrees with all totals, so that another program can continue."""
        if self.retirement or self._closing_reason or not self.channel.is_balanced:
            return False
        if not self._has_ordered:
            return True
        is_idle = not self._replicas.all and not self._replicas.downloading
        return self.is_usable and self.is_settled and is_idle and self._reported_wei == self.budget.received

    @property
    def _has_ordered(self) -> bool:
        return self._replicas.highest_number > self._first_number

    def parked(self) -> ParkedChannel:
        """Return what the next program must know of a clean assignment."""
        return ParkedChannel.of(self.channel, self._replicas.highest_number)

    def objection(self, folder: Folder) -> str:
        """Return why the miner gets no unit with this folder; empty if it may."""
        return self.folders.objection(folder)

    def has_answered_since(self, moment: float) -> bool:
        """Return whether the miner has answered since then, and nothing here holds up its results."""
        return self.channel.answered_at >= moment and not self.may_wait_for_client

    def behind_uploads(self) -> list[Replica]:
        """Return the replicas that cannot be ordered before an upload ends."""
        return list(self._replicas.to_order.values()) if self.channel.up.is_busy else []

    def behind_downloads(self) -> list[Replica]:
        """Return the replicas that downloads may hold up. Their results need room and further vouchers."""
        return self._replicas.uncancelled() if self.is_usable and self.may_wait_for_client else []

    def running_units(self) -> list[WorkUnit]:
        """Return the units that run now. The miner tells only their number, and takes them in order."""
        waited = (each for each in self._replicas.uncancelled() if not (each.has_answered or each.is_dropped))
        return [each.state.unit for each in waited if each.state.unit is not None][: self._running]

    def ordered_units(self) -> dict[int, WorkUnit]:
        """Return the units whose results this miner still owes, by number."""
        return {
            each.number: each.state.unit
            for each in self._replicas.uncancelled()
            if each.state.unit is not None and not each.is_dropped
        }

    def due(self) -> int:
        """Return the total wei that the miner earns if its in-flight units burn their reserved fuel."""
        budget = self.budget
        # A result that the miner has released without a voucher counts only once it is verified.
        earned = min(budget.received, max(budget.allowed, budget.verified))
        return earned + self.price * sum(
            replica.asked or replica.state.need
            for replica in self._replicas.all.values()
            if not replica.is_dropped and replica.number not in self._replicas.to_cancel
        )

    def slack(self) -> int:
        """Return the wei left after `due`; negative if the cap must rise."""
        return self.budget.cap + self.budget.raising - self.due()

    def idle_workers(self) -> int:
        """Return how many more units the miner could start at once, as far as this job knows."""
        workers = self._pace.workers
        busy = sum(not each.has_answered for each in self._replicas.uncancelled())
        # Its usual room may be full of commitments that wait for a slow miner.
        return min(workers - busy, self.room(extra=workers))

    def room(self, extra: int = 0) -> int:
        """Return how many more units the assignment can accept now, with `extra` beyond its usual pace."""
        if self._closing_reason:
            return 0
        # A miner that holds results although its whole cap is authorised could not be paid for more.
        if self.retirement or (self.budget.allowed >= self.budget.cap > 0 and self._held):
            return 0
        room = self._pace.limit(extra) - len(self._replicas.all)
        # At the cover, the scheduler decides whether the miner gets more.
        if (covered := self.budget.units_within_cover()) and not self.is_at_cover:
            room = min(room, covered - len(self._replicas.all))
        if self.is_relayed:
            # Skip units that wait for another miner, or two relayed miners could wait for each other.
            busy = sum(
                each.commitment is None or each.reveal_requested for each in self._replicas.all.values()
            )
            room = min(room, RELAYED_UNITS_MAX - busy)
        return max(0, room)

    def spare_capacity(self) -> float:
        """Return the unused share of the assignment's capacity."""
        return self.room() / max(1, self._pace.limit())

    def view(self) -> AssignmentView:
        """Return a snapshot."""
        return replace(
            self.channel.view(),
            note=self._note or self.runtimes.problem,
            workers=self._pace.workers,
            window=self._pace.window,
            ordered=len(self._replicas.all),
            running=self._running,
            queued=self._queued,
            held=self._held,
            units_per_second=round(self._pace.rate, 2),
            relayed=self.is_relayed,
            lacks_room=self.folders.lacks_room and bool(self._replicas.to_order),
            files_problem=self.folders.problem,
        )

    # ------------------------------------------------------------ commands from the scheduler and the job

    def order(self, replica: Replica) -> None:
        """Queue a replica for the miner."""
        self._replicas.add(replica)
        state = replica.state
        if state.runtime is not None:
            self.runtimes.want(state.runtime)
        self.budget.unit_fuel = max(state.need, min(state.fuel_limit, self.budget.court_fuel))
        self.channel.has_orders.set()

    def reveal(self, replica: Replica) -> None:
        """Ask the miner to reveal a committed result."""
        self._replicas.to_reveal[replica.number] = None
        self.channel.has_news.set()

    def cancel(self, replica: Replica) -> None:
        """Cancel a replica. An unfinished unit costs nothing."""
        if self._replicas.cancel(replica.number):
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
        self._is_flushed = True
        self.channel.has_news.set()

    def ban(self, reason: str) -> None:
        """End the assignment and report the ban. The miner gets no more vouchers."""
        self.lacks_program = False
        self.channel.ban(reason)

    # ------------------------------------------------------------ connection state

    def on_welcome(self, welcome: messages.Welcome) -> None:
        """Become ready and resend anything the miner may have lost."""
        if (earlier := self.channel.earlier) and not self._has_ordered and earlier.contradicts(welcome):
            self.channel.close("its totals differ from those that the job's last program has stored")
            return
        self._pace.workers = max(1, welcome.workers)
        self._pace.window = max(1, welcome.window)
        self.orders.on_welcome()
        self._replicas.on_welcome(set(welcome.known))
        self.channel.wake()
        if self._lacks_key:
            self.channel.set_down(ChannelState.ATTESTING)
        else:
            self.channel.set_ready()
        self._events.assignment_back(self._replicas.uncancelled())
        self._events.fill()

    def on_resize(self) -> None:
        """Order for a large miner's present number of workers."""
        self._pace.workers = self.channel.workers
        self._events.fill()

    def on_down(self, reason: str) -> None:
        """Ask for the key, or let other miners take over the replicas of a miner that is gone."""
        match self.channel.state:
            case ChannelState.ATTESTING:
                self.needs_key.set()
            case ChannelState.SILENT | ChannelState.UNREACHABLE | ChannelState.CLOSED if self._replicas.all:
                self._events.assignment_lost(self.index)
                self._events.fill()

    def on_invalid_claim(self, reason: str) -> None:
        """Ban the miner and reschedule its units."""
        self.ban(reason)
        self._events.assignment_banned(self.index)
        self._events.fill()

    # ------------------------------------------------------------ the key of a confidential job

    def on_key_delivered(self) -> None:
        """Become ready, now that the enclave has the job's key."""
        self._lacks_key = False
        self._number_at_key = self._replicas.highest_number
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

    # ------------------------------------------------------------ outcomes of orders

    def on_accepted(self, count: int) -> None:
        """Count accepted units as queued until the miner's next report."""
        self._queued += count
        if count and self._skips_resting and not self._has_accepted:
            # A resting miner has no news, so its note would come only at the end of a long poll.
            self._has_accepted = True
            self._wants_note = True
            self.channel.has_news.set()

    def on_miner_unable(self, replica: Replica, reason: str, message: str) -> None:
        """End the assignment of a miner that is closing or cannot load the program."""
        if not self.is_over:
            self.lacks_program = reason == "program"
        self._closing_reason = f"{reason}: {message}"
        self._turned_away.add(replica.number)
        self._leave_if_closing()

    def _leave_if_closing(self) -> None:
        """Close the channel of a miner that takes no more units, once it owes no result."""
        if self._closing_reason and (self.lacks_program or not self._owes_results()):
            self.channel.close(self._closing_reason)

    def _owes_results(self) -> bool:
        unordered = self._turned_away | (self._replicas.to_order.keys() - self._replicas.ordering)
        # A sealed result is unpaid, and may wait for the very miner that replaces this one.
        return any(
            each.reveal_requested or not each.needs_commitment
            for each in self._replicas.uncancelled()
            if each.number not in unordered
        )

    def on_not_run(self, replica: Replica, reason: str, message: str, *, refused: bool = False) -> None:
        """Tell the scheduler that the miner did not run a replica, and whether that counts as a failure."""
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

    # ------------------------------------------------------------ polls

    def poll_delay(self) -> float:
        """Return the seconds to wait before the next poll."""
        return self._pace.batching_delay(len(self._replicas.all))

    def next_poll(self) -> Collect:
        """Return a poll with all pending acknowledgements, reveals, cancellations and approvals."""
        reveals = [number for number in self._replicas.to_reveal if number in self._replicas.all]
        # Each reveal is requested once. `on_welcome` and `on_ordered` repeat it after a disconnect.
        self._replicas.to_reveal.clear()
        flush = self._wants_flush
        self._wants_flush = False
        wait = BUSY_WAIT_MILLISECONDS if self._replicas.all else IDLE_WAIT_MILLISECONDS
        if self._wants_note:
            self._wants_note = False
            wait = 0
        poll = self.channel.poll(
            Collect,
            wait,
            open=reveals[: messages.UNIT_NUMBERS_MAX],
            cancel=list(self._replicas.to_cancel)[: messages.UNIT_NUMBERS_MAX],
            allow=self.next_voucher(),
            flush=flush,
            seen=self._replicas.downloading,
        )
        # The program's exit waits for the answer that confirms the last approval.
        return replace(poll, wait_milliseconds=0) if self._is_flushed and poll.approvals else poll

    def on_collected(self, poll: Collect, answer: Collected) -> list[Result]:
        """Apply the answer to a poll, or raise `InvalidClaim`.

        Returns the results whose outputs the caller must download and pass to `on_output`.
        """
        self.channel.on_answer(poll, answer)
        self._reported_wei = max(self._reported_wei, int(answer.earned))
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
        self._needed = int(answer.needed)
        if self.price:
            # Results that are still on their way are no part of the next one's price.
            released = max(self.budget.received, self.budget.released)
            self._events.on_asked(self.index, max(0, self._needed - released) // self.price)
        if self._raise_total() or len(self.channel.to_acknowledge) >= messages.UNITS_MAX:
            self.channel.has_news.set()
        self.channel.consider_offers(answer)
        has_worked = self.budget.received or answer.held or answer.seals
        if self._skips_resting and answer.note.startswith(RESTING_NOTE) and not has_worked:
            self.channel.close(answer.note)
        self._leave_if_closing()
        self._events.fill()
        return downloads

    def known_output(self, result: Result) -> bytes | None:
        """Return the output that is being downloaded, if another replica has already brought it."""
        for replica in self._replicas.downloading[result.number].state.replicas:
            if replica.claim is not None and replica.claim.signed.receipt.output_id == result.output_id:
                return replica.claim.output
        return None

    def on_output(self, result: Result, output: bytes) -> None:
        """Complete a result with its downloaded output, or raise `InvalidClaim`."""
        self._receive(self._replicas.downloading[result.number], result, output)
        self._leave_if_closing()
        self._events.fill()

    def end_download(self, result: Result) -> None:
        """Forget a download. If it failed, it continues when the miner repeats the result."""
        del self._replicas.downloading[result.number]

    def _on_commitment(self, number: int, commitment: Hash32) -> None:
        if (replica := self._replicas.find(number)) is None:
            return
        if not replica.needs_commitment:
            raise InvalidClaim(f"it sent a commitment for unit {number}, which was ordered without one")
        self._events.on_commitment(replica, commitment)

    def _on_failure(self, failure: Failure) -> None:
        self.channel.to_acknowledge.add(failure.number)
        if (replica := self._replicas.find(failure.number)) is None:
            return
        was_cancelled = failure.number in self._replicas.to_cancel
        self._replicas.forget(failure.number)
        is_closing = failure.reason in ("closing", messages.OWNER_ENDED)
        if is_closing or (failure.reason == "program" and not self.orders.retry_program()):
            self.on_miner_unable(replica, failure.reason, failure.message)
        if not was_cancelled:
            self.on_not_run(replica, failure.reason, failure.message)

    def _on_result(self, result: Result) -> bool:
        """Handle a result; return whether a download of its output must start."""
        if (replica := self._replicas.find(result.number)) is None:
            self.channel.to_acknowledge.add(result.number)
            return False
        if result.number in self._replicas.downloading:
            return False
        if replica.needs_commitment and (replica.commitment is None or not replica.reveal_requested):
            raise InvalidClaim(f"it revealed the result of unit {result.number} before it was asked for")
        if result.output is not None:
            self._receive(replica, result, result.output)
            return False
        self.channel.check_length(result.number, result.output_bytes)
        self._replicas.downloading[result.number] = replica
        replica.announced = result.status, result.output_id, result.fuel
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
            find_proof=ProofFinder(self.channel.receipts, result.index),
            has_folder=replica.state.folder is not None,
            has_runtime=replica.state.runtime is not None,
        )
        if self.terms.custody is not None:
            signed = self.terms.custody.check(signed, result, output)
        self.channel.receive(signed.receipt)
        # Only a cheat releases a result without a voucher, to get round the check of its demand.
        replica.state.wants_local_run |= self.budget.received > self.budget.allowed
        self._replicas.forget(result.number)
        self.channel.to_acknowledge.add(result.number)
        self._pace.on_result(self._clock())
        if replica.state.folder is not None:
            self.folders.on_result(replica.state.folder)
        if not self.budget.is_banned:
            self._events.on_claim(replica, Claim(signed, output, result.log))

    # ------------------------------------------------------------ payment vouchers

    def check_charges(self) -> None:
        """Ban the miner if its batches on chain cost more than their receipts.

        Totals alone prove nothing, because an honest miner also commits results that have not arrived here.
        """
        budget = self.budget
        has_all_receipts = budget.committed_count <= self.channel.receipts.count
        # A charge above the voucher is another job's, which a reorganisation has given this number.
        if has_all_receipts and budget.received < budget.committed <= budget.allowed and not budget.is_banned:
            self.on_invalid_claim("its batches on chain cost more than their receipts")

    def refresh_voucher(self) -> None:
        """Poll at once if the miner is waiting for a voucher that it can have now."""
        # A poll that is due computes the voucher anyway, and that takes time for every unit in flight.
        if self.channel.has_news.is_set():
            return
        if self._needed > self.channel.sent_total and self._raise_total():
            self.channel.has_news.set()

    def _target_total(self) -> int:
        """Return the total that the miner should be able to charge, ignoring the cap."""
        # A miner gets no more money while a local run checks its claim.
        if self._events.is_in_dispute(self.index):
            return self.budget.allowed
        # If money is short, do not buy one replica of a unit whose other replicas may be unaffordable.
        is_covered = self._needed <= self.budget.allowed or self._events.is_covered()
        states = [replica.state for replica in self._replicas.all.values()]
        claims = [replica.claim for state in states for replica in state.replicas]
        return self.budget.target_total(
            outstanding=len(states),
            window=self._pace.limit(),
            fuel_limit=max(map(self._possible_fuel, self._replicas.all.values()), default=0),
            expected_fuel=self.budget.expected_fuel or self._events.expected_fuel,
            needed=self._believed_total() if is_covered else 0,
            awaited_fuel=sum(claim.signed.receipt.fuel for claim in claims if claim is not None),
            reserved_fuel=max((state.trusted_fuel for state in states), default=0),
        )

    def _believed_total(self) -> int:
        """Return the demanded total, as far as the receipts and a believed demand explain it."""
        fuel = self._events.believed_fuel(self.index)
        return min(self._needed, self.budget.received + fuel * self.price) if fuel else 0

    def _possible_fuel(self, replica: Replica) -> int:
        """Return the most fuel that a miner can have burned by now, so that it cannot bill a huge limit."""
        # Each new voucher causes a poll, so the amount grows only once a second.
        burned = ceil(self._clock() - replica.ordered_at) * FUEL_PER_SECOND_MAX
        return min(replica.state.fuel_limit, max(LONG_FUEL_MIN, burned))

    def _raise_total(self) -> bool:
        """Update the authorised total; return whether it exceeds the last voucher sent."""
        budget = self.budget
        if not self.is_over and budget.allow(self._target_total()):
            budget.demanded = max(budget.demanded, min(self._believed_total(), budget.allowed))
        return self.channel.has_voucher

    def next_voucher(self) -> Allow | None:
        """Return a voucher if the miner may charge more than before."""
        return self.channel.next_voucher() if self._raise_total() else None
