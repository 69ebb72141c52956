"""The state of a child and of one account on it. The operator supplies only the price."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass

from noria.account.providers.network_access import ADVISORY_SECONDS
from noria.childchain.client.errors import OperatorFailed
from noria.childchain.client.history.choice import USUAL_HISTORY, HistoryChoice
from noria.childchain.client.holdings import Holdings
from noria.childchain.client.keepers.consent import read_roster
from noria.childchain.client.keepers.hearing import Hearing, hear_keepers
from noria.childchain.client.keepers.reports import KeeperReport
from noria.childchain.client.names import KnownChild
from noria.childchain.client.payments import reach_operator
from noria.childchain.client.session import Report, final_child
from noria.childchain.client.tokens import Token, Transfer, read_tokens
from noria.childchain.follower.waits import Wait, batch_wait, describe_missing, message_wait
from noria.childchain.hub.keepers import Roster
from noria.childchain.hub.limits import RATE_MAX
from noria.childchain.hub.prices import deposit_room
from noria.childchain.hub.views import read_total_locked
from noria.childchain.messages import Message
from noria.childchain.replica.chain import Replica
from noria.primitives.types import Address


@dataclass(frozen=True, slots=True)
class ChildStatus:
    """A child according to the main chain. Amounts are in wei.

    Attributes
    ----------
    price
        The operator's tip per gas, or None if it does not answer.
    fault
        Describes the first false batch, if there is one.
    true_since
        The first batch that this machine checks: 1, or the one after its snapshot.
    leave_seconds, forced_leave_seconds
        How long leaving takes if the operator cooperates, and if it is hostile and no queue builds up.
    rate, disk_bytes
        The gas per second that the child may commit, and the most that a follower must then store.
    balance, arriving
        The account's committed balance, and its deposits that wait in the inbox.
    withdrawals
        The account's unclaimed withdrawals, each with the seconds until it can be claimed.
    tokens, transfers
        The account's committed tokens from the main chain, in their smallest units, and those under way.
    keepers
        Those who hold a kept child's data, or None for an ordinary child.
    unchecked
        Describes a batch that no node supplies. The account's figures are then those before that batch.
    keeper_reports
        What the keepers, and the other nodes that this machine knows, have answered.
    suspicion
        Says that keepers report a false batch, which this machine cannot check. Deposits are refused.
    warnings
        Says that too few keepers answer, or that a report of a false batch is not confirmed.
    unread_withdrawals
        The number of old withdrawals among which only the child's nodes have looked for the account's.
    """

    number: int
    name: str | None
    chain_id: int
    url: str | None
    operator: Address | None
    bond: int
    locked: int
    deposit_room: int
    price: int | None
    batches: int
    final_batches: int
    last_batch_age_seconds: int | None
    waiting_entries: int
    open_challenges: int
    fault: str | None
    leave_seconds: int
    forced_leave_seconds: int
    account: Address
    balance: int
    arriving: int
    withdrawals: tuple[tuple[Message, int], ...]
    rate: int = RATE_MAX
    disk_bytes: int = 0
    tokens: tuple[tuple[Token, int], ...] = ()
    transfers: tuple[Transfer, ...] = ()
    true_since: int = 1
    keepers: Roster | None = None
    unchecked: str | None = None
    keeper_reports: tuple[KeeperReport, ...] = ()
    suspicion: str | None = None
    warnings: tuple[str, ...] = ()
    unread_withdrawals: int = 0


async def read_status(
    replica: Replica,
    child: KnownChild,
    account: Address,
    now: float,
    wanted: HistoryChoice = USUAL_HISTORY,
    report: Report = lambda _: None,
) -> ChildStatus:
    """Update the replica, hear any keepers, and describe the child at the Unix time `now`."""
    await replica.sync()
    access = replica.access
    hearing = Hearing()
    if (keepers := await read_roster(access, child.number)) is not None:
        hearing = await hear_keepers(access, child, keepers, wanted, report, replica.first_fault)
        await replica.sync()
    history = replica.history
    terms = replica.terms
    state = await final_child(access, child)
    holdings = Holdings(replica, account)
    last = history.last_batch
    fault = replica.first_fault or hearing.fault
    kept = keepers is not None
    room = deposit_room(terms, state, await read_total_locked(access, kept), kept=kept)
    takes_deposits = state.operator is not None and not (fault or replica.missing or hearing.suspicion)
    present = max(history.head.timestamp, int(now))

    def left(wait: Wait | None) -> int:
        return 0 if wait is None else max((wait.ends or 0) - present, 0)

    price = None
    tokens = await read_tokens(replica, account)
    soonest = latest = 0 if last is None else left(batch_wait(history, last.n))
    if state.operator is not None:
        soonest = max(soonest, terms.window_seconds)
        # A hostile operator can be removed after twice FORCE. Its last batch then needs WINDOW, and ANSWER if
        # it is challenged.
        latest = max(latest, 2 * terms.force_seconds + terms.window_seconds + terms.answer_seconds)
        with suppress(OperatorFailed, TimeoutError):
            async with (
                asyncio.timeout(ADVISORY_SECONDS),
                reach_operator(child, replica.engine.chain_id) as rpc,
            ):
                price = await rpc.asked_tip()
    return ChildStatus(
        number=child.number,
        name=child.name,
        chain_id=replica.engine.chain_id,
        url=child.url,
        operator=state.operator,
        bond=state.bond,
        locked=state.locked,
        deposit_room=room if takes_deposits else 0,
        price=price,
        batches=state.batches,
        final_batches=state.final,
        last_batch_age_seconds=None if last is None else present - last.time,
        waiting_entries=state.entries - state.inbox,
        open_challenges=history.open_challenge_count(),
        fault=None if fault is None else str(fault),
        leave_seconds=soonest,
        forced_leave_seconds=latest,
        account=account,
        balance=holdings.balance(),
        arriving=holdings.arriving(),
        withdrawals=tuple((each, left(message_wait(replica, each.index))) for each in holdings.unclaimed()),
        rate=replica.limits.rate,
        disk_bytes=replica.limits.disk_bytes(terms),
        tokens=tuple(tokens.balances.items()),
        transfers=tokens.transfers,
        true_since=replica.start_batch + 1,
        keepers=keepers,
        unchecked=None if replica.missing is None else describe_missing(replica),
        keeper_reports=hearing.reports,
        suspicion=hearing.suspicion,
        warnings=hearing.warnings,
        unread_withdrawals=len(replica.skipped_messages),
    )
