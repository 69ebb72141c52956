"""A unit of a native job, and its attempts at single miners."""

from __future__ import annotations

import math
from contextlib import suppress
from dataclasses import dataclass, field
from enum import IntEnum
from pathlib import Path
from typing import TYPE_CHECKING, Final

from noria.jail.protocol.calls import Call
from noria.market.messages import InlineFolder
from noria.market.requester.units import WorkUnit
from noria.native.result import NativeResult
from noria.primitives.types import Address
from noria.work.units.ids import BlobId

if TYPE_CHECKING:
    from noria.native.assignment.state import NativeAssignment
    from noria.native.job.failures import FunctionFailures

MOVE_SECONDS: Final = 2.0
"""How long a call waits at a busy miner before it tries another."""
DOUBLINGS_MAX: Final = 20
"""That time doubles with each move, up to weeks. Miners may hide their other work, and a call must in the end
stay long enough for its turn."""
AWAY_SECONDS: Final = (15.0, 600.0)
"""A call waits for an unreachable miner for as long as it has run, within these bounds."""


@dataclass(slots=True, eq=False)
class NativeUnit:
    """A submitted unit of a native job, with its orders at miners.

    Attributes
    ----------
    attempts
        Those that count as its replicas.
    problems
        Why miners do not get the unit again, the latest last.
    moves, handovers
        How often it has left a busy miner, and one that was still receiving data.
    interruptions
        How often a miner has gone away while it ran.
    expected_seconds
        The time of a short call, as of its first order; infinite for any other.
    next_miner
        The idle miner for which it was last recalled.
    failures
        Where the calls of its function have failed; None in a detached job.
    marks
        The sample of its large files by which it chooses among miners; None until it has a choice.
    added_at
        When the job has got it.
    sleepers
        The sleeping machines for which it waits, because it fits no other.
    least_waits
        For each miner that it has left for a sooner one, the least wait that it still expects there.
    began_at, is_announced
        When it was first ordered, and whether its future is running. Until then, the user can cancel it.
    """

    work: WorkUnit
    call: Call
    attempts: list[Attempt] = field(default_factory=list)
    problems: dict[Address, str] = field(default_factory=dict)
    moves: int = 0
    handovers: int = 0
    interruptions: int = 0
    added_at: float = 0.0
    sleepers: tuple[Address, ...] = ()
    began_at: float | None = None
    is_over: bool = False
    is_announced: bool = False
    expected_seconds: float = math.inf
    next_miner: NativeAssignment | None = None
    least_waits: dict[Address, float] = field(default_factory=dict)
    failures: FunctionFailures | None = None
    marks: dict[BlobId, int] | None = None

    @property
    def is_short(self) -> bool:
        """Whether it may be ordered ahead and paid in advance."""
        return self.expected_seconds < math.inf


class OrderStage(IntEnum):
    """How far an order has come. Only `Attempt.reach` and `Attempt.take_back` change it."""

    UNSENT = 0
    FAILED = 1
    """The miner took the call, and ended it without a result. It may have run."""
    SENT = 2
    ACCEPTED = 3
    RELEASED = 4
    """The miner has shown a result, so the call is paid."""


class OrderWithdrawal(IntEnum):
    """How far the job has given an order up."""

    NONE = 0
    RECALLED = 1
    """The miner is asked to give the call back, unless it has begun."""
    CANCELLED = 2
    """The miner is asked to end the call in any case. It no longer counts as a replica."""


@dataclass(slots=True, eq=False)
class Attempt:
    """The order of a unit at one miner.

    Attributes
    ----------
    is_kept
        Whether the miner runs or has run the unit for an earlier job, so that it needs no room.
    is_presumed_paid
        Whether it reserves no money, because an earlier job has probably paid for it.
    is_ahead, ahead_seconds
        Whether it waits for this job's other calls at the miner, and for how long it has done so.
    unlisted
        How many reports in a row have not listed it as waiting.
    inline_files
        Its folder, if that travels in its order.
    repeats
        How often the miner has lost the call or its input.
    ran_seconds, queued_seconds, away_seconds
        How long the call has run, has waited for other people's calls, and has been out of reach.
    promised_at
        The time by which the miner has first promised to start it.
    result
        The paid result, whose files may not have arrived yet.
    spool, missing
        The file that takes its chunks, and the sizes of those that it lacks.
    is_fetching
        Whether its files are on their way now.
    cancelled_at
        When the job has cancelled it, on its channel's clock.
    was_left
        Whether this client has been out of touch for so long that the call may have stopped waiting for it.
    """

    unit: NativeUnit
    assignment: NativeAssignment
    number: int
    is_kept: bool
    is_presumed_paid: bool = False
    stage: OrderStage = OrderStage.UNSENT
    withdrawal: OrderWithdrawal = OrderWithdrawal.NONE
    is_ahead: bool = False
    unlisted: int = 0
    inline_files: InlineFolder | None = None
    repeats: int = 0
    ahead_seconds: float = 0.0
    ran_seconds: float = 0.0
    queued_seconds: float = 0.0
    away_seconds: float = 0.0
    promised_at: float | None = None
    result: NativeResult | None = None
    spool: Path | None = None
    missing: dict[BlobId, int] = field(default_factory=dict)
    is_fetching: bool = False
    cancelled_at: float = 0.0
    was_left: bool = False

    def reach(self, stage: OrderStage) -> None:
        """Record progress. Answers overtake each other, so an earlier stage changes nothing."""
        self.stage = max(self.stage, stage)

    def take_back(self, *, may_have_run: bool = False) -> None:
        """Record that the miner does not have the call, which also ends a recall."""
        self.stage = OrderStage.FAILED if may_have_run else OrderStage.UNSENT
        if self.is_recalled:
            self.withdrawal = OrderWithdrawal.NONE

    def withdraw(self, withdrawal: OrderWithdrawal) -> None:
        """Record that the job wants the call back. A recall does not undo a cancellation."""
        self.withdrawal = max(self.withdrawal, withdrawal)

    @property
    def is_sent(self) -> bool:
        """Whether the miner has the order, or may have."""
        return self.stage >= OrderStage.SENT

    @property
    def is_accepted(self) -> bool:
        """Whether the miner has confirmed the order."""
        return self.stage >= OrderStage.ACCEPTED

    @property
    def is_released(self) -> bool:
        """Whether the miner has shown a result."""
        return self.stage is OrderStage.RELEASED

    @property
    def is_recalled(self) -> bool:
        """Whether the job has recalled it, and not cancelled it since."""
        return self.withdrawal is OrderWithdrawal.RECALLED

    @property
    def is_cancelled(self) -> bool:
        """Whether the job has cancelled it."""
        return self.withdrawal is OrderWithdrawal.CANCELLED

    @property
    def twins(self) -> list[Attempt]:
        """The unit's other replicas that have returned the same output, and so the same files."""
        if (own := self.result) is None:
            return []
        others = (each for each in self.unit.attempts if each is not self)
        return [
            each
            for each in others
            if each.result is not None
            and (each.result.status, each.result.output) == (own.status, own.output)
        ]

    @property
    def reserved_fuel(self) -> int:
        """The fuel that the miner's cap must cover for it."""
        return 0 if self.is_presumed_paid else self.unit.work.fuel_limit

    @property
    def may_have_begun(self) -> bool:
        """Whether the miner has got the order, or may have, and has not refused it."""
        return self.stage is not OrderStage.UNSENT

    @property
    def has_run_long(self) -> bool:
        """Whether losing it wastes much work."""
        return self.ran_seconds > AWAY_SECONDS[1]

    @property
    def may_return(self) -> bool:
        """Whether the job waits for the miner to give it back."""
        return self.is_recalled and not self.is_released

    @property
    def inline_bytes(self) -> int:
        """The size of the input and the files that travel in its order."""
        file_bytes = 0 if self.inline_files is None else len(self.inline_files.data)
        return file_bytes + sum(len(part.data) for part in self.unit.work.parts if part.blob is None)

    @property
    def has_files(self) -> bool:
        """Whether it has a result with files for this machine."""
        files = None if self.result is None else self.result.files
        return files is not None and bool(files.folder.entries)

    @property
    def is_complete(self) -> bool:
        """Whether the result and its files are on this machine."""
        return self.result is not None and not self.missing

    @property
    def grace_seconds(self) -> float:
        """How long the call waits for its miner to come back. A paid one waits longest."""
        return (
            AWAY_SECONDS[1]
            if self.is_released
            else min(max(AWAY_SECONDS[0], self.ran_seconds), AWAY_SECONDS[1])
        )

    @property
    def should_move(self) -> bool:
        """Whether the call has waited long enough for a busy or unreachable miner."""
        if self.is_cancelled:
            return False
        if self.assignment.channel.is_ready:
            if self.is_sent and self.unit.call.connect and self.assignment.report.queue is None:
                return False  # The miner does not say which calls wait, so this one may be running.
            if self.is_accepted and not self.assignment.report.may_wait(self):
                return False
            doublings = min(self.unit.moves, DOUBLINGS_MAX) if self.assignment.is_open else 0
            is_due = self.queued_seconds > MOVE_SECONDS * (1 << doublings)
            return is_due and not (self.is_released or self.is_kept)
        # A call that the miner may have begun waits longer, because moving it wastes that work.
        return self.away_seconds > (self.grace_seconds if self.is_sent or self.is_kept else MOVE_SECONDS)

    def delete_spool(self) -> None:
        """Delete the chunks of the result."""
        if self.spool is not None:
            with suppress(OSError):
                self.spool.unlink()
