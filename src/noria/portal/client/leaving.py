"""Leaving a child with an account's tokens as well as its money. It stores nothing, and needs no operator.

A `Letter` is the contracts' name for a cross-chain message.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from heapq import nlargest
from operator import attrgetter
from typing import Final, NamedTuple

from noria.bindings.access import CallReverted
from noria.bindings.portal.calls import send_token_call
from noria.bindings.portal.letters import MAIN
from noria.bindings.sending import TransactionReverted
from noria.childchain.client import leaving
from noria.childchain.client.claims import await_inbox
from noria.childchain.client.errors import ChildError
from noria.childchain.client.forcing import enqueue, sign_forced
from noria.childchain.client.keepers.missing_batches import past_missing_batch
from noria.childchain.client.progress import Step
from noria.childchain.client.session import Session
from noria.childchain.client.tokens import Token, TokenHoldings, Transfer, read_tokens
from noria.execution.system_contracts import PORTAL
from noria.portal.client.delivery import deliver
from noria.portal.client.tokens import SEND_TOKEN_GAS, provide_gas_money, refusal
from noria.primitives.types import Address

UNCHOSEN_MAX: Final = 20
"""The most balances and transfers taken out without being named. Each costs fees, and may be worthless."""


class Left(NamedTuple):
    """The result of `leave`: the money's departure, and the tokens that have arrived or stay."""

    departure: leaving.Departure
    arrived: list[Transfer]
    staying: list[tuple[Token, int]]


async def leave(
    session: Session,
    chosen: Sequence[Address] = (),
    *,
    allow_refused: bool = False,
    challenge_missing: bool = False,
) -> Left:
    """Take out the `chosen` tokens, by default all, and the money. Any token that stays is a problem.

    A token that would refuse the account on the main chain stays, unless `allow_refused` or the user agrees.
    `challenge_missing` risks a deposit to remove a kept batch that no node supplies.
    """
    async with past_missing_batch(session, challenges=challenge_missing):
        return await _take_all_out(session, chosen, allow_refused)


async def _take_all_out(session: Session, chosen: Sequence[Address], allow_refused: bool) -> Left:
    account = session.key.address
    problems = []
    failed = set[bytes]()

    async def read() -> TokenHoldings:
        await session.replica.sync()
        session.check_state_known()
        return await read_tokens(session.replica, account)

    async def under_way(target: int) -> list[Transfer]:
        """Return the account's own transfers, and the largest that others have sent it."""
        found = [
            each
            for each in (await read()).transfers
            if each.target == target and each.token.address in wanted and each.id not in failed
            if target == MAIN or each.recipient == account
        ]
        gifts = nlargest(
            UNCHOSEN_MAX, (each for each in found if each.sender != account), attrgetter("amount")
        )
        return [each for each in found if each.sender == account] + gifts

    async def complete(transfer: Transfer) -> bool:
        try:
            await deliver(session, transfer.id, forced=True)
        except (ChildError, CallReverted, TransactionReverted) as error:
            problems.append(f"{transfer} did not arrive: {error}")  # One token must not hold up the others.
            failed.add(transfer.id)
        return transfer.id not in failed

    async def may_leave(token: Token, amount: int) -> bool:
        if token not in decided:
            danger = None if allow_refused else await refusal(session, token, PORTAL, account, amount)
            decided[token] = danger is None or await session.agrees(
                f"{danger}, so it would be stuck. Send anyway?"
            )
            if not decided[token]:
                problems.append(
                    f"{danger}, so it stays on the child: withdraw it with --to, or insist with --yes"
                )
        return decided[token]

    decided: dict[Token, bool] = {}
    held = await read()
    wanted = {held.find(each).address for each in chosen} or {each.address for each, _ in held.staying}
    if not chosen and len(held.staying) > UNCHOSEN_MAX:
        problems.append(
            f"{len(held.staying)} balances and transfers cost a fee each: choose tokens with --token"
        )
        wanted.clear()
    # The operator can run a transaction that it held back, and so change a balance or use up a nonce.
    for _ in range(leaving.TRIES_MAX if wanted else 0):
        await await_inbox(session)
        for each in await under_way(session.child.number):
            await complete(each)
        held = await read()
        due = [each for each in held.balances if each.address in wanted]
        if not (due := [each for each in due if await may_leave(each, held.balances[each])]):
            break
        await provide_gas_money(session)
        for token in due:
            session.report(
                Step(f"withdrawing {token.format(held.balances[token])} from {session.child.label}")
            )
            call = send_token_call(MAIN, held.local[token], account, held.balances[token])
            await enqueue(session, sign_forced(session, PORTAL, 1, call, SEND_TOKEN_GAS))
            await session.replica.sync()
    leaves = await under_way(MAIN)
    departure = await leaving.take_money_out(session)
    arrived = [each for each in leaves if await complete(each)]
    if (staying := (await read()).staying) and not problems:
        problems.append(f"tokens stay behind: run {session.command('leave')} again to take them out")
    return Left(replace(departure, problems=(*departure.problems, *problems)), arrived, staying)
