"""Gets a leaving user past a kept batch that no node supplies. ``follower/missing.py`` has the reasons."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from noria.bindings.access import CallReverted
from noria.bindings.sending import TransactionReverted
from noria.childchain.client.errors import StateUnknown
from noria.childchain.client.session import Session
from noria.childchain.follower.calls import BASE_FEE_MARGIN
from noria.childchain.follower.duties import LEAVER_DUTIES
from noria.childchain.follower.missing import block_to_challenge, open_challenge
from noria.childchain.follower.service import Follower
from noria.childchain.hub.calls import challenge_call
from noria.childchain.hub.periods import window_end
from noria.childchain.hub.prices import challenge_deposit
from noria.childchain.messages import Batch


@asynccontextmanager
async def past_missing_batch(session: Session, *, challenges: bool) -> AsyncIterator[None]:
    """Begin with a replica that lacks no batch, or raise `StateUnknown`.

    It waits for the outcome of anybody's challenge. With `challenges`, the account makes one at once. If a
    batch goes missing during a later wait, nobody is there to judge the cause, so it acts like a watcher.
    """
    await session.sync_patiently()
    session.challenges_missing = challenges
    try:
        if session.replica.missing is not None:
            await _await_outcome(session, session.replica.missing.batch)
        yield
    finally:
        session.challenges_missing = False


async def _await_outcome(session: Session, batch: Batch) -> None:
    history = session.history
    if open_challenge(history, batch) is None:
        index = block_to_challenge(history, batch)
        if not session.challenges_missing or index is None:
            raise session.unknown_state()
        await _challenge(session, batch, index)

    async def advance(_: Follower) -> bool:
        session.check_state_known()
        return True

    await session.until(advance, LEAVER_DUTIES)


async def _challenge(session: Session, batch: Batch, index: int) -> None:
    missing = session.replica.missing
    if session.has_passed(window_end(session.terms, batch)):
        raise StateUnknown(f"it is too late for a challenge, and {missing}")
    # A watcher's limit does not apply, because a deposit lost on one batch must not lock all money behind the
    # next. But a repeated command must not pay for every block of a batch that somebody withholds.
    if any(each.challenger == session.key.address for each in session.history.challenges_to(batch)):
        raise StateUnknown(
            f"{session.unknown_state()}. But this account has already lost a deposit on that batch, and "
            "risks no other deposit: any other account can challenge for you"
        )
    deposit = challenge_deposit(BASE_FEE_MARGIN * session.head.base_fee)
    action = f"challenging the missing batch {batch.n}"
    try:
        await session.call_hub(action, challenge_call(batch, index), deposit)
    except (CallReverted, TransactionReverted):
        await session.sync()
        if not any(each.index == index for each in session.history.challenges_to(batch)):
            raise  # Otherwise a watcher or another user was faster.
