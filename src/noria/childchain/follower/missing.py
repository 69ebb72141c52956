"""When to challenge a kept batch whose blocks no node supplies.

If every copy of a batch is lost, nobody can build on it, and it locks all of the child's money once it is
final. Nobody can prove it either, so a challenge removes it, and users leave with the state before it.

A follower cannot tell a lost batch from one that it fails to reach, or that is withheld. If somebody proves
the block, the challenger loses its deposit, and the operator gets half. An operator and its signers can
therefore earn money by withholding. Three rules limit that:

- A watcher makes at most one such challenge in each window's length, on each child. The hub's history holds
  the last one, so a restart or a new disk changes nothing. Only the account's own challenges count, or a
  stranger could switch all watchers off.
- A watcher first keeps asking for half of the time that remains. So it pays nothing for a keeper's outage, or
  for a first failure after its own.
- Watchers choose the same block, which the hub lets only one of them challenge. They leave a batch alone
  once a proof has shown, in the second half of its window, that somebody has it.

The operator and its signers can use up a watcher's challenge, and then withhold a batch that it must let
pass. That gains them nothing, because they can also prove that batch and go on withholding it. The challenge
protects against accidents only.
"""

from __future__ import annotations

from typing import Final

from noria.childchain.follower.duties import Action, Duty
from noria.childchain.hub.events import Challenged
from noria.childchain.hub.periods import Deadline, answer_end, window_end
from noria.childchain.hub.prices import challenge_deposit
from noria.childchain.messages import Batch
from noria.childchain.parent import ParentHistory
from noria.primitives.amounts import short_amount
from noria.primitives.times import format_time
from noria.primitives.types import Address

CHALLENGE_OPTION: Final = "--challenge-missing (challenge_missing=True)"
MARGIN_SHARE: Final = 8
"""A watcher's patience ends when an eighth of the window is left, so that the challenge gets a block."""
RETRY_SHARE: Final = 1_000
"""Even then it asks again for a thousandth of the window, which is ten minutes on the main network. Every
watcher that starts from a snapshot meets batches of that age, and one failed request must cost it nothing."""


def removal(history: ParentHistory, batch: Batch, account: Address, missed_at: int) -> Action | None:
    """Return a watcher's next call against a batch that it has lacked since the Unix time `missed_at`."""
    terms = history.terms
    if (challenge := open_challenge(history, batch)) is not None:
        return Action(Duty.SLASH, batch, challenge.index, answer_end(terms, challenge))
    half = batch.time + terms.window_seconds // 2
    index = block_to_challenge(history, batch)
    if index is None or any(each.time >= half for each in history.challenges_to(batch)):
        return None
    end = window_end(terms, batch).time
    margin_start = end - terms.window_seconds // MARGIN_SHARE
    retries_end = missed_at + terms.window_seconds // RETRY_SHARE
    patience_end = min((missed_at + end) // 2, max(margin_start, retries_end))
    start = max(patience_end, _next_challenge_time(history, account))
    # A window also needs blocks, so it can be open after its time. But nobody should wait for that.
    if start >= end and start > history.head.timestamp:
        return None
    return Action(Duty.CHALLENGE_MISSING, batch, index, Deadline(start, 0))


def open_challenge(history: ParentHistory, batch: Batch) -> Challenged | None:
    """Return the challenge that can remove a batch first."""
    return next((each for each in history.each_open_challenge() if each.batch_hash == batch.hash), None)


def block_to_challenge(history: ParentHistory, batch: Batch) -> int | None:
    """Return the position of the last block that can be challenged. The last one's proof covers the roots."""
    if window_end(history.terms, batch).has_passed(history.head):
        return None
    taken = {each.index for each in history.challenges_to(batch)}
    return next((index for index in reversed(range(batch.count)) if index not in taken), None)


def _next_challenge_time(history: ParentHistory, account: Address) -> int:
    """Return the Unix time from which a watcher may challenge a missing batch.

    It lies within the window of every batch that was committed after the account's last challenge.
    """
    last = history.last_challenge_by(account)
    return 0 if last is None else last.time + history.terms.window_seconds


def describe_deadline(history: ParentHistory, batch: Batch) -> str:
    """Say until when a missing batch can be removed, and how."""
    if (challenge := open_challenge(history, batch)) is not None:
        due = _moment(history, answer_end(history.terms, challenge))
        return f"A challenge removes the batch unless somebody proves it before {due}"
    if block_to_challenge(history, batch) is None:
        return "No challenge can remove the batch any more"
    end = _moment(history, window_end(history.terms, batch))
    deposit = short_amount(challenge_deposit(history.head.base_fee))
    proven = "Somebody has had them, and has answered a challenge. " if history.challenges_to(batch) else ""
    return (
        f"{proven}If they are lost, only a challenge before {end} saves the child's money: run `noria child "
        f"leave` with {CHALLENGE_OPTION}. That undoes this batch and all later ones, or costs {deposit} if "
        "somebody proves it"
    )


def _moment(history: ParentHistory, deadline: Deadline) -> str:
    if history.head.timestamp >= deadline.time and history.head.number < deadline.number:
        return f"main-chain block {deadline.number}"
    return format_time(deadline.time)
