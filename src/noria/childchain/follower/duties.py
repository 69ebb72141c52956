"""The calls to the hub that are due, as a function of a synchronised replica.

Nothing here remembers what was sent. After a restart or a reorganisation, a lost call is simply due again.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import Flag, auto
from typing import Final

from noria.childchain.hub.periods import Deadline, answer_end, answer_half, halt_start, window_end
from noria.childchain.messages import Batch
from noria.childchain.replica.chain import Replica
from noria.primitives.types import Address


class Duty(Flag):
    """The calls to the hub that a follower makes by itself."""

    NONE = 0
    CHALLENGE = auto()
    PROVE = auto()
    SLASH = auto()
    REFUND = auto()
    FINALIZE = auto()
    COLLECT = auto()
    HALT = auto()
    ESCAPE = auto()
    CHALLENGE_MISSING = auto()


OPERATOR_DUTIES: Final = Duty.PROVE | Duty.FINALIZE | Duty.COLLECT
_DEFENCE: Final = Duty.CHALLENGE | Duty.PROVE | Duty.SLASH | Duty.REFUND | Duty.COLLECT
WATCHER_DUTIES: Final = _DEFENCE | Duty.CHALLENGE_MISSING
LEAVER_DUTIES: Final = _DEFENCE | Duty.FINALIZE | Duty.HALT | Duty.ESCAPE
"""The challenge of a missing batch can lose its deposit, so a user must ask for it."""


@dataclass(frozen=True, slots=True)
class Action:
    """One call to the hub.

    Attributes
    ----------
    index
        The block's position in `batch`, or without a batch the first entry that waits.
    start
        The moment from which the call is due; None for at once.
    """

    duty: Duty
    batch: Batch | None = None
    index: int = 0
    start: Deadline | None = None

    def __str__(self) -> str:
        verb = str(self.duty.name).lower() if self.duty else "make the main chain mine a block"
        if self.batch is None:
            return verb
        if self.duty is Duty.FINALIZE:
            return f"{verb} batch {self.batch.n}"
        if self.duty is Duty.CHALLENGE_MISSING:
            return f"challenge the missing batch {self.batch.n}"
        return f"{verb} block {self.batch.first + self.index} of batch {self.batch.n}"


def challenges(replica: Replica, account: Address) -> Iterator[Action]:
    """Yield the challenges that no proof can answer, and the slashes that follow them.

    A true block without a proof is challenged too: its operator could undo it at any time in the window.
    """
    history = replica.history
    for fault in (replica.fault, replica.unprovable):
        if fault is None or not replica.can_be_removed(fault.batch):
            continue
        challenge = history.challenge(fault.batch, fault.index)
        if challenge is not None:
            yield Action(Duty.SLASH, fault.batch, fault.index, answer_end(replica.terms, challenge))
        elif not window_end(replica.terms, fault.batch).has_passed(history.head):
            yield Action(Duty.CHALLENGE, fault.batch, fault.index)
        else:
            # Too late for the right block, but any unanswered challenge removes the batch.
            other = next(each for each in history.each_open_challenge() if each.n == fault.batch.n)
            yield Action(Duty.SLASH, fault.batch, other.index, answer_end(replica.terms, other))
    for challenge in history.refundable(account):
        # The call needs the batch, which a snapshot may have skipped.
        if (batch := history.batch_by_hash(challenge.batch_hash)) is not None:
            yield Action(Duty.REFUND, batch, challenge.index)


def proofs(replica: Replica, account: Address) -> Iterator[Action]:
    """Yield the proofs for true batches, by deadline. Only the operator is paid in the first half."""
    safe_count = replica.safe_count
    batch = None
    doomed = replica.unprovable and (replica.unprovable.batch.n, replica.unprovable.index)
    for challenge in replica.history.each_open_challenge():
        if challenge.n > safe_count or (challenge.n, challenge.index) == doomed:
            continue
        if batch is None or batch.n != challenge.n:
            batch = replica.history.batch(challenge.n)
        is_own = batch is not None and batch.operator == account
        yield Action(
            Duty.PROVE, batch, challenge.index, None if is_own else answer_half(replica.terms, challenge)
        )


def finalisations(replica: Replica, until: int | None) -> Iterator[Action]:
    """Yield the true batches that are not final, in order, up to the first one with an open challenge."""
    history = replica.history
    last = replica.safe_count if until is None else min(until, replica.safe_count)
    for n in range(history.final_count() + 1, last + 1):
        batch = history.batch(n)
        if batch is None or history.open_challenge_count(batch):
            return
        yield Action(Duty.FINALIZE, batch, start=window_end(replica.terms, batch))


def exits(replica: Replica, account: Address, until: int | None) -> Iterator[Action]:
    """Yield the halt or the escape that brings the waiting entries below index `until` closer to a block."""
    history = replica.history
    taken = history.inbox_taken
    queued = history.queued_at(taken)
    if queued is None or (until is not None and taken >= until) or history.operator == account:
        return
    if history.operator is not None:
        yield Action(Duty.HALT, index=taken, start=halt_start(replica.terms, *queued))
    elif replica.safe_count == history.final_count() and history.batch(replica.safe_count + 1) is None:
        yield Action(Duty.ESCAPE, index=taken)
