"""The requester's state for one miner of a streaming job. `session` carries its messages."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from noria.inference.streaming.unit_stream import StreamOrder, UnitStream
from noria.market import messages
from noria.market.messages import Allow, Follow, Followed, Ordered, Partial, Position, Result, Welcome
from noria.market.requester.assignment.channel import (
    IDLE_WAIT_MILLISECONDS,
    MinerChannel,
)
from noria.market.requester.assignment.receipt_ledger import ProofFinder
from noria.market.requester.errors import MinerLost, UnitCancelled, plain_text
from noria.market.requester.journal_writer import JournalWriter
from noria.market.requester.machine_names import machine_name
from noria.market.requester.status import AssignmentView
from noria.market.requester.verification.claim_checks import InvalidClaim, check_result
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.work.units.ids import blob_id, unit_id
from noria.work.units.receipts import Status

AHEAD_RECORDS: Final = 32
"""How far the voucher runs ahead of each unit's output. It rises when half of that has arrived."""
AHEAD_RECORD_FUEL: Final = 10**9
"""The most fuel that a record adds to the lead, beyond its first quarter. Expensive tokens arrive slowly, so
they need less lead.
"""
UNITS_MAX: Final = 64
"""Most units in flight at one miner, including cancelled ones that it has not confirmed."""
HEARTBEAT_MILLISECONDS: Final = 500
"""Length of a poll while units are in flight, so that silence shows quickly."""
AVOID_SECONDS: Final = 60.0
"""How long other miners are preferred to one that has not finished a unit."""


class StreamingAssignment:
    """The requester's state for one hired miner: its streamed units, and the vouchers that pay for them."""

    def __init__(
        self,
        channel: MinerChannel,
        writer: JournalWriter,
        on_change: Callable[[], None],
    ) -> None:
        channel.attach(self)
        self.channel = channel
        self.claimant = channel.claimant
        self.budget = channel.budget
        self.started = 0
        self._clock = channel.clock
        self._writer = writer
        self._wants_flush = False
        self._on_change = on_change
        self.units: dict[int, UnitStream] = {}
        self._avoided_until = self._clock()

    # ------------------------------------------------------------ queries

    @property
    def is_usable(self) -> bool:
        """Whether the miner accepts a unit now."""
        return self.channel.is_ready and len(self.units) < UNITS_MAX

    @property
    def is_settled(self) -> bool:
        """Whether the miner has an approval for all its work."""
        return not self.units and self.channel.receipts.is_complete

    @property
    def has_failed_lately(self) -> bool:
        """Whether the miner has dropped a unit within `AVOID_SECONDS`."""
        return self._clock() < self._avoided_until

    @property
    def rank(self) -> tuple[bool, int]:
        """Lower for a miner that should get the next unit."""
        return self.has_failed_lately, len(self.units)

    @property
    def is_free(self) -> bool:
        """Whether the miner has more workers than units of this job, and has not failed lately."""
        return self.rank < (False, self.channel.workers)

    @property
    def owed(self) -> int:
        """Price in wei of the receipts and of the output that has none yet."""
        return self.budget.received + sum(unit.cost for unit in self.units.values())

    def due(self, records: int = AHEAD_RECORDS) -> int:
        """Return the total in wei that lets each unit send so many further records, or fewer costly ones."""
        near = records // 4
        fuel = sum(
            min(unit.fuel_after(records), unit.fuel_after(near) + (records - near) * AHEAD_RECORD_FUEL)
            for unit in self.units.values()
        )
        return self.budget.received + fuel * self.budget.price

    def view(self) -> AssignmentView:
        """Return a snapshot."""
        running = sum(bool(unit.output) for unit in self.units.values())
        return replace(self.channel.view(), window=UNITS_MAX, ordered=len(self.units), running=running)

    # ------------------------------------------------------------ commands from the job

    def start(self, order: StreamOrder, model_bytes: int = 0) -> UnitStream:
        """Queue a unit. It fails at once if the miner is not usable."""
        self.started += 1
        number = self.started
        unit = UnitStream(self.claimant.miner, self.budget.price, order, self.channel.wake, model_bytes)
        if self.is_usable:
            self.units[number] = unit
            self.channel.has_orders.set()
        else:
            unit.end(self._lost(self.channel.reason or "it takes no further unit now"))
        return unit

    def watch(self) -> None:
        """Abandon the units that have stalled or that the cap cannot pay."""
        budget = self.budget
        is_first = True
        spare = budget.cap - self.owed
        for unit in [unit for unit in self.units.values() if not unit.is_done]:
            is_unpaid = unit.fuel_after(1) * budget.price - unit.cost > max(0, spare)
            if is_unpaid and not budget.raising:
                unit.abandon(self._lost("its share of the budget is used up"))
            elif is_unpaid or not (is_first or unit.output or unit.is_cancelled):
                # The delay is not the miner's fault. The unit waits for a block that raises the cap, or
                # perhaps for the worker that an earlier unit still uses.
                unit.extend()
            elif unit.is_overdue:
                unit.abandon(self._lost("it has stalled" if unit.output else "it did not begin in time"))
            is_first = False

    def abandon(self, error: Exception) -> None:
        """End all running units with `error`."""
        for unit in self.units.values():
            if not unit.is_cancelled:
                unit.abandon(error)

    def flush(self) -> None:
        """Ask for a batch once all units have ended."""
        self._wants_flush = True
        self.channel.wake()

    def _lost(self, reason: str) -> MinerLost:
        self._avoided_until = self._clock() + AVOID_SECONDS
        return MinerLost(f"miner {machine_name(self.claimant.miner)} did not finish: {plain_text(reason)}")

    # ------------------------------------------------------------ connection state

    def on_welcome(self, welcome: Welcome) -> None:
        """Forget the abandoned units that the miner has lost."""
        self.units = {number: unit for number, unit in self.units.items() if number in welcome.known}
        for unit in self.units.values():
            unit.is_accepted = True
        self.channel.set_ready()
        self._on_change()

    def on_invalid_claim(self, reason: str) -> None:
        """Ban the miner."""
        self.channel.ban(reason)

    def on_down(self, reason: str) -> None:
        """Abandon all units, so that other miners can continue them at once."""
        for unit in self.units.values():
            unit.abandon(self._lost(reason))
        self._on_change()

    # ------------------------------------------------------------ orders

    def next_order(self) -> tuple[int, StreamOrder] | None:
        """Return the next unit to order, with its number."""
        for number, unit in list(self.units.items()):
            if unit.is_cancelled and not unit.is_sent:
                self._on_failure(number, "cancelled", "")
            elif not unit.is_sent:
                unit.is_sent = True
                return number, unit.order
        return None

    def on_ordered(self, number: int, answer: Ordered) -> None:
        """Apply the miner's answer to the order of one unit."""
        if answer.refused:
            self._on_failure(number, answer.refused[0].reason, answer.refused[0].message)
        elif number in self.units:
            self.units[number].is_accepted = True
            self.channel.has_news.set()

    def next_voucher(self) -> Allow | None:
        """Return a voucher if the miner needs a higher one."""
        budget = self.budget
        # Renew when half of the lead is used, so that the output rarely waits and not every record needs a
        # voucher.
        if min(budget.cap, self.due(AHEAD_RECORDS // 2)) > budget.allowed and not self.channel.is_over:
            budget.allow(self.due())
        return self.channel.next_voucher()

    # ------------------------------------------------------------ polls

    def next_poll(self) -> Follow:
        """Return a poll with all pending confirmations, cancellations and approvals."""
        wait = HEARTBEAT_MILLISECONDS if self.units else IDLE_WAIT_MILLISECONDS
        return self.channel.poll(
            Follow,
            wait,
            cancel=[number for number, unit in self.units.items() if unit.is_cancelled and unit.is_accepted],
            allow=self.next_voucher(),
            flush=self._wants_flush and not self.units,
            received=[Position(number, len(unit.output)) for number, unit in self.units.items()],
        )

    def on_followed(self, poll: Follow, answer: Followed) -> None:
        """Apply the answer to a poll, after `on_result` has had its results."""
        collected = answer.collected
        self.channel.on_answer(poll, collected)
        self.channel.consider_offers(collected)
        for each in answer.partials:
            if (unit := self._find(each.number)) is not None:
                if unit.order.fuel_bound is None:
                    raise InvalidClaim(f"it streamed unit {each.number}, which was ordered whole")
                self._receive(unit, each)
        for failure in collected.failures:
            self._on_failure(failure.number, failure.reason, failure.message)
            self.channel.to_acknowledge.add(failure.number)
        if answer.partials or collected.results or collected.failures:
            self.channel.has_news.set()

    def wants(self, result: Result) -> bool:
        """Return whether a result is new, so that `on_result` must get it with its output."""
        if self._find(result.number) is not None:
            self.channel.check_length(result.number, result.output_bytes)
            return True
        self.channel.on_repeated(result)
        return False

    def on_result(self, result: Result, output: bytes) -> None:
        """Check a result against its order and the streamed output, and end its unit."""
        unit = self.units.get(result.number)
        if unit is None or self.channel.is_over:
            return
        order = unit.order
        input_id = blob_id(unit.order.input)
        is_shortened = (
            order.fuel_bound is not None
            and result.status == Status.OUT_OF_FUEL
            and result.fuel < order.fuel_limit
        )
        # A shortened unit's receipt is for another unit id, whose limit is the fuel of the last output.
        limit = result.fuel if is_shortened else order.fuel_limit
        signed = check_result(
            result,
            output,
            self.claimant,
            self.channel.terms.rules,
            unit=unit_id(self.channel.terms.program, input_id, limit),
            fuel_limit=limit,
            input_bytes=len(order.input),
            seal=None,
            price=self.budget.price,
            find_proof=ProofFinder(self.channel.receipts, result.index),
        )
        self._receive(unit, _last_partial(unit, result, output, is_shortened=is_shortened))
        self.channel.receive(signed.receipt)
        self.channel.verify(signed.receipt)
        del self.units[result.number]
        self.channel.to_acknowledge.add(result.number)
        unit.fuel = result.fuel
        verified = VerifiedResult(
            unit_id=signed.receipt.unit_id,
            program=self.channel.terms.program,
            input_id=input_id,
            fuel_limit=limit,
            status=signed.receipt.status,
            output=output,
            fuel=result.fuel,
            log=b"" if is_shortened else result.log,
            replicas=(signed,),
            own_run=False,
            cost=signed.price,
            seconds=self._clock() - unit.began_at,
        )
        self._writer.keep(verified)
        unit.end(self._lost("it stopped early") if is_shortened and not unit.is_cancelled else verified)
        self._on_change()

    def _receive(self, unit: UnitStream, part: Partial) -> None:
        self.channel.check_length(part.number, part.offset + len(part.data))
        if self.budget.received + part.fuel * self.budget.price > self.budget.allowed:
            raise InvalidClaim(f"it claimed more fuel for unit {part.number} than its voucher covers")
        unit.receive(part)

    def _find(self, number: int) -> UnitStream | None:
        if number > self.started:
            raise InvalidClaim(f"it reported unit {number}, which was never ordered")
        return self.units.get(number)

    def _on_failure(self, number: int, reason: str, message: str) -> None:
        if (unit := self._find(number)) is None:
            return
        del self.units[number]
        if unit.is_cancelled:
            unit.end(UnitCancelled("the unit was cancelled before its first output"))
        else:
            unit.end(self._lost(f"{reason}: {message}"))
        if reason in ("closing", "program"):
            self.channel.close(f"{reason}: {message}")
        self._on_change()


def _last_partial(unit: UnitStream, result: Result, output: bytes, *, is_shortened: bool) -> Partial:
    """Return the end of a unit's output, which must justify the fuel in its receipt."""
    if is_shortened:
        last = messages.decode_last_partial(result.log)
        if output or last.fuel != result.fuel:
            raise InvalidClaim(f"the receipt of unit {result.number} does not end at its last output")
        return last
    if result.status != Status.OK:
        # The output of a failed unit is its log.
        return Partial(result.number, len(unit.output), b"", result.fuel)
    if not output.startswith(unit.output):
        raise InvalidClaim(f"the result of unit {result.number} differs from its streamed output")
    return Partial(result.number, 0, output, result.fuel)
