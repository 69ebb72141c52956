"""The queue of native calls on one machine: whose call is next, and what a client may expect.

A call can keep its cores for days, so the order of `turns.FairShare` alone would not do. A large call keeps
its *reservation* until it starts, and `holds` keep cores for calls that are on their way. Only the owner's
calls pass both. Other calls use the reserved room only if they cannot delay the large call: see `backfill`.

The call with the reservation is the only one whose start is promised, because fair turns can overtake any
other. Its time holds unless the owner sends calls, sandbox units arrive, the machine rests or sleeps, or a
call that began in its turn restarts or needs more than the usual time for its files. For the rest, see
`bounds`.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from noria.market.messages import UNIT_NUMBERS_MAX, Gap, QueueState, Shape, Start
from noria.market.miner.assignment import Assignment
from noria.market.miner.native import NativeHost, NativeOrder
from noria.market.miner.scheduling.backfill import STOP_SECONDS, GapKeeper, RoomClaim
from noria.market.miner.scheduling.machine import MachineLoad, needs_no_cores
from noria.market.miner.scheduling.turns import FairShare
from noria.market.miner.scheduling.waits import CallWait, WaitReason, shortage
from noria.market.miner.units import OrderedUnit
from noria.market.room import NOTHING, common, fits, room_in, together, without

LOOKAHEAD_CALLS: Final = 256
"""How many of a job's waiting calls are searched for one that fits the gap, or count in a forecast."""


class CallQueue:
    """Orders the native calls of a miner without agents.

    `assignments` is a live view. `allowed_cores` returns how many cores a job may start with if the machine
    is empty, and `is_within_quota` whether its account may have so many more. `on_change` is called when a
    hold ends for which a call waits, and when a call must leave the gap.
    """

    def __init__(
        self,
        host: NativeHost,
        shares: FairShare,
        assignments: Collection[Assignment],
        allowed_cores: Callable[[Assignment], int],
        is_within_quota: Callable[[Assignment, int], bool],
        on_change: Callable[[], None],
    ) -> None:
        self._host = host
        self._shares = shares
        self._assignments = assignments
        self._allowed_cores = allowed_cores
        self._is_within_quota = is_within_quota
        self._on_change = on_change
        self._gaps = GapKeeper(host, on_change)
        self._loop = asyncio.get_running_loop()
        self._holds = Holds()
        self._timer: asyncio.TimerHandle | None = None
        self._reserved: OrderedUnit | None = None
        self._turns: list[Assignment] = []
        self._weights: dict[bytes, int] = {}
        """The weight of each account's next call. All its jobs use it, or small calls always win."""

    def startable(self, ready: list[Assignment], machine: MachineLoad) -> list[Assignment]:
        """Return the assignments whose next unit may start now. Those of the sandbox keep their places."""
        jobs = sorted((each for each in ready if each.is_native), key=self._job_rank)
        self._weights = {each.principal: self._next_weight(each) for each in reversed(jobs)}
        self._turns = sorted(jobs, key=self._rank)
        calls = iter(self._turns)
        turns = [next(calls) if each.is_native else each for each in ready]
        if self._gaps.has_promises:
            self._gaps.enforce(self._claims())
        in_turn = machine.with_cores(turns, self._host, self._reserver)
        if startable := [each for each in in_turn if self._may_start(each, each.next_call)]:
            return startable
        self._reserve()
        return [] if in_turn else self._fill_gap(machine)

    @property
    def _reserver(self) -> Assignment | None:
        """The job whose next call has the reservation, unless it may start none at present."""
        return next((each for each in self._turns if each.queued and each.next_unit is self._reserved), None)

    def _rank(self, assignment: Assignment, weight: int = 0) -> tuple[float, ...]:
        has_reserved = assignment.queued > 0 and assignment.next_unit is self._reserved
        weight = weight or self._weights.get(assignment.principal) or self._next_weight(assignment)
        turn = self._shares.call_rank(assignment, weight)
        return not assignment.is_owners, not has_reserved, *turn, *self._job_rank(assignment)

    def _job_rank(self, assignment: Assignment) -> tuple[float, ...]:
        return self._shares.job_rank(assignment, self._next_weight(assignment))

    def _next_weight(self, assignment: Assignment) -> int:
        call = assignment.next_call
        return self._host.weight(assignment.wanted or NOTHING) if call is None else self._weight(call)

    def _weight(self, call: NativeOrder) -> int:
        """Return the cores that a call counts as. A driver has none, and takes no turn."""
        return max(call.priced_cores, self._host.weight(call.shape)) if call.cores else 0

    def _may_start(self, assignment: Assignment, call: NativeOrder | None) -> bool:
        """Return whether a unit that fits the machine leaves room for earlier holds."""
        if call is None or call.is_known:
            return True
        self._offer_room(assignment)
        holds = self._holds_before(assignment)
        if not holds or fits(call.shape, without(self._host.free, *holds.values())):
            return True
        self._shares.set_held({each: sum(map(self._host.weight, shapes)) for each, shapes in holds.items()})
        self._timer = self._loop.call_at(min(map(self._holds.next_end, holds)), self._on_change)
        return False

    def end_wait(self) -> None:
        """Stop charging for holds, before the scheduler decides anew."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self._shares.set_held({})

    def _absent_before(self, assignment: Assignment) -> list[Assignment]:
        """Return the jobs that have an earlier turn, but no call in the queue, the earliest first."""
        others = [each for each in self._assignments if each.is_native and each is not assignment]
        now = self._loop.time()
        absent = [each for each in others if not each.queued and (each.wanted or self._holds.of(each, now))]
        earlier = [each for each in absent if self._rank(each) < self._rank(assignment)]
        return sorted(filter(self._allowed_cores, earlier), key=self._rank)

    def _offer_room(self, assignment: Assignment) -> None:
        """Give holds to the earlier jobs whose waiting calls fit, as far as the free room goes."""
        room = self._host.free
        now = self._loop.time()
        for each in self._absent_before(assignment):
            # A job's client counts its installing calls against the room, and so would send no other.
            wanted = None if each.installing else each.wanted
            if wanted and fits(wanted, room) and self._holds.offer(each, wanted, now):
                each.notify()
            room = without(room, self._holds.of(each, now))

    def _holds_before(self, assignment: Assignment) -> dict[Assignment, list[Shape]]:
        earlier = self._absent_before(assignment)
        now = self._loop.time()
        return {each: shapes for each in earlier if (shapes := self._holds.of(each, now))}

    def _reserve(self) -> None:
        """Let the first call in the queue reserve the machine, if it may."""
        first = next((each for each in self._turns if not needs_no_cores(each)), None)
        if first is None or (call := first.next_call) is None:
            return
        if self._reserver is not None:
            return  # The owner's calls pass a reservation, but do not end it.
        if self._may_reserve(first, call.shape):
            self._reserved = first.next_unit

    def _may_reserve(self, assignment: Assignment, shape: Shape) -> bool:
        """Return whether a call that is first in the queue gets the reservation.

        On a full machine, the end of a call can still change whose turn it is. So a call reserves there only
        if it skips the queue, or if it needs the room of several calls and no other account has work.
        """
        free = self._host.free
        if shortage(shape, free) in (None, WaitReason.GPUS):
            return False
        if not ((free.cores and free.memory_bytes) or self._shares.goes_first(assignment)):
            principal = assignment.principal
            if shape.cores == self._host.weight(shape) == 1:
                return False
            if any(each.has_backlog and each.principal != principal for each in self._assignments):
                return False
            if all(fits(shape, together(free, each.shape)) for each in self._host.stays().values()):
                return False
        return not self._holds_before(assignment)

    # ------------------------------------------------------------ backfill

    def _claims(self) -> list[RoomClaim]:
        """Return the calls that later ones must not delay.

        These are the first that lacks GPUs, the first other one, and the one with the reservation. The last
        two are the same unless the owner has a call.
        """
        claims: dict[str, RoomClaim] = {}
        for each in self._turns:
            if (call := each.next_call) is None or call.is_known:
                continue
            unit = each.next_unit
            if unit is not self._reserved and call.lacks_gpus:
                claims.setdefault("gpus", RoomClaim(unit, Shape(0, 0, call.shape.gpus)))
            elif unit is self._reserved:
                claims["cores" if "cores" not in claims else "reservation"] = RoomClaim(unit, call.shape)
            elif not (call.gpus and "gpus" in claims):
                claims.setdefault("cores", RoomClaim(unit, call.shape))
        return list(claims.values())

    def _fill_gap(self, machine: MachineLoad) -> list[Assignment]:
        """Find the first call in turn that may use the gap, and make it the next unit of its job."""
        if not self._host.free.cores or (gap := self._gaps.gap(claims := self._claims())) is None:
            return []
        now = time.monotonic()
        for assignment in self._turns:
            # A call must not use up the quota that its account needs for the claim.
            own = [each for each in claims if each.unit.assignment.principal == assignment.principal]
            for unit in islice(assignment.queue, LOOKAHEAD_CALLS):
                call = unit.native
                if call is None or call.cores > gap.room.cores or call.is_known:
                    continue
                if not (call.is_installed or self._may_install(assignment)):
                    continue
                ends_at = now + call.stay_seconds if self._gaps.may_promise(call) else math.inf
                if not fits(call.shape, room_in(gap, ends_at)):
                    continue
                cores = call.cores + sum(each.unit.cores for each in own)
                if not (self._is_within_quota(assignment, cores) and machine.has_room(call, self._host)):
                    continue
                if not self._may_start(assignment, call):
                    return []
                if not fits(call.shape, gap.beside):
                    self._gaps.promise(call, claims)
                assignment.put_first(unit)
                return [assignment]
        return []

    # ------------------------------------------------------------ installations

    def _may_install(self, assignment: Assignment) -> bool:
        """Return whether a job may set another call aside. It has at most as many as could run at once."""
        return len(assignment.installing) < self._host.whole.cores

    def may_set_aside(self, assignment: Assignment) -> bool:
        """Return whether a job's next call lacks its packages, and may begin to install them."""
        call = assignment.next_call
        return call is not None and not call.is_installed and self._may_install(assignment)

    def set_aside(self, assignment: Assignment) -> None:
        """Take a job's next call from the queue, and begin its installation."""
        unit = assignment.set_aside()
        assert unit.native is not None
        unit.native.install(unit)

    def take_back(self, assignment: Assignment) -> None:
        """Return the calls whose packages are ready to the front of their queue, and end those that fail."""
        for unit in assignment.installing[::-1]:
            assert unit.native is not None
            if unit.native.is_installed or assignment.units.get(unit.number) is not unit:
                assignment.put_back(unit)
                self._shares.backdate(unit)
            elif problem := unit.native.installation_problem:
                assignment.fail(unit, "machine", problem)
            else:
                continue
            assignment.installing.remove(unit)
            assignment.notify()
            # The start of the call with the reservation is promised, also against its job's older calls.
            if self._reserved is not None and self._reserved.is_queued:
                self._reserved.assignment.put_first(self._reserved)

    # ------------------------------------------------------------ events

    def on_begin(self, unit: OrderedUnit) -> None:
        """Record that a call starts."""
        assert unit.native is not None
        self._shares.begin_metered(unit, self._weight(unit.native))
        self._holds.use(unit.assignment)
        if unit is self._reserved:
            self._reserved = None

    def on_end(self, unit: OrderedUnit) -> None:
        """Hold the room of a call that has finished."""
        if unit.native is not None and unit.cores and unit.assignment in self._assignments:
            self._holds.add(unit.assignment, unit.native.shape, self._loop.time())

    def remove(self, assignment: Assignment) -> None:
        """Forget an assignment."""
        self._holds.remove(assignment)
        self._turns = [each for each in self._turns if each is not assignment]

    # ------------------------------------------------------------ reports

    def state(self, assignment: Assignment, *, is_closed: bool) -> QueueState:
        """Describe the queue to a job. `is_closed` says that the miner starts none of its calls."""
        room = NOTHING if is_closed else self._room_for(assignment)
        is_closed |= not room.cores and self._yields_to_owner(assignment)
        return QueueState(assignment.waiting()[:UNIT_NUMBERS_MAX], room, is_closed)

    def _room_for(self, assignment: Assignment) -> Shape:
        """Return what a further call of a job could start with, once the sandbox's units have ended."""
        if assignment.queued:
            return NOTHING
        earlier = [each.next_call for each in self._turns if self._rank(each) < self._rank(assignment)]
        is_reserved = self._reserver is not None and not assignment.is_owners
        if is_reserved or not all(call.lacks_gpus for call in filter(None, earlier)):
            return NOTHING
        room = without(self._host.free, *self._holds_before(assignment).values())
        cores = min(room.cores, self._allowed_cores(assignment))
        return Shape(cores, room.memory_bytes, () if earlier else room.gpus)

    def gap_for(self, assignment: Assignment) -> Gap | None:
        """Return the gap, as far as holds and its quota leave it to a job."""
        if not self._host.free.cores or (gap := self._gaps.gap(self._claims())) is None:
            return None
        room = without(gap.room, *self._holds_before(assignment).values())
        room = Shape(min(room.cores, self._allowed_cores(assignment)), room.memory_bytes, room.gpus)
        return Gap(room, gap.until, common(room, gap.beside)) if room.cores else None

    def start_of(self, assignment: Assignment, shape: Shape) -> Start:
        """Return when a job's first waiting call of a size would start, or else a further call of that size.

        The estimate counts the call with the reservation and the job's earlier calls, but no other turns.
        """
        earlier: list[NativeOrder] = []
        waiting = None
        for unit in islice(assignment.queue, LOOKAHEAD_CALLS):
            assert unit.native is not None
            if unit.native.shape == shape:
                waiting = unit
                break
            earlier.append(unit.native)
        reserver = self._reserver
        if reserver is not None and reserver is not assignment and reserver.next_call is not None:
            earlier.insert(0, reserver.next_call)
        timeline = self._gaps.timeline(waiting)
        for call in earlier:
            timeline.run(call.shape, call.stay_seconds)
        timeline.wait_for(shape)
        if waiting is not None:
            has_turn = reserver is assignment and waiting is self._reserved
        else:
            has_turn = self._would_reserve(assignment, shape)
        is_certain = has_turn and timeline.is_certain and not self._is_overruled(assignment)
        if not is_certain and timeline.at <= time.monotonic():
            return Start(0, is_certain=False)
        return Start(math.ceil(timeline.at) + STOP_SECONDS, is_certain)

    def _would_reserve(self, assignment: Assignment, shape: Shape) -> bool:
        """Return whether a further call of a job would get the reservation at once."""
        if self._reserver is not None or not self._is_within_quota(assignment, shape.cores):
            return False
        turn = self._rank(assignment, self._host.weight(shape))
        rivals = [each for each in self._turns if each is not assignment]
        # Among the jobs of one account, only one that has had no turn is sure to come first.
        has_had_turn = self._shares.job_rank(assignment, 0)[0] > -math.inf
        if has_had_turn and any(each.principal == assignment.principal for each in rivals):
            return False
        return all(turn < self._rank(each) for each in rivals) and self._may_reserve(assignment, shape)

    def _is_overruled(self, assignment: Assignment) -> bool:
        """Return whether there is work that a job's reservation does not hold back."""
        others = [each for each in self._assignments if each is not assignment]
        has_sandbox_units = any(not each.is_native and (each.running or each.queued) for each in others)
        return has_sandbox_units or self._yields_to_owner(assignment)

    def _yields_to_owner(self, assignment: Assignment) -> bool:
        return not assignment.is_owners and any(
            each.is_owners and each.has_backlog for each in self._assignments
        )

    def waits(self, assignment: Assignment, bound_seconds: float | None) -> list[CallWait]:
        """Say why each queued call of a job waits, while the miner is open to it.

        Calls without a promise get `bound_seconds`, unless they may leave for any other queue because of the
        machine's owner.
        """
        free = self._host.free
        yields_to_owner = self._yields_to_owner(assignment)
        last_reason = WaitReason.TURN if self._reserver is None else WaitReason.RESERVED
        waits = []
        for unit in assignment.queue:
            assert unit.native is not None
            shape = unit.native.shape
            seconds = None
            if not self._is_within_quota(assignment, shape.cores):
                reason = WaitReason.ACCOUNT
            elif yields_to_owner:
                reason = WaitReason.OWNER
            elif assignment.installing and not unit.native.is_installed:
                reason = WaitReason.PACKAGES
            elif unit is self._reserved:
                reason = shortage(shape, free) or WaitReason.TURN
                if (start := self.start_of(assignment, shape)).is_certain:
                    seconds = start.at - time.monotonic()
            else:
                reason = shortage(shape, free) or last_reason
            has_bound = seconds is None and not yields_to_owner
            waits.append(CallWait(unit.number, reason, seconds, bound_seconds if has_bound else None))
        return waits


# Keep cores for a few seconds for a job whose next native call is on its way.
#
# Without this, a queued call of a day would take each core before a client with an earlier turn could ask for
# it. A job gets such a *hold* when one of its calls ends, and when there is room for a call that it has
# waiting elsewhere. A hold keeps back only later turns, and counts as worker time while it does.


HOLD_SECONDS: Final = 4.0
"""Enough for a few round trips, and for the block that raises a cap."""
PAUSE_SECONDS: Final = 60.0
"""An account that has not used an offered hold gets no other for this long, which bounds the waste."""


@dataclass(slots=True)
class _JobHolds:
    """A job's holds with the times of their ends, the oldest first."""

    holds: deque[tuple[Shape, float]] = field(default_factory=deque)
    paused_until: float = -math.inf


class Holds:
    """The holds of all assignments on one machine. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._jobs: dict[Assignment, _JobHolds] = {}

    def add(self, assignment: Assignment, shape: Shape, now: float) -> None:
        """Hold the room of a call that has ended."""
        self._jobs.setdefault(assignment, _JobHolds()).holds.append((shape, now + HOLD_SECONDS))

    def offer(self, assignment: Assignment, shape: Shape, now: float) -> bool:
        """Hold room for a call that waits elsewhere, and return whether that hold is new."""
        job = self._jobs.setdefault(assignment, _JobHolds())
        own = (each for other, each in self._jobs.items() if other.principal == assignment.principal)
        if self.of(assignment, now) or any(now < each.paused_until for each in own):
            return False
        job.paused_until = now + PAUSE_SECONDS
        self.add(assignment, shape, now)
        return True

    def use(self, assignment: Assignment) -> None:
        """Record that a call has started."""
        if (job := self._jobs.get(assignment)) is not None:
            job.paused_until = -math.inf
            if job.holds:
                job.holds.popleft()

    def of(self, assignment: Assignment, now: float) -> list[Shape]:
        """Return what an assignment holds."""
        if (job := self._jobs.get(assignment)) is None:
            return []
        while job.holds and job.holds[0][1] <= now:
            job.holds.popleft()
        return [shape for shape, _ in job.holds]

    def next_end(self, assignment: Assignment) -> float:
        """Return when the oldest hold of an assignment ends. It must have one."""
        return self._jobs[assignment].holds[0][1]

    def remove(self, assignment: Assignment) -> None:
        """Forget an assignment."""
        self._jobs.pop(assignment, None)
