"""Says why an entry, a message or a batch waits, and until when."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from noria.childchain.follower.duties import Action, Duty
from noria.childchain.follower.missing import describe_deadline
from noria.childchain.hub.periods import Deadline, answer_end, force_end, halt_start, window_end
from noria.childchain.parent import ParentHistory
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.checks import Fault

KEEPERS_STEP: Final = "waiting for the keepers"
"""No period of the hub ends this wait, so the caller must limit it."""


@dataclass(frozen=True, slots=True)
class Wait:
    """The present step of a longer process.

    Attributes
    ----------
    ends
        The latest expected end of the step, in Unix seconds on the main chain's clock. It allows for the
        blocks that a period still needs. None if no period applies: the step ends with a transaction.
    """

    step: str
    reason: str
    ends: int | None = None


def batch_wait(history: ParentHistory, n: int) -> Wait | None:
    """Return what keeps a batch from being final, or None if it is final."""
    if n <= history.final_count():
        return None
    batch = history.batch(n)
    if batch is None:
        return Wait(f"waiting for batch {n}", "it is not committed, or was removed")
    step = f"waiting for batch {n} to become final"
    window = window_end(history.terms, batch)
    challenge = history.last_open_challenge(n)
    if challenge is not None:
        ends = _ends(history, window, answer_end(history.terms, challenge))
        return Wait(step, f"batch {challenge.n} is challenged and must be proven", ends)
    if not window.has_passed(history.head):
        return Wait(step, "anyone may still challenge it", _ends(history, window))
    return Wait(f"finalising batch {n}", "its window is over, and this takes one transaction for each batch")


def entry_wait(replica: Replica, index: int) -> Wait | None:
    """Return what keeps an inbox entry from a true batch, or None if one has taken it."""
    history = replica.history
    if replica.outcome(index) is not None:
        return None
    own = history.queued_at(index)
    oldest = history.queued_at(history.inbox_taken)
    if own is None:
        return Wait("waiting for the main chain", f"entry {index} is not in the inbox")
    if replica.fault is not None:
        return _fault_wait(replica, replica.fault)
    if replica.missing is not None:
        return Wait(KEEPERS_STEP, describe_missing(replica))
    if oldest is None or index < history.inbox_taken:
        return Wait("checking the child's blocks", "a new batch has taken the entry")
    if history.operator is not None:
        halt = halt_start(history.terms, *oldest)
        if halt.has_passed(history.head):
            return Wait("removing the operator", "it has ignored the inbox for too long")
        if force_end(history.terms, *oldest).has_passed(history.head):
            return Wait("waiting to remove the operator", "it is late with the inbox", _ends(history, halt))
        ends = _ends(history, halt_start(history.terms, *own))
        return Wait("waiting for the operator", "it must take the entry or lose the child", ends)
    return batch_wait(history, replica.safe_count) or Wait(
        "executing the inbox on the main chain",
        f"the child has no operator, and the entry is number {index - history.inbox_taken + 1} in the queue",
    )


def message_wait(replica: Replica, index: int) -> Wait | None:
    """Return what keeps a message from being claimed, or None if the hub accepts its proof."""
    batch = replica.message_batch(index)
    doomed = replica.unprovable
    if batch is not None:
        if doomed and doomed.batch.n <= batch.n and replica.history.challenge(doomed.batch, doomed.index):
            return _fault_wait(replica, doomed)
        return batch_wait(replica.history, batch.n)
    if replica.fault is not None:
        return _fault_wait(replica, replica.fault)
    if replica.missing is not None:
        return Wait(KEEPERS_STEP, describe_missing(replica))
    if replica.history.operator is None:
        return Wait(
            "stopped", "no batch has the message and the child has no operator: run `noria child leave`"
        )
    return Wait("waiting for the operator", "it has not committed the message to the main chain yet")


def describe_missing(replica: Replica) -> str:
    """Say which batch the replica lacks, why, and until when that can be mended."""
    missing = replica.missing
    assert missing is not None
    return f"{missing}. {describe_deadline(replica.history, missing.batch)}"


def removal_wait(history: ParentHistory, action: Action) -> Wait:
    """Describe the wait for a follower's next call against a missing batch."""
    assert action.batch is not None
    assert action.start is not None
    ends = _ends(history, action.start)
    if action.duty is Duty.SLASH:
        step = f"waiting to remove batch {action.batch.n} and its operator"
        return Wait(step, "its blocks are missing, and it is challenged", ends)
    return Wait(f"waiting for the blocks of batch {action.batch.n}", "without them, it is challenged", ends)


def _fault_wait(replica: Replica, fault: Fault) -> Wait:
    history = replica.history
    batch = fault.batch
    if not replica.can_be_removed(batch):
        return Wait("stopped", f"nobody challenged it in time, but {fault}")
    challenge = history.challenge(batch, fault.index)
    if challenge is None:
        ends = _ends(history, window_end(history.terms, batch))
        return Wait(f"waiting for a challenge to batch {batch.n}", str(fault), ends)
    ends = _ends(history, answer_end(history.terms, challenge))
    return Wait(f"waiting to remove batch {batch.n} and its operator", str(fault), ends)


def _ends(history: ParentHistory, *deadlines: Deadline) -> int | None:
    left = [each.seconds_left(history.head) for each in deadlines if not each.has_passed(history.head)]
    return history.head.timestamp + max(left) if left else None
