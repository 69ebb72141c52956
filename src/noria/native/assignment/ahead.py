"""Decide which calls a miner gets before it has room for them, and what it is paid in advance.

A call that is ordered *ahead* waits in its miner's queue, so no core waits for the client or for an upload.
A call is *short* if the latest calls of its function were. That is only a guess, so the job *recalls* a call
that waits too long. The miner gives it back only if it has not begun, and only then does another get it.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable
from typing import TYPE_CHECKING, Final

from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND, Call
from noria.market.requester.transfer.handover import missing_bytes

if TYPE_CHECKING:
    from noria.native.assignment.attempts import Attempt, NativeUnit
    from noria.native.assignment.state import NativeAssignment

SHORT_SECONDS: Final = 1.0
"""A longer call gains little from a saved round trip. The chunks of maps are shorter."""
AHEAD_SECONDS: Final = 0.25
"""The work that waits for each core, which lasts for a round trip between continents."""
AHEAD_CALLS: Final = 16
"""Most calls that wait for each core. Each reserves its whole time limit."""
OVERDUE_SECONDS: Final = 2 * SHORT_SECONDS
"""A call that has waited this long stands behind a long one, and is recalled even if no miner is idle."""
HEAVY_BYTES: Final = 256 << 10
"""A call with more new data is *heavy*: its upload may take longer than a short call."""
SPARE_FUEL: Final = FUEL_PER_CORE_SECOND // 4
"""What an advance adds to the expected fuel, because a busy machine can delay even the shortest call."""
KINDS_MAX: Final = 1_024


class CallTimes:
    """The expected times of one job's calls, by their function or program."""

    def __init__(self) -> None:
        self._seconds: dict[Hashable, float] = {}

    def note(self, unit: NativeUnit, fuel: int) -> None:
        """Record a result. The expected time rises at once, but at most halves, because calls may vary."""
        seconds = fuel / (unit.call.priced_cores * FUEL_PER_CORE_SECOND)
        earlier = self._seconds.pop(unit.work.kind, 0.0)
        self._seconds[unit.work.kind] = max(seconds, earlier / 2)
        if len(self._seconds) > KINDS_MAX:
            del self._seconds[next(iter(self._seconds))]

    def expected_seconds(self, unit: NativeUnit) -> float:
        """Return the time of a short call that may be ordered ahead, and infinity for any other."""
        seconds = self._seconds.get(unit.work.kind, math.inf)
        return seconds if seconds <= SHORT_SECONDS and may_go_ahead(unit.call) else math.inf


def may_go_ahead(call: Call) -> bool:
    """Return whether it does no harm if a call begins without the client's knowledge.

    Servers would see a call with destinations that the user has cancelled. A resumable one could begin after
    the next job has asked what its miner keeps, and so run twice. GPUs have an order of their own.
    """
    return not (call.connect or call.is_resumable or call.gpus)


def takes_ahead(miner: NativeAssignment, unit: NativeUnit, *, may_upload: bool) -> bool:
    """Return whether a unit should wait at a miner without room. A heavy one needs `may_upload`."""
    # Under a limit, a call that only waits would take the place of one that could run elsewhere.
    if miner.limit.most is not None:
        return False
    # A large miner gets more calls than it has cores anyway.
    if not miner.takes_recalls or miner.channel.large_workers:
        return False
    if not miner.room.takes_orders or miner.outbox.lacks_room:
        return False
    # Calls that fail at once look short, and would fill the queue of a machine that can run none of them.
    if unit.failures is not None and unit.failures.table.has_only_failed(miner.claimant.miner):
        return False
    # Money in a cap cannot move, so no cap rises for a call that another miner may run in the end.
    payment = miner.payment
    if payment.slack < unit.work.fuel_limit * miner.budget.price or miner.is_busy or payment.has_presumed:
        return False
    pending = miner.pending
    waiting = [each.unit for each in pending if each.is_ahead]
    if missing_bytes(unit.work, miner.outbox) > HEAVY_BYTES:
        return may_upload and not waiting
    cores = miner.machine.cores
    return (
        miner.inbox.is_brisk
        and unit.is_short
        and all(each.unit.is_short for each in pending)
        and len(waiting) < AHEAD_CALLS * cores
        and sum(each.call.cores * each.expected_seconds for each in waiting) < AHEAD_SECONDS * cores
    )


def advance_fuel(attempts: Iterable[Attempt]) -> int:
    """Return the fuel with which the short calls among these are released at once; 0 if there is none."""
    units = [each.unit for each in attempts if each.unit.is_short]
    core_seconds = sum(each.call.cores * each.expected_seconds for each in units)
    return int(2 * core_seconds * FUEL_PER_CORE_SECOND) + SPARE_FUEL if units else 0
