"""Carries one request or letter with a user's own money. Each step follows from the chains, so it can resume.

Only committed blocks count. The operator's word decides nothing but how long to wait.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, NoReturn

from noria._core import Transaction
from noria.bindings.access import CallReverted, ChainAccess, ParentAccess
from noria.bindings.execution_access import ExecutionAccess
from noria.bindings.portal.letters import MAIN
from noria.bindings.sending import TransactionReverted, TransactionSender
from noria.bindings.transactions import with_margin
from noria.bindings.unblocking_sender import parent_sender
from noria.childchain.client import forcing
from noria.childchain.client.claims import COMMIT_SECONDS, OPERATOR_FIRST_SECONDS, advance_claim
from noria.childchain.client.errors import ChildError
from noria.childchain.client.payments import reach_operator, send_payment, sign_payment
from noria.childchain.client.progress import Step
from noria.childchain.client.session import Report, Session
from noria.childchain.follower.service import LEAVER_DUTIES, Follower
from noria.childchain.follower.waits import Wait
from noria.childchain.hub.periods import force_end
from noria.childchain.operator.execution import ChildExecution
from noria.childchain.rules import MAX_ROOM
from noria.execution.system_contracts import PORTAL
from noria.portal.status import Action, Stage, Status
from noria.portal.steps import portal_call, reach_time
from noria.portal.tracking import locate
from noria.primitives.amounts import exact_amount
from noria.primitives.hexes import format_data
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, Address, Hash32

UNREPAID_MAX_WEI: Final = NOR // 50
"""A step that no budget or reward covers needs consent if it can cost more."""
_DOING: Final = {
    Action.RELAY: "relaying the request",
    Action.FORWARD: "forwarding the letter",
    Action.DELIVER: "delivering the letter",
    Action.RETRY: "repeating the callback",
    Action.EXPIRE: "ending the request",
}


async def deliver(
    session: Session,
    id: Hash32,
    *,
    gas: int | None = None,
    forced: bool = False,
    wait: bool = True,
    allow_loss: bool = False,
) -> Status:
    """Carry a request or letter until it is done, or has gone to another child. Raises `ChildError`.

    Parameters
    ----------
    gas
        The gas limit for repeating a callback, or for a token on the main chain. The default is an estimate.
    forced
        Never contact the operator, and do not wait for its courier.
    wait
        If False, return at the first wait that needs another party.
    allow_loss
        Also pay more than `UNREPAID_MAX_WEI` for a step that a courier skips.
    """
    delivery = _Delivery(session, id, gas, forced, allow_loss)

    async def advance(follower: Follower) -> Status | Wait | None:
        outcome = await delivery.advance(follower)
        return delivery.status if isinstance(outcome, Wait) and delivery.status and not wait else outcome

    delivery.is_patient = wait and not forced
    return await session.until(advance, LEAVER_DUTIES)


async def deliver_on_main(
    access: ParentAccess, key: PrivateKey, status: Status, report: Report, gas: int | None = None
) -> Status:
    """Take the step that is due for a request of the main chain, and return its new status."""
    if status.action is not None:
        await _call_main(access, parent_sender(access, key), status, MAIN, gas, report)
    return await locate(status.id, {MAIN: access}) or status


class _Delivery:
    def __init__(self, session: Session, id: Hash32, gas: int | None, forced: bool, allow_loss: bool) -> None:
        self._session, self._id, self._gas = session, id, gas
        self._is_forcing, self._allow_loss = forced, allow_loss
        self._sender = parent_sender(session.access, session.key)
        self._forced: tuple[Transaction, int | None] | None = None
        self._deadlines: dict[object, int] = {}
        self.status: Status | None = None
        self.is_patient = True
        """Whether the operator's courier may still take the next step first."""

    async def advance(self, follower: Follower) -> Status | Wait | None:
        session, child = self._session, self._session.child.number
        async with ChildExecution(session.replica.engine) as chain:
            self.status = status = await locate(
                self._id, {MAIN: session.access, child: ExecutionAccess(chain)}
            )
        if status is None:
            return await self._await_beginning(follower)
        if status.is_done or status.chain not in (MAIN, child):
            return status
        if self._forced is not None:
            if session.holdings.committed(self._forced[0].hash) is None:
                return await forcing.push(session, follower, *self._forced)
            # If it has reverted, another account was faster or the callback needs more gas.
            self._forced = None
        if status.stage is Stage.OUT_OF_SIGHT:
            return self._within("sight", 60, "searching", status.reason) or self._fail(status.reason)
        if status.message is not None:
            outcome = self._courier_first(status) or await advance_claim(
                session, follower, status.message.index
            )
            return outcome if isinstance(outcome, Wait) else None
        if status.letter is not None and status.chain == child:
            return await self._on_child(status) if status.action else await self._await_inbox(status)
        is_overdue = status.expires is not None and session.now() >= status.expires
        if is_overdue and status.action is not Action.FORWARD:
            return await self._on_child(replace(status, action=Action.EXPIRE))
        if status.action is None:
            if not status.is_covered or status.stage is Stage.NO_PANEL:
                self._fail(status.reason)
            return Wait("waiting for the answer", status.reason)
        return self._courier_first(status) or await self._on_main(status)

    async def _await_beginning(self, follower: Follower) -> Wait | None:
        """Wait for the batch with the transaction that begins it, if there can be one."""
        session = self._session
        if waiting := session.holdings.waiting():
            return await forcing.await_entry(session, follower, waiting[-1])
        if "batch" not in self._deadlines and not self._is_forcing and session.history.operator is not None:
            with suppress(ChildError):
                async with reach_operator(session.child, session.replica.engine.chain_id) as operator:
                    if await locate(self._id, {MAIN: session.access, session.child.number: operator}) is None:
                        self._deadlines["batch"] = 0
        wait = None if session.history.operator is None else self._await_batch("batch", "its block")
        return wait or self._fail(
            f"neither the main chain nor the batches of {session.child.label} have it: check the id and "
            "the child. A request gets a new id if the operator replaces its block"
        )

    async def _await_inbox(self, status: Status) -> Wait | None:
        """Wait for the operator. If it is late or gone, force the delivery at once, behind the letter."""
        session, history = self._session, self._session.history
        if (oldest := history.queued_at(history.inbox_taken)) is None:
            return Wait("waiting for the main chain", status.reason)
        deadline = force_end(history.terms, *oldest)
        if self._is_forcing or history.operator is None or session.has_passed(deadline):
            # Its room cannot be measured yet, and a hostile operator could delay a second try for a day.
            return await self._force(
                replace(status, action=Action.DELIVER), MAX_ROOM if history.operator else None
            )
        return Wait("waiting for the operator", status.reason, session.end_of(deadline))

    async def _on_main(self, status: Status) -> Wait | None:
        session = self._session
        if not status.is_covered and status.value > UNREPAID_MAX_WEI and not self._allow_loss:
            self._fail(f"{status.reason}. The next step takes up to {exact_amount(status.value)}: add --yes")
        if status.request and not await reach_time(session.access, self._sender, status.request.time):
            return Wait("waiting for the main chain", "its next block must reach the time of the request")
        try:
            await _call_main(
                session.access, self._sender, status, session.child.number, self._gas, session.report
            )
        except ChildError:
            if self._deadlines.setdefault(("refused", status.action), 0):
                raise
            self._deadlines["refused", status.action] = 1  # Perhaps another account was faster.
        return None

    async def _on_child(self, status: Status) -> Wait | None:
        """Give the operator one commit to run the call, and then force it."""
        session = self._session
        if self._is_forcing or session.history.operator is None or session.holdings.waiting():
            return await self._force(status)
        if status.action not in self._deadlines:
            if wait := self._courier_first(status):
                return wait
            try:
                await self._send_to_operator(status)
            except CallReverted:
                pass  # Its uncommitted blocks may have the call already.
            except ChildError as error:
                session.report(Step("forcing the transaction", str(error).partition("; `noria")[0]))
                self._is_forcing = True
                return None
        return self._await_batch(status.action, "the call, or it is forced") or await self._force(status)

    async def _send_to_operator(self, status: Status) -> None:
        session, data = self._session, portal_call(status, MAIN).data
        gas = await self._child_gas(status)
        async with reach_operator(session.child, session.replica.engine.chain_id) as operator:
            if status.action is not Action.EXPIRE:  # The clock of an idle child stands still.
                await operator.call(PORTAL, data, sender=session.key.address)
            session.report(Step(f"{_DOING[status.action or Action.DELIVER]} on {session.child.label}"))
            sign = partial(sign_payment, operator, session.key, PORTAL, 0, data)
            await send_payment(operator, await sign(gas=gas), sign)

    async def _force(self, status: Status, room: int | None = None) -> Wait | None:
        session = self._session
        if ("forced", status.action) in self._deadlines:
            self._fail(f"the forced transaction reverted, and {status.reason}")
        self._deadlines["forced", status.action] = 0
        data, gas = portal_call(status, MAIN).data, await self._child_gas(status)
        self._forced = (forcing.sign_forced(session, PORTAL, 0, data, gas), room)
        await forcing.enqueue(session, *self._forced)
        return None

    async def _child_gas(self, status: Status) -> int:
        if status.action is not Action.RETRY:
            return portal_call(status, MAIN).gas
        async with ChildExecution(self._session.replica.engine) as chain:
            return min(
                await _gas(ExecutionAccess(chain), self._session.key.address, status, MAIN, self._gas),
                forcing.MAX_GAS,
            )

    def _courier_first(self, status: Status) -> Wait | None:
        """Let the operator's courier act, until it misses one step. A race would cost the loser gas."""
        session = self._session
        is_its_work = status.is_covered and status.action not in (None, Action.FINALIZE, Action.RETRY)
        if not self.is_patient or not is_its_work or (status.expires and session.now() >= status.expires):
            return None
        seconds = OPERATOR_FIRST_SECONDS + 2 * session.history.terms.block_seconds
        wait = self._within(("courier", status.action), seconds, "waiting for the courier", status.reason)
        self.is_patient = wait is not None and session.history.operator is not None
        return wait if self.is_patient else None

    def _await_batch(self, key: object, what: str) -> Wait | None:
        seconds = min(COMMIT_SECONDS, self._session.replica.limits.lag_seconds)
        return self._within(key, seconds, "waiting for a batch", f"the operator must commit {what}")

    def _within(self, key: object, seconds: int, step: str, reason: str) -> Wait | None:
        """Return a wait for so many seconds after the first call with this key."""
        due = self._deadlines.setdefault(key, (now := self._session.now()) + seconds)
        return Wait(step, reason, due) if now < due else None

    def _fail(self, reason: str) -> NoReturn:
        raise ChildError(f"cannot deliver {format_data(self._id)}: {reason}")


async def _call_main(
    access: ChainAccess,
    sender: TransactionSender,
    status: Status,
    child: int,
    gas: int | None,
    report: Report,
) -> None:
    data, value, _ = portal_call(status, child)
    gas = await _gas(access, sender.address, status, child, gas)
    report(Step(f"{_DOING[status.action or Action.DELIVER]} on the main chain"))
    try:
        await sender.send_call(PORTAL, data, value, gas=gas)
    except TransactionReverted as error:
        raise ChildError(f"{error}: run the command again") from None


async def _gas(access: ChainAccess, sender: Address, status: Status, child: int, chosen: int | None) -> int:
    """Try a step and return its gas limit. A repetition reverts unless the callback succeeds."""
    is_token = status.kind == "tokens"
    if chosen is not None and (status.action is Action.RETRY or is_token):
        return chosen
    data, value, least = portal_call(status, child)
    try:
        needed = await access.estimate_gas(sender, PORTAL, data, value)
    except CallReverted as error:
        raise ChildError(
            f"{_DOING[status.action or Action.DELIVER]} fails: {error.reason}. Nothing is lost: run the "
            "command again when the cause is gone"
        ) from None
    if is_token and needed > least:  # Anybody can send the user a token that burns gas.
        raise ChildError(
            f"the token needs unusually much gas: to pay for it, run `{status.command()} --gas {needed}`"
        )
    return max(with_margin(needed, data), least)
