"""Claims: the hub pays out the messages of final batches."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from noria.bindings.access import CallReverted, TransactionResult
from noria.bindings.sending import TransactionReverted
from noria.childchain.client.entries import entry_price, pay_entry, try_free
from noria.childchain.client.errors import ClaimRefused, OperatorFailed
from noria.childchain.client.forcing import await_entry
from noria.childchain.client.names import NUMBERS
from noria.childchain.client.payments import reach_operator
from noria.childchain.client.progress import Step
from noria.childchain.client.session import BaseSession, Session
from noria.childchain.follower.duties import LEAVER_DUTIES, Duty
from noria.childchain.follower.service import Follower
from noria.childchain.follower.waits import Wait, message_wait
from noria.childchain.hub.calls import claim_call
from noria.childchain.hub.periods import window_end
from noria.childchain.hub.views import is_kept, read_child
from noria.childchain.messages import Message
from noria.childchain.replica.chain import EntryOutcome
from noria.execution.system_contracts import PORTAL
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.times import format_duration
from noria.primitives.types import Hash32

OPERATOR_FIRST_SECONDS: Final = 8
"""An operator finalises its own batches. A user who raced it would pay for calls that revert."""
COMMIT_SECONDS: Final = 3600
"""An honest operator commits within this time, or sooner if the hub refuses such old blocks."""


@dataclass(frozen=True, slots=True)
class Claim:
    """A withdrawal that the hub has paid out in the main chain's `transaction`.

    If it `is_redirected`, the hub paid on the main chain although the message names a child. Either no child
    had that number, or the source or the target is the `kept_child`.
    """

    message: Message
    transaction: Hash32
    is_redirected: bool = False
    kept_child: int | None = None

    def __str__(self) -> str:
        message = self.message
        is_on_child = _names_child(message) and not self.is_redirected
        place = f"in the inbox of child {message.chain}" if is_on_child else "on the main chain"
        cause = f", because no child had the number {message.chain}" if self.is_redirected else ""
        if self.kept_child is not None:
            cause = f", and not on child {message.chain}, because child {self.kept_child} has keepers"
        return f"{exact_amount(message.value)} arrived {place} for {checksum_address(message.to)}{cause}"


async def read_claim(session: BaseSession, message: Message, transaction: Hash32) -> Claim:
    """Find out where the main chain's `transaction` has paid a message."""
    if not _names_child(message):
        return Claim(message, transaction)
    if message.chain not in NUMBERS or (target := await read_child(session.access, message.chain)) is None:
        return Claim(message, transaction, is_redirected=True)
    for child in (session.child.number, message.chain):
        if await is_kept(session.access, child):
            return Claim(message, transaction, is_redirected=True, kept_child=child)
    paid = await session.access.result(transaction)
    return Claim(message, transaction, is_redirected=paid is not None and paid.block_number < target.created)


def _names_child(message: Message) -> bool:
    """`Portal` puts a letter's hash in place of the chain."""
    return message.chain != 0 and message.sender != PORTAL


async def claim(session: Session, index: int | None = None, *, wait: bool = False) -> list[Claim]:
    """Claim one withdrawal, by default all of the account's. Raise `ClaimRefused` if none can be paid."""
    await session.replica.sync()
    check_index(session, index)
    if index is not None and (paid := session.history.claimed_in(index)) is not None:
        raise ClaimRefused(f"withdrawal {index} was already claimed in 0x{paid.hex()}")
    if index is not None:
        await session.read_skipped(index)
    has_forced = wait and index is None and await await_inbox(session)
    if wait and not has_forced:
        await _await_batch(session, index)
    if index is None and not session.holdings.unclaimed():
        await session.read_skipped()
    indices = [each.index for each in session.holdings.unclaimed()] if index is None else [index]
    if not indices:
        if has_forced:
            return []
        raise _missing(session, f"unclaimed withdrawal of {checksum_address(session.key.address)}")
    return await claim_each(session, indices, lambda each: claim_message(session, each, wait))


def check_index(session: BaseSession, index: int | None) -> None:
    """Raise `ClaimRefused` if no withdrawal can have this number."""
    if index is not None and not 0 <= index < 2**63:
        raise ClaimRefused(f"{index} is not a withdrawal's number: {session.command('status')} lists them")


async def claim_each(
    session: BaseSession, indices: list[int], claim_one: Callable[[int], Awaitable[Claim]]
) -> list[Claim]:
    """Claim several messages. Refusals are only reported, unless no message is paid."""
    claims = []
    refusals = []
    for each in indices:
        try:
            claims.append(await claim_one(each))
        except ClaimRefused as refusal:
            refusals.append(refusal)
    for other in refusals if claims else refusals[1:]:
        session.report(Step(str(other)))
    if not claims:
        raise refusals[0]
    return claims


async def advance_claim(session: Session, follower: Follower, index: int) -> Claim | Wait | None:
    """Take the next step towards the payment of a message."""
    replica = session.replica
    child = session.child.number
    await session.read_skipped(index)
    if (proof := replica.message_proof(index)) is None:
        if replica.message(index) is not None:
            raise ClaimRefused(f"withdrawal {index} has a false outbox root: claim it after the next batch")
        raise _missing(session, f"withdrawal {index}")
    if (paid := session.history.claimed_in(index)) is not None:
        return await read_claim(session, proof.message, paid)
    if not proof.is_final:
        due = window_end(replica.terms, proof.batch).time + OPERATOR_FIRST_SECONDS
        if session.history.operator is None or session.now() >= due:
            follower.finalize_until = proof.batch.n
        return message_wait(replica, index)
    call = claim_call(child, proof.batch.n, proof.message, proof.path)
    try:
        result = await send_claim(session, proof.message, call)
    except (CallReverted, TransactionReverted) as error:
        await replica.sync()
        if session.history.claimed_in(index) is not None or replica.message_proof(index) != proof:
            return None  # Another account claimed it first, or the main chain has changed.
        raise unpayable(proof.message, error) from error
    return await read_claim(session, proof.message, result.transaction)


def unpayable(message: Message, revert: Exception) -> ClaimRefused:
    """Explain why the hub has reverted a claim with a valid proof."""
    return ClaimRefused(
        f"withdrawal {message.index} cannot be paid to {checksum_address(message.to)}: {revert}; claim it "
        "again when the recipient accepts payments"
    )


async def send_claim(session: BaseSession, message: Message, call: bytes) -> TransactionResult:
    """Send the `call` that claims a message, and pay for its entry if it goes into a long inbox."""
    action = f"claiming {'the letter' if message.sender == PORTAL else exact_amount(message.value)}"
    if (result := await try_free(session, action, call)) is not None:
        return result
    if (price := await entry_price(session, child=message.chain)) >= message.value:
        raise ClaimRefused(
            f"withdrawal {message.index} brings {exact_amount(message.value)}, but the long inbox of child "
            f"{message.chain} charges {exact_amount(price)} for it: claim it when that inbox is shorter"
        )
    return await pay_entry(session, action, call, price)


async def await_inbox(session: Session) -> bool:
    """Wait until the child has taken the account's forced transactions, and return whether it had any.

    They may be withdrawals, which can be claimed only afterwards.
    """

    async def advance(follower: Follower) -> bool | Wait | None:
        waiting = session.holdings.waiting()
        return await await_entry(session, follower, waiting[-1]) if waiting else True

    if entries := session.holdings.waiting():
        await session.until(advance, LEAVER_DUTIES)
    for each in entries:
        name = f"transaction 0x{each.transaction.hash.hex()}"
        if (ran := session.holdings.committed(each.transaction.hash)) is not None:
            session.report(Step(f"{name} {'ran' if ran.ok else 'reverted'} in block {ran.block_number}"))
        elif isinstance(outcome := session.replica.outcome(each.index), EntryOutcome):
            session.report(Step(f"{name} was left out", outcome.reason))
    return bool(entries)


def commit_due(session: BaseSession) -> int:
    """Return the time by which an honest operator commits the blocks that it has now."""
    return session.now() + min(COMMIT_SECONDS, session.limits.lag_seconds)


async def _await_batch(session: Session, index: int | None) -> None:
    """Give the operator its time to commit the blocks that it has, which may hold a new withdrawal."""
    replica = session.replica

    def is_futile() -> bool:
        return bool(replica.fault or replica.missing) or session.history.operator is None

    def is_found() -> bool:
        return bool(session.holdings.unclaimed()) if index is None else replica.message(index) is not None

    if is_futile() or (index is not None and is_found()):
        return
    latest = None
    with suppress(OperatorFailed):  # Its answer only decides how long to wait.
        async with reach_operator(session.child, replica.engine.chain_id) as operator:
            latest = (await operator.head()).number
    due = commit_due(session)

    async def advance(_: Follower) -> bool | Wait:
        is_committed = is_found() if latest is None else replica.safe.number >= latest
        if is_committed or is_futile() or session.now() >= due:
            return True
        return Wait("waiting for a batch", "the operator must commit a new withdrawal first", due)

    await session.until(advance, LEAVER_DUTIES)


async def claim_message(session: Session, index: int, wait: bool) -> Claim:
    """Claim one message, and finalise its batch if nobody else does."""

    async def advance(follower: Follower) -> Claim | Wait | None:
        outcome = await advance_claim(session, follower, index)
        if isinstance(outcome, Wait) and not wait:
            refuse_waiting(session, index, outcome)
        return outcome

    return await session.until(advance, LEAVER_DUTIES if wait else LEAVER_DUTIES & ~Duty.CHALLENGE)


def refuse_waiting(session: BaseSession, index: int, wait: Wait) -> None:
    """Raise `ClaimRefused` if a message must wait for a period that is not over."""
    if (left := (wait.ends or 0) - session.now()) > 0:
        raise ClaimRefused(
            f"withdrawal {index} is final in {format_duration(left)} ({wait.reason}): claim it then, "
            "or add --wait"
        )


def _missing(session: Session, what: str) -> ClaimRefused:
    """Explain why the true batches lack a withdrawal that the user expects."""
    found = f"{session.child.label} has no {what} in its batches"
    leave = session.command("leave")
    if session.replica.missing is not None:
        return ClaimRefused(
            f"it is unknown whether {session.child.label} has any {what}, because {session.replica.missing}"
        )
    if session.holdings.waiting():
        return ClaimRefused(f"{found}, but a forced transaction waits in its inbox: add --wait")
    if session.replica.fault is not None or session.history.operator is None:
        return ClaimRefused(
            f"{found}. If you made one, its batch is removed, false or missing: your money is still on "
            f"the child, and {leave} gets it out"
        )
    return ClaimRefused(
        f"{found}. A new one appears with the next batch; until then, or if its batch was removed, "
        f"your money is still on the child (see {session.command('status')})"
    )
