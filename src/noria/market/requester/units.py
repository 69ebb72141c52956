"""Units, their replicas and the miners' claims."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterable
from copy import copy
from dataclasses import KW_ONLY, dataclass, field
from typing import Final, Protocol, TypeAlias

from noria.market.messages import INLINE_BYTES_MAX, PARTS_MAX, BlobPart, BytesPart
from noria.market.requester.input_hash import input_id
from noria.market.requester.machine_wish import MachineWish
from noria.market.requester.scheduling.lot import SeatLot
from noria.market.requester.verification.verified_result import Reviser, SignedReceipt, VerifiedResult
from noria.primitives.types import Address, Hash32
from noria.work.files.manifest import FolderId, folder_program
from noria.work.files.source import FolderSource
from noria.work.units.ids import BlobId, ProgramId, UnitId, blob_id, unit_id
from noria.work.units.receipts import Receipt
from noria.work.workers import Outcome, ProgramSource

BLOB_FROM_BYTES: Final = 1024
"""A shared part of at least this size is uploaded once for all units."""

ResultKey: TypeAlias = tuple[int, bytes, int]
"""The values on which replicas must agree: status, output id and fuel."""


@dataclass(frozen=True, slots=True, weakref_slot=True)
class Part:
    """A piece of a unit's input.

    Attributes
    ----------
    data
        The part's content.
    blob
        Its blob id if it is uploaded separately; None if the order contains it.
    leaves
        The hashes that `input_id` keeps for the next unit with this part.
    """

    data: bytes = field(repr=False)
    blob: BlobId | None
    leaves: dict[int, tuple[Hashable, bytes]] = field(default_factory=dict, compare=False, repr=False)

    def message(self) -> BytesPart | BlobPart:
        """Return the part's form in an order."""
        if self.blob is None:
            return BytesPart(self.data)
        return BlobPart(self.blob, len(self.data))


def make_part(data: bytes, *, is_shared: bool = False) -> Part:
    """Return a part; one that is shared by many units, or too long for a message, becomes a blob."""
    alone = len(data) > INLINE_BYTES_MAX or (is_shared and len(data) >= BLOB_FROM_BYTES)
    return Part(data, blob_id(data) if alone else None)


class LiveLog(Protocol):
    """Receives what a running unit prints. A `source` stands for one run on one machine. No method blocks."""

    is_printed: bool
    """Whether the user watches the lines as they arrive."""

    def feed(self, unit: bytes, source: object, offset: int, data: bytes) -> None:
        """Take a piece of the log of the unit with this id."""

    def complete(self, source: object) -> None:
        """Record that a source has sent the end of its log."""

    def release(self, source: object) -> None:
        """Record that a source sends nothing more."""

    def explain_delay(self, reason: str) -> None:
        """Tell the user why the lines will come only with the result."""


class UnitProject(Protocol):
    """The user's project, which a native unit reads while it runs. Both methods block, in any thread."""

    def answer(self, request: bytes, miner: str) -> bytes:
        """Answer a request of the miner with this name, or raise `InvalidProjectMessage`."""

    def refresh(self) -> int:
        """Log the changes to all that was served, and return the log's position."""


@dataclass(slots=True, eq=False, repr=False, weakref_slot=True)
class WorkUnit:
    """A unit to run, with the callbacks that report its progress.

    Parameters
    ----------
    program, parts, fuel_limit
        Define the unit. Its input is the concatenation of the parts.
    on_result, on_error
        Exactly one of these is called, once, when the unit ends.
    on_start
        Called before the first miner gets the unit. Returning False cancels the unit.
    on_wait
        Called if a native unit turns out to wait after that. If it returns True, `on_start` is called again.
    long_limit
        Fuel limit to use if `fuel_limit` is too low; None to let the unit run out of fuel.
    on_retry
        Called with a paid attempt that ran out of fuel and is repeated with `long_limit`.
    kind
        Groups units with similar fuel use, usually by function; None if unknown.
    calls
        Number of calls in the unit. It may stop before the last once it has burned enough fuel.
    is_next
        Whether the unit continues started work and so goes ahead of waiting units.
    closing
        Returns the last part of a sealed input, which depends on the fuel limit; None for an ordinary unit.
    label
        Tells the user which call or line this is. No miner gets it.
    rows
        The ids of its calls' rows in the table of calls, in the order in which they run.
    retry_of
        The first receipt of the failed attempt that the unit repeats, which then counts as no failure.
    failed_on
        The miners of the failed attempts since the call's last progress, which a native job avoids.
    folder
        The files that the unit sees; None for the read-only sandbox. If one of them can no longer be read,
        the unit fails with `ChunkUnavailable`.
    runtime
        This machine's copy of `program`, if that is a runtime other than the job's program. Such a unit has
        no weight, and miners may refuse it.
    lot
        Decides the unit's drawn seats.
    secrets
        The values to mask in a native unit's log and error.
    wish
        The machines on which a native unit may run.
    may_repeat
        Says whether a native unit that has lost its miner is ordered again. Otherwise it is cancelled.
    project
        Answers the requests of a native unit that has the project view. The unit's id does not depend on it.

    Attributes
    ----------
    log
        Receives the unit's log while it runs; None if no miner is asked for it.
    court_limit
        The highest fuel limit that a jury judges, to try before `long_limit`; 0 for none.
    reviser
        Learns of a rerun.
    is_rerun, former
        Whether the unit repeats a returned result, and that result's receipts by assignment key.
    earlier_folders
        Yields folders that are as good as `folder`, and with which an earlier job may have ordered the unit.

    Raises
    ------
    ValueError
        If there are no parts, or more than an order can hold, or if a sealed unit has a plain folder.
    """

    program: ProgramId
    parts: tuple[Part, ...]
    fuel_limit: int
    _: KW_ONLY
    on_result: Callable[[VerifiedResult], None]
    on_error: Callable[[Exception], None]
    on_start: Callable[[], bool] = lambda: True
    on_wait: Callable[[], bool] = lambda: False
    long_limit: int | None = None
    on_retry: Callable[[VerifiedResult], None] = lambda _: None
    kind: Hashable = None
    calls: int = 1
    is_next: bool = False
    closing: Callable[[int], Part] | None = None
    label: str = ""
    rows: tuple[int, ...] = ()
    retry_of: Receipt | None = None
    failed_on: tuple[Address, ...] = ()
    folder: FolderSource | None = None
    runtime: ProgramSource | None = None
    offset: int = 0
    """The amount by which all limits are lowered to give the unit its own random numbers."""
    log: LiveLog | None = None
    court_limit: int = 0
    reviser: Reviser = field(default_factory=Reviser)
    is_rerun: bool = False
    former: dict[int, SignedReceipt] = field(default_factory=dict)
    lot: SeatLot = field(default_factory=SeatLot)
    secrets: tuple[str, ...] = ()
    earlier_folders: Callable[[], Iterable[FolderSource]] = tuple
    wish: MachineWish = field(default_factory=MachineWish)
    may_repeat: Callable[[], bool] = lambda: True
    project: UnitProject | None = None
    base_limit: int = field(init=False)
    input_bytes: int = field(init=False)
    input_id: BlobId = field(init=False)
    unit_id: UnitId = field(init=False)
    _body: tuple[Part, ...] = field(init=False)

    def __post_init__(self) -> None:
        # A sealed input needs one more part, which closes it.
        most = PARTS_MAX if self.closing is None else PARTS_MAX - 1
        if not 1 <= len(self.parts) <= most:
            raise ValueError(f"an input must have 1 to {most} parts, not {len(self.parts)}")
        if self.folder is not None and self.closing is not None:
            raise ValueError("a confidential unit must hold its files in a sealed part, or miners read them")
        self._body = self.parts
        self.parts = ()
        self.base_limit = self.fuel_limit
        self.limit_to(self.fuel_limit)

    def with_callbacks(
        self,
        *,
        on_result: Callable[[VerifiedResult], None],
        on_error: Callable[[Exception], None],
        on_start: Callable[[], bool],
        on_retry: Callable[[VerifiedResult], None],
    ) -> WorkUnit:
        """Return a copy with other callbacks. It shares the input, which is not hashed again."""
        unit = copy(self)
        unit.on_result = on_result
        unit.on_error = on_error
        unit.on_start = on_start
        unit.on_retry = on_retry
        return unit

    def limit_to(self, fuel_limit: int) -> None:
        """Set the fuel limit and recompute the unit id, which depends on it."""
        if (parts := self.parts_for(fuel_limit)) != self.parts:
            self.parts = parts
            self.input_bytes = sum(len(part.data) for part in parts)
            self.input_id = input_id(parts)
        self.fuel_limit = fuel_limit
        self.unit_id = unit_id(self.named_program, self.input_id, fuel_limit)

    def match_kept(self, kept: Collection[bytes]) -> None:
        """Take one of the `earlier_folders` if only that gives the unit an id that miners have `kept`."""
        if not kept or self.unit_id in kept:
            return
        for source in self.earlier_folders():
            other = unit_id(folder_program(self.program, source.folder.id), self.input_id, self.fuel_limit)
            if other in kept:
                self.folder = source
                self.unit_id = other
                return

    def cap_long_limit(self, most: int) -> None:
        """Lower `long_limit` to `most`, less the unit's `offset`, but not to the base limit or below."""
        if self.long_limit is not None:
            self.long_limit = min(self.long_limit, max(most - self.offset, self.base_limit + 1))

    def parts_for(self, fuel_limit: int) -> tuple[Part, ...]:
        """Return the parts with which the unit runs under a fuel limit."""
        return self._body if self.closing is None else (*self._body, self.closing(fuel_limit))

    @staticmethod
    def join(parts: tuple[Part, ...]) -> bytes:
        """Concatenate the parts."""
        return parts[0].data if len(parts) == 1 else b"".join(part.data for part in parts)

    @property
    def folder_id(self) -> FolderId | None:
        """The id of the unit's folder; None if it has none."""
        return None if self.folder is None else self.folder.folder.id

    @property
    def upload_bytes(self) -> int:
        """The size of the largest part, or of the whole folder if that is larger."""
        return max(0 if self.folder is None else self.folder.folder.size, *(len(p.data) for p in self.parts))

    @property
    def named_program(self) -> ProgramId:
        """The program id that the unit id covers. With a folder, it covers the folder too."""
        return self.program if self.folder is None else folder_program(self.program, self.folder.folder.id)

    @property
    def input(self) -> bytes:
        """The whole input."""
        return self.join(self.parts)


@dataclass(frozen=True, slots=True)
class Claim:
    """A miner's result that passed `check_result` but has not been compared yet.

    Attributes
    ----------
    signed
        The miner's signed receipt.
    output, log
        The unit's output and log. The receipt covers only the output.
    """

    signed: SignedReceipt
    output: bytes
    log: bytes

    @property
    def key(self) -> ResultKey:
        """The values on which all replicas must agree."""
        return receipt_key(self.signed)


def receipt_key(signed: SignedReceipt) -> ResultKey:
    """Return a receipt's result in the form in which claims are compared."""
    receipt = signed.receipt
    return (int(receipt.status), bytes(receipt.output_id), receipt.fuel)


def outcome_key(outcome: Outcome) -> ResultKey:
    """Return a local run's result in the form in which claims are compared."""
    return (int(outcome.status), bytes(blob_id(outcome.output)), outcome.fuel)


@dataclass(slots=True, eq=False)
class Replica:
    """One execution of a unit by one miner.

    Attributes
    ----------
    state
        The unit's state, shared by all its replicas.
    index
        The assignment's index in the scheduler.
    number
        Identifies the replica in messages.
    ordered_at
        Time of the order on the scheduler's clock, or the time when its folder had arrived.
    needs_commitment
        Whether the miner must commit to its result before revealing it.
    commitment, claim
        The result commitment and the revealed result, once received.
    reveal_requested
        Whether the scheduler has asked for the result.
    waits_since
        Time of the pending order or reveal request; None if neither is pending.
    is_dropped
        Whether the scheduler has given up on this replica.
    is_verified
        Whether its claim was accepted.
    asked
        Fuel that the miner demands payment for, as far as the client believes it; 0 until it reports that.
    signed
        The claim's receipt. It outlasts a ban, so that a miner cannot destroy evidence by provoking one.
    sent_at
        When the order left for the miner; None while it waits.
    had_folder
        Whether the miner has confirmed an upload of its folder.
    seat, is_drawn
        Its seat, which it shares with its duplicates, and whether the lot has given it that seat.
    is_late
        Whether its miner has kept the unit waiting beyond the stuck limit.
    is_excused
        Whether the unit may be accepted although this replica has committed and not revealed.
    announced, download_seconds
        The result whose output must be downloaded, and the part of its wait that downloads have excused.
    """

    state: UnitState
    index: int
    number: int
    ordered_at: float
    needs_commitment: bool
    commitment: Hash32 | None = None
    claim: Claim | None = None
    reveal_requested: bool = False
    waits_since: float | None = None
    is_dropped: bool = False
    is_verified: bool = False
    asked: int = 0
    signed: SignedReceipt | None = None
    sent_at: float | None = None
    had_folder: bool = False
    seat: int = 0
    is_drawn: bool = False
    is_late: bool = False
    is_excused: bool = False
    announced: ResultKey | None = None
    download_seconds: float = 0.0

    @property
    def has_answered(self) -> bool:
        """Whether the miner has sent a commitment or a result."""
        return self.commitment is not None or self.signed is not None


def count_seats(replicas: Iterable[Replica]) -> int:
    """Return the number of votes of some replicas. Duplicates share one."""
    return len({replica.seat for replica in replicas})


@dataclass(slots=True)
class Trial:
    """A local run that measures whether a unit needs more fuel than a budget or a demand suggests.

    Attributes
    ----------
    fuel
        Fuel that the unit burned; 0 if unknown.
    is_over
        Whether the run has ended.
    is_unaffordable
        Whether the unit needs more fuel than that.
    cancel
        Ends the run without a finding; None until it has begun.
    """

    fuel: int = 0
    is_over: bool = False
    is_unaffordable: bool = False
    cancel: Callable[[], object] | None = None


@dataclass(slots=True, eq=False)
class UnitState:
    """The progress of one unit.

    Attributes
    ----------
    unit
        The unit; None once it has ended, to free its input.
    unit_id, fuel_limit, input_bytes, folder, runtime
        Copied from the unit, to check results that arrive after its end.
    required
        Number of claims that must agree.
    wants_local_run
        Whether only a local run may decide the unit.
    lacks_miners
        Whether a local run stands in for missing replicas. If it fails, the unit waits for miners again.
    replicas
        All ordered replicas, including failed ones.
    tried
        Keys of the assignments that must not get the unit again.
    outcome
        Result of the local run.
    local_running, local_failed
        Whether the local run is in progress, and whether it failed.
    accepted
        The accepted result, once there is one.
    ended
        Whether the unit has finished, failed or been restarted.
    is_started
        Whether `WorkUnit.on_start` has been called.
    first_at, blocked_at
        Times of the first order, and of the first wait for a drawn miner's room; 0 before them.
    failures, failed_by
        Reasons why replicas failed, and the keys of their assignments.
    age
        The unit's position in the order of submission.
    need, trusted_fuel
        Fuel for which money is reserved, and the part of it that does not rest on the miners' delay.
    trial, trial_failed
        The local measurement of the unit's fuel, if any, and whether this machine has failed at one.
    confirmed_fuel
        The highest demand for payment that a partial local run has made credible.
    replicas_min
        The value of `required` without an audit, a dispute or a shortage of miners.
    on_late
        Handles a claim that differs from the accepted result; None if no claim is outstanding.
    lot
        Decides the drawn seats. It is the unit's own, except in an audit.
    is_audited
        Whether a second miner checks the unit's only claim.
    handovers
        How often a replica has gone to another miner instead of waiting for an upload.
    """

    unit: WorkUnit | None
    unit_id: UnitId
    fuel_limit: int
    input_bytes: int
    required: int
    wants_local_run: bool
    replicas: list[Replica] = field(default_factory=list)
    tried: set[int] = field(default_factory=set)
    outcome: Outcome | None = None
    lacks_miners: bool = False
    local_running: bool = False
    local_failed: bool = False
    accepted: ResultKey | None = None
    ended: bool = False
    is_started: bool = False
    first_at: float = 0.0
    blocked_at: float = 0.0
    failures: list[str] = field(default_factory=list)
    failed_by: set[int] = field(default_factory=set)
    age: int = 0
    need: int = 0
    trusted_fuel: int = 0
    trial: Trial | None = None
    trial_failed: bool = False
    confirmed_fuel: int = 0
    on_late: Callable[[Replica], None] | None = None
    is_audited: bool = False
    handovers: int = 0
    replicas_min: int = field(init=False)
    folder: FolderId | None = field(init=False)
    runtime: ProgramId | None = field(init=False)
    lot: SeatLot = field(init=False)

    def __post_init__(self) -> None:
        self.replicas_min = self.required
        self.folder = None if self.unit is None else self.unit.folder_id
        self.runtime = None if self.unit is None or self.unit.runtime is None else self.unit.program
        self.lot = SeatLot() if self.unit is None else self.unit.lot

    def live(self) -> list[Replica]:
        """Return the replicas that have not been dropped."""
        return [replica for replica in self.replicas if not replica.is_dropped]

    @property
    def vacancies(self) -> int:
        """The number of required seats without a live replica; negative if there are more."""
        return self.required - count_seats(self.live())

    def vacant_seat(self) -> int:
        """Return the lowest seat without a live replica."""
        taken = {replica.seat for replica in self.live()}
        return min(set(range(len(taken) + 1)) - taken)

    def withheld(self) -> list[Replica]:
        """Return the replicas whose miners have committed to a result, but have not revealed one."""
        revealed = {replica.index for replica in self.replicas if replica.signed is not None}
        return [
            replica
            for replica in self.replicas
            if replica.commitment is not None and not replica.is_excused and replica.index not in revealed
        ]


@dataclass(slots=True)
class UnitCounts:
    """Running totals for a job's units."""

    units: int = 0
    done: int = 0
    failed: int = 0
    stopped: int = 0
    fuel: int = 0
    disputes: int = 0
    local_runs: int = 0
    replaced: int = 0
    substituted: int = 0
    """Number of results for which a local run replaced missing miners."""
    messages: int = 0
    """Number of result commitments and results received."""
    audited: int = 0
    replicated: int = 0
    invalid: int = 0
    rerun: int = 0
    corrected: int = 0
    unchecked: int = 0
