"""Keep a native job within ``max_running``.

The limit spares a licence or a server, so it counts every *run* that may be going on: each replica, and also
an order that the job has cancelled or moved, until its miner confirms that. It acts in two places:

- A unit gets miners only if the limit `admits` it. One that is held back thus reserves no money and no cores.
- An order leaves only if the limit says that it `may_order`. A moved call thus waits until its old run ends.

No run waits for another, so the limit cannot cause a deadlock.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from noria.market.requester.machine_names import machine_name
from noria.primitives.errors import InvalidOption
from noria.primitives.formatting import count_of

if TYPE_CHECKING:
    from noria.native.assignment.attempts import Attempt, NativeUnit
    from noria.native.assignment.state import NativeAssignment

CONFIRMATION_SECONDS: Final = 5.0
"""A miner confirms a cancellation within a round trip. Only a longer wait needs an explanation."""


def check_limit(most: int | None, replicas: int, *, is_detached: bool) -> None:
    """Raise `InvalidOption` if a native job could not keep to a limit."""
    if most is None:
        return
    if is_detached:
        raise InvalidOption(
            "max_running",
            "needs this process to begin each call, but a detached job orders them all in advance: remove "
            "one of the two. With detach, miners= limits the machines",
        )
    if most < replicas:
        raise InvalidOption(
            "max_running", f"counts each replica, so it must be at least {replicas}, not {most}"
        )


@dataclass(frozen=True, slots=True)
class RunLimit:
    """Allows at `most` so many runs at a job's `miners`, or any number if that is None."""

    most: int | None = None
    replicas: int = 1
    miners: Sequence[NativeAssignment] = ()

    @property
    def room(self) -> int:
        """The number of further runs that may get a miner."""
        return sys.maxsize if self.most is None else self.most - len(self._runs())

    @property
    def is_reached(self) -> bool:
        """Whether there is no room for a new unit."""
        return self.room < self.replicas

    def admits(self, unit: NativeUnit) -> bool:
        """Return whether there is room for the replicas that a unit lacks."""
        return self.replicas - len(unit.attempts) <= self.room

    @property
    def may_order(self) -> bool:
        """Whether one more order may leave."""
        return self.most is None or sum(each.is_sent for each in self._runs()) < self.most

    @property
    def problem(self) -> str:
        """Which miners keep places, because they have not confirmed a cancellation; empty if none does."""
        runs = [] if self.most is None else self._runs()
        late = [each for each in runs if each.is_cancelled and _is_late(each)]
        if not late:
            return ""
        names = ", ".join(sorted({machine_name(each.assignment.claimant.miner) for each in late}))
        return (
            f"{count_of(len(late), 'call')} may still be running on {names}, which does not answer. Until it "
            "does, or the time limit has passed, that counts towards max_running (--jobs)"
        )

    def _runs(self) -> list[Attempt]:
        # The user's thread reads this for a snapshot, so it works on copies.
        present = [each for each in list(self.miners) if not each.channel.is_over]
        return [one for each in present for one in list(each.attempts.values()) if _may_run(one)]


NO_LIMIT: Final = RunLimit()


def _may_run(attempt: Attempt) -> bool:
    if attempt.is_released:
        return False
    if not attempt.is_cancelled:
        return True
    # Silence does not show that a call has ended, but a miner that never answers must not stop the job.
    is_overdue = _waited_seconds(attempt) > attempt.unit.call.seconds
    return not (attempt.assignment.has_stopped_cleanly or is_overdue)


def _is_late(attempt: Attempt) -> bool:
    return not attempt.assignment.channel.is_ready or _waited_seconds(attempt) > CONFIRMATION_SECONDS


def _waited_seconds(attempt: Attempt) -> float:
    return attempt.assignment.channel.clock() - attempt.cancelled_at
