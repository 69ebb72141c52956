"""Leaving a child with all of an account's money.

It never needs the operator and stores nothing: each step follows from the main chain, so any machine with the
key can continue after an interruption.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from noria.childchain.client.claims import Claim, advance_claim, read_claim
from noria.childchain.client.entries import entry_price
from noria.childchain.client.errors import ClaimRefused, LeftOut
from noria.childchain.client.forcing import USUAL_ROOM, await_entry, enqueue, sign_forced
from noria.childchain.client.history.old_withdrawals import ALL_OPTION, describe_skipped
from noria.childchain.client.keepers.missing_batches import past_missing_batch
from noria.childchain.client.progress import Step
from noria.childchain.client.session import Session
from noria.childchain.client.tokens import read_tokens
from noria.childchain.client.withdrawals import SEND_GAS
from noria.childchain.follower.duties import LEAVER_DUTIES
from noria.childchain.follower.service import Follower
from noria.childchain.follower.waits import Wait
from noria.childchain.hub.calls import send_call
from noria.childchain.hub.periods import answer_end
from noria.childchain.hub.prices import force_fee
from noria.childchain.replica.chain import EntryOutcome
from noria.childchain.rules import MAX_ROOM
from noria.execution.system_contracts import GATEWAY
from noria.primitives.amounts import format_amount
from noria.primitives.types import Wei

SWEEPS_MAX: Final = 3
"""Most successful withdrawals in one run. An account that keeps receiving payments is never empty."""
TRIES_MAX: Final = 3
"""Most withdrawals with the same nonce in one run."""
RESERVE_WEI: Final = 10**9
"""Stays on the child as gas for forced calls. Getting it back there would cost a fee."""


@dataclass(frozen=True, slots=True)
class Departure:
    """The result of leaving.

    Attributes
    ----------
    claims
        The withdrawals that this run has seen paid out.
    remaining
        The balance that stays on the child.
    problems
        Why money stays that would be worth withdrawing; empty if none does.
    doubt
        Why an old withdrawal could be unclaimed although no problem is known, and how to find out.
    """

    claims: tuple[Claim, ...]
    remaining: Wei
    problems: tuple[str, ...]
    doubt: str | None = None


async def leave(session: Session, *, challenge_missing: bool = False) -> Departure:
    """Withdraw the balance and the waiting deposits, and claim all withdrawals.

    A kept batch that no node supplies raises `StateUnknown`, unless it is challenged. `challenge_missing`
    risks the deposit for that.
    """
    async with past_missing_batch(session, challenges=challenge_missing):
        return await take_money_out(session)


async def take_money_out(session: Session) -> Departure:
    """Do the work of `leave`, for a caller that has dealt with a missing batch."""
    departure = await session.until(_LeaveProcedure(session).advance, LEAVER_DUTIES)
    return await _account_for_skipped(session, departure)


async def _account_for_skipped(session: Session, departure: Departure) -> Departure:
    """Never take the nodes' word that an account has nothing, and otherwise say what they could hide."""
    if not (skipped := session.replica.skipped_messages):
        return departure
    account = session.key.address
    if departure.claims or departure.problems or (await read_tokens(session.replica, account)).staying:
        return replace(departure, doubt=describe_skipped(len(skipped), session.command("status", ALL_OPTION)))
    await session.read_skipped()
    return await session.until(_LeaveProcedure(session).advance, LEAVER_DUTIES)


class _LeaveProcedure:
    """One run of `leave`, which repeats `advance` until all of the account's money is on the main chain.

    A *sweep* is a forced withdrawal of the whole balance. The run sweeps, waits until the inbox has none of
    the account's transactions, and claims the withdrawals.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._holdings = session.holdings
        self._sweeps: list[tuple[int, bytes]] = []
        """Nonce and hash of each withdrawal that this run has forced."""
        self._seen: set[int] = set()
        self._refused: dict[int, str] = {}
        self._is_sweeping = True

    async def advance(self, follower: Follower) -> Departure | Wait | None:
        session = self._session
        session.check_state_known()
        waiting = self._holdings.waiting()
        unclaimed = [each.index for each in self._holdings.unclaimed()]
        # Withdrawals that arrive after the last sweep must not keep the account waiting for ever.
        if self._is_sweeping:
            self._seen.update(unclaimed)
        self._is_sweeping = bool(waiting)
        if not waiting and await self._has_money() and self._committed_sweeps() < SWEEPS_MAX:
            self._is_sweeping = True
            await self._sweep()
            return None
        wait = None
        if due := [index for index in unclaimed if index in self._seen and index not in self._refused]:
            try:
                outcome = await advance_claim(session, follower, due[0])
            except ClaimRefused as refusal:
                self._refused[due[0]] = str(refusal)
                return None
            if not isinstance(outcome, Wait):
                return None
            wait = outcome
        if waiting:
            return await await_entry(session, follower, waiting[-1])
        return wait or self._own_challenge() or await self._finish(follower)

    async def _has_money(self) -> bool:
        """Return whether the balance is worth the fee for forcing."""
        return self._holdings.spendable() > await entry_price(self._session, USUAL_ROOM)

    def _committed_sweeps(self) -> int:
        return sum(self._holdings.committed(each) is not None for _, each in set(self._sweeps))

    async def _sweep(self) -> None:
        session = self._session
        room = None
        reason = "the main chain dropped it"
        if forced := self._holdings.forced():
            outcome = session.replica.outcome(forced[-1].index)
            if isinstance(outcome, EntryOutcome) and outcome.left_out is not None:
                room = MAX_ROOM if outcome.left_out == "room" else None
                reason = outcome.reason
                session.report(Step("the last forced transaction was left out", reason))
        # An operator can use up a nonce only with a transaction that this account has signed, so retries end.
        nonce = self._holdings.next_nonce()
        if sum(used == nonce for used, _ in self._sweeps) >= TRIES_MAX:
            raise LeftOut(
                f"the withdrawal failed {TRIES_MAX} times: {reason}; check {session.command('status')}, then "
                "leave again"
            )
        amount = self._holdings.spendable() - RESERVE_WEI
        session.report(Step(f"withdrawing {format_amount(amount)} from {session.child.label}"))
        transaction = sign_forced(session, GATEWAY, amount, send_call(0, session.key.address), SEND_GAS)
        await enqueue(session, transaction, room)
        self._sweeps.append((nonce, transaction.hash))

    def _own_challenge(self) -> Wait | None:
        session = self._session
        history = self._session.history
        for challenge in history.each_open_challenge():
            if challenge.challenger == session.key.address:
                ends = session.end_of(answer_end(history.terms, challenge))
                reason = "its deposit returns when the operator's time for a proof is over"
                return Wait("waiting for your challenge", reason, ends)
        return None

    async def _finish(self, follower: Follower) -> Departure | Wait:
        session = self._session
        await follower.settle()  # Collects what the hub owes for escapes and challenges.
        session.check_state_known()
        claims = [
            await read_claim(session, message, paid)
            for index in sorted(self._seen)
            if (message := session.replica.message(index)) and (paid := session.history.claimed_in(index))
        ]
        problems = list(self._refused.values())
        is_unclaimed = any(each.index not in self._refused for each in self._holdings.unclaimed())
        if is_unclaimed or await self._has_money():
            problems.append(f"more money has arrived meanwhile: run {session.command('leave')} again")
        elif self._holdings.spendable() > force_fee(USUAL_ROOM, session.history.head.base_fee):
            problems.append(
                f"the inbox is long, so forcing costs {format_amount(await entry_price(session, USUAL_ROOM))}"
                f", which is more than the balance: run {session.command('leave')} again when it is shorter"
            )
        return self._own_challenge() or Departure(tuple(claims), self._holdings.spendable(), tuple(problems))
