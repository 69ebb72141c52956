"""The interfaces between a job's scheduler and its assignments."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from noria.market.requester.assignment.runtimes import MinerRuntimes
from noria.market.requester.units import Claim, Replica
from noria.primitives.types import Hash32
from noria.work.files.manifest import Folder
from noria.work.files.source import ChunkUnavailable


class AssignmentLink(Protocol):
    """The scheduler's interface to an assignment."""

    @property
    def index(self) -> int:
        """The assignment's index in the scheduler."""
        ...

    @property
    def is_usable(self) -> bool:
        """Whether the assignment accepts units now."""
        ...

    @property
    def is_over(self) -> bool:
        """Whether the assignment is closed or banned."""
        ...

    @property
    def is_relayed(self) -> bool:
        """Whether the miner is connected only through a relay."""
        ...

    @property
    def is_at_cover(self) -> bool:
        """Whether the court might not refund another unit."""
        ...

    @property
    def price(self) -> int:
        """Wei per fuel, royalty included."""
        ...

    @property
    def runtimes(self) -> MinerRuntimes:
        """The runtimes that the miner has, prepares or refuses."""
        ...

    def objection(self, folder: Folder) -> str:
        """Return why the miner gets no unit with this folder; empty if it may."""
        ...

    def has_answered_since(self, moment: float) -> bool:
        """Return whether the miner has answered since then, and nothing here holds up its results."""
        ...

    def slack(self) -> int:
        """Return the wei left after paying for in-flight units; negative if the cap must rise."""
        ...

    def room(self) -> int:
        """Return how many more units the assignment can accept now."""
        ...

    def spare_capacity(self) -> float:
        """Return a score that is higher the sooner the miner would run another unit."""
        ...

    def order(self, replica: Replica) -> None:
        """Queue a replica for the miner."""
        ...

    def reveal(self, replica: Replica) -> None:
        """Ask the miner to reveal a committed result."""
        ...

    def cancel(self, replica: Replica) -> None:
        """Cancel a replica."""
        ...

    def verified(self, replica: Replica) -> None:
        """Record that a replica's claim was verified."""
        ...

    def ban(self, reason: str) -> None:
        """Ban the miner."""
        ...


class AssignmentEvents(Protocol):
    """An assignment's interface to `noria.market.requester.scheduling.scheduler.Scheduler`."""

    @property
    def expected_fuel(self) -> float | None:
        """Mean fuel of the job's finished units; None before the first."""

    def on_commitment(self, replica: Replica, commitment: Hash32) -> None:
        """Record a result commitment."""

    def on_claim(self, replica: Replica, claim: Claim) -> None:
        """Record a result that has a valid receipt."""

    def on_failed(self, replica: Replica, reason: str, message: str, *, refused: bool = False) -> None:
        """Record that the miner did not run a replica."""

    def on_returned(self, replica: Replica) -> None:
        """Order a replica again that could not start, without counting a failure."""

    def on_uploaded(self, replicas: Iterable[Replica], size: int) -> None:
        """Record that a miner has the folder of these replicas, after an upload of `size` bytes."""

    def on_unreadable(self, replica: Replica, error: ChunkUnavailable) -> None:
        """Record that this machine can no longer read a file that a replica's miner lacks."""

    def on_asked(self, index: int, fuel: int) -> None:
        """Record the fuel that the miner demands payment for before it releases its next result, or 0."""

    def believed_fuel(self, index: int) -> int:
        """Return the fuel of the miner's demand if a voucher may pay for it, or 0."""

    def assignment_lost(self, index: int) -> None:
        """Move the assignment's unanswered replicas to other miners."""

    def assignment_back(self, replicas: list[Replica]) -> None:
        """Count the replicas of a reconnected assignment again."""

    def assignment_banned(self, index: int) -> None:
        """Discard the assignment's unverified claims."""

    def fill(self) -> None:
        """Order as many replicas as capacity and budget allow."""

    def is_in_dispute(self, index: int) -> bool:
        """Return whether a local run is checking a disputed claim of the assignment."""

    def is_covered(self) -> bool:
        """Return whether the budget covers all in-flight units."""
