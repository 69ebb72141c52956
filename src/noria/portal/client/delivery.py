"""Carries one request or letter with a user's own money. Each step follows from the chains, so it can resume.

Only committed blocks count. The operator's word decides nothing but how long to wait.

A `Letter` is the contracts' name for a cross-chain message.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, NoReturn

from noria._core import Transaction
from noria.bindings.access import CallReverted, ChainAccess, ParentAccess
from noria.bindings.execution_access import ExecutionAccess
from noria.bindings.portal.calls import take_call
from noria.bindings.portal.letters import MAIN, Letter, Tokens
from noria.bindings.portal.views import has_repairs
from noria.bindings.sending import TransactionReverted, TransactionSender
from noria.bindings.transactions import with_margin
from noria.bindings.unblocking_sender import parent_sender
from noria.childchain.client import forcing
from noria.childchain.client.claims import COMMIT_SECONDS, OPERATOR_FIRST_SECONDS, advance_claim
from noria.childchain.client.errors import ChildError, NoRoom
from noria.childchain.client.keepers.consent import check_consent
from noria.childchain.client.keepers.hearing import reported_theft
from noria.childchain.client.names import known_children
from noria.childchain.client.payments import reach_operator, send_payment, sign_payment
from noria.childchain.client.progress import Step
from noria.childchain.client.session import Report, Session
from noria.childchain.client.tokens import Transfer, read_tokens
from noria.childchain.follower.duties import LEAVER_DUTIES
from noria.childchain.follower.service import Follower
from noria.childchain.follower.waits import Wait
from noria.childchain.hub.periods import force_end
from noria.childchain.operator.execution import ChildExecution
from noria.childchain.rules import MAX_PROOF_BYTES, MAX_ROOM
from noria.execution.system_contracts import PORTAL
from noria.portal.client.search import IDS_MAX, named_ids
from noria.portal.diagnosis import UPGRADE, callback_problem, explain, most_takeable, release_problem
from noria.portal.records import ReplicaAccess, lacks_logs
from noria.portal.relayer.resending import can_resend, resend, resend_price
from noria.portal.status import Action, Stage, Status
from noria.portal.steps import portal_call, reach_time
from noria.portal.tracking import locate, locate_all, locate_forwarded
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import OperationError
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
    take: str | None = None,
    letter_hash: Hash32 | None = None,
    keepers_hash: Hash32 | None = None,
) -> Status:
    """Carry a request or letter until it is done, or has gone to another child. Raises `ChildError`.

    Parameters
    ----------
    id
        The id, or the hash of a transaction with only this request or letter.
    gas
        The gas limit for repeating a callback, or for a token on the main chain. The default is an estimate.
    forced
        Never contact the operator, and do not wait for its message relayer.
    wait
        If False, return at the first wait that needs another party.
    allow_loss
        Also pay more than `UNREPAID_MAX_WEI` for a step that a message relayer skips, resend an answer whose
        callback uses too much state, and give up what `take` leaves, all without a question.
    take
        An amount such as ``"12.4"``. If the whole of the account's tokens cannot be released, take so many,
        and give up the rest.
    letter_hash
        Carry exactly this message from another child. Otherwise, only what is shown to own the id is carried.
    keepers_hash
        The keepers that the user trusts. Relaying a kept child's request needs it, as it is repaid there.
    """
    delivery = _Delivery(session, id, letter_hash, gas, forced, allow_loss, take, keepers_hash)

    async def advance(follower: Follower) -> Status | Wait | None:
        try:
            outcome = await delivery.advance(follower)
        except NoRoom:
            await delivery.lighten()
            return None
        if isinstance(outcome, Wait) and not wait:
            outcome = delivery.status or outcome
        return await delivery.explained(outcome) if isinstance(outcome, Status) else outcome

    delivery.is_patient = wait and not forced
    return await session.until(advance, LEAVER_DUTIES)


async def complete_transfer(session: Session, transfer: Transfer, *, forced: bool = False) -> Status:
    """`deliver` tokens that were just sent. It first reports how to continue after an interruption."""
    command = transfer.command(session.child.reference)
    session.report(Step(f"sent {transfer}", f"after an interruption, continue with {command}"))
    return await deliver(session, transfer.id, forced=forced)


async def child_concerned(main: ParentAccess, id: Hash32) -> int | Status:
    """Return the number of the child that an id or a transaction concerns, or the status if there is none."""
    found = await locate_all(await _only_id(id, {MAIN: main}), {MAIN: main})
    known = known_children(main.genesis_root)
    # The id's owner may still be on the user's child, while the main chain has only a copy.
    if len(found) == 1 and (found[0].is_proven or len(known) != 1):
        return found[0].chain or found[0].home or found[0]
    if len(known) == 1:
        return known[0].number
    problem = "has several letters with" if found else "does not know"
    raise OperationError(f"the main chain {problem} this id: name its child with --child")


async def _only_id(key: Hash32, chains: Mapping[int, ChainAccess]) -> Hash32:
    """Return the id that a user means. Each delivery costs money, so the user chooses among several."""
    ids = await named_ids(key, chains)
    if len(ids) > 1:
        raise OperationError(
            f"the transaction has {len(ids)} requests and letters: deliver each by its id: "
            + ", ".join(map(format_data, ids[:IDS_MAX]))
        )
    return ids[0]


async def deliver_on_main(
    access: ParentAccess, key: PrivateKey, status: Status, report: Report, gas: int | None = None
) -> Status:
    """Take the step that is due for a request of the main chain, and return its new status."""
    if status.action is not None:
        await _call_main(access, parent_sender(access, key), status, MAIN, gas, report)
    return await explain(await locate(status.id, {MAIN: access}) or status, {MAIN: access})


class _Delivery:
    """The state of one `deliver` call, which `advance` moves on by one step at a time.

    It remembers only what this call has tried and how long it has waited. The rest is read from the chains
    each time.
    """

    def __init__(
        self,
        session: Session,
        id: Hash32,
        letter_hash: Hash32 | None,
        gas: int | None,
        forced: bool,
        allow_loss: bool,
        take: str | None,
        keepers_hash: Hash32 | None,
    ) -> None:
        self._session = session
        self._id = id
        self._letter_hash = letter_hash
        self._gas = gas
        self._is_forcing = forced
        self._allow_loss = allow_loss
        self._take = take
        self._keepers_hash = keepers_hash
        self._too_heavy: set[Action] = set()
        """The calls on the child that use too much state."""
        self._has_resent = False
        self._last_action: Action | None = None
        self._sender = parent_sender(session.access, session.key)
        self._forced: tuple[Transaction, int | None] | None = None
        self._deadlines: dict[object, int] = {}
        # Each action gets one more try after a refusal on the main chain, and is forced at most once.
        self._refused_actions: set[Action | None] = set()
        self._forced_actions: set[Action | None] = set()
        self.status: Status | None = None
        self.is_patient = True
        """Whether the operator's message relayer may still take the next step first."""

    async def advance(self, follower: Follower) -> Status | Wait | None:
        """Take the next step. Return the final status, a reason to wait, or None to be called again."""
        session = self._session
        child = self._session.child.number
        async with ChildExecution(session.replica.engine) as chain:
            found = await self._locate({MAIN: session.access, child: ReplicaAccess(chain, session.replica)})
        self.status = status = next((each for each in found if each.is_proven or self._letter_hash), None)
        if status is None or (status.message is None and not status.is_done and status.chain == child):
            session.check_state_known()
        if status is None:
            return await self._await_beginning(follower, found)
        if status.is_done or status.chain not in (MAIN, child):
            return status
        if self._has_resent and status.action is Action.RETRY:
            return status  # The callback is as heavy as before.
        if self._forced is not None:
            if session.holdings.committed(self._forced[0].hash) is None:
                return await forcing.push(session, follower, *self._forced)
            # If it has reverted, another account was faster or the callback needs more gas.
            self._forced = None
        if status.stage is Stage.OUT_OF_SIGHT:
            return self._within("sight", 60, "searching", status.reason) or self._fail(status.reason)
        if status.message is not None:
            outcome = self._relayer_first(status) or await advance_claim(
                session, follower, status.message.index
            )
            return outcome if isinstance(outcome, Wait) else None
        if status.letter is not None and status.chain == child and status.action not in self._too_heavy:
            return await self._on_child(status) if status.action else await self._await_inbox(status)
        if self._may_expire(status) and status.action is not Action.FORWARD:
            return await self._on_child(replace(status, action=Action.EXPIRE))
        if status.chain == child and status.action in self._too_heavy:
            await self.lighten()
            return None
        if status.action is None:
            if not status.is_covered or status.stage is Stage.NO_PANEL:
                self._fail(status.reason)
            return Wait("waiting for the answer", status.reason)
        return self._relayer_first(status) or await self._on_main(status)

    async def _locate(self, chains: Mapping[int, ChainAccess]) -> list[Status]:
        if self.status is None:  # Until then, the id may be the hash of a transaction that is not committed.
            self._id = await _only_id(self._id, chains)
        if self._letter_hash is None:
            return await locate_all(self._id, chains)
        status = await locate_forwarded(self._id, self._letter_hash, chains)
        return [status or self._fail("the main chain has forwarded no child's message with this id and hash")]

    async def explained(self, status: Status) -> Status:
        """Add what a trial shows on the main chain, or in the child's committed state."""
        session = self._session
        async with ChildExecution(session.replica.engine) as chain:
            return await explain(status, {MAIN: session.access, session.child.number: ExecutionAccess(chain)})

    async def lighten(self) -> None:
        """Find another way after a call on the child has proved too heavy, or raise `ChildError`."""
        session = self._session
        status = self.status
        action = self._last_action
        assert status is not None
        assert action is not None
        self._forced = None
        self._too_heavy.add(action)
        if action is Action.EXPIRE and status.letter is None:
            return  # The panel's answer can close the request instead.
        letter = status.letter
        cause = (await self.explained(status)).cause or f"it reads more than {MAX_ROOM:,} bytes"
        problem = f"the call uses too much state: {cause}"
        if letter is None or letter.answer is None or status.closed is not None or action is Action.RETRY:
            self._fail(f"{problem}. The letter stays: make the callback read less, and run the command again")
        if await can_resend(session.access, letter, session.key.address):
            await self._resend(letter, problem)
        elif not self._may_expire(status):
            self._fail(f"{problem}. {await self._other_ways(letter, letter.answer.courier)}")

    async def _resend(self, letter: Letter, problem: str) -> None:
        session = self._session
        price = await resend_price(session.access, letter)
        offer = (
            f"For about {exact_amount(price)}, you can resend the "
            "answer without its callback, which closes the request and repays you as its message relayer"
        )
        if not self._allow_loss and not await session.agrees(f"{problem}. {offer}. Resend it?"):
            self._fail(f"{problem}. {offer}: add --yes")
        if not self._allow_loss and await resend_price(session.access, letter) > 2 * price:
            self._fail("the price has more than doubled since the question: run the command again")
        session.report(Step("resending the answer without its callback"))
        await resend(session.access, self._sender, letter)
        self._has_resent = True
        self._deadlines.clear()
        self._refused_actions.clear()
        self._forced_actions.clear()
        self._too_heavy.discard(Action.DELIVER)

    async def _other_ways(self, letter: Letter, relayer: Address) -> str:
        if await has_repairs(self._session.access, letter.target):
            way = (
                f"Only its message relayer, {checksum_address(relayer)}, can resend the answer "
                "without the callback"
            )
        else:
            way = f"Resending the answer without its callback needs {UPGRADE}"
        if Action.EXPIRE in self._too_heavy:
            return f"{way}. Otherwise, make the callback read less"
        return f"{way}. Otherwise, make the callback read less, or end the request when it is two days old"

    def _may_expire(self, status: Status) -> bool:
        is_overdue = status.expires is not None and self._session.now() >= status.expires
        return is_overdue and Action.EXPIRE not in self._too_heavy

    async def _looks_new(self) -> bool:
        """Return whether the operator knows the id, and not as a letter that the replica may have skipped."""
        session = self._session
        if self._is_forcing or session.history.operator is None:
            return False
        with suppress(ChildError):
            async with reach_operator(session.child, session.replica.engine.chain_id) as operator:
                status = await locate(self._id, {MAIN: session.access, session.child.number: operator})
                if status and status.is_proven:
                    if status.message is None:
                        return status.letter is None
                    return status.message.index not in session.replica.skipped_messages
                if await operator.result(self._id) is not None:
                    return True
                # The operator does not know it either, so no batch will bring it. End the wait at once.
                self._deadlines["batch"] = 0
        return False

    async def _await_beginning(self, follower: Follower, doubtful: list[Status]) -> Wait | None:
        """Wait for the batch with the transaction that begins it, if there can be one."""
        session = self._session
        if waiting := session.holdings.waiting():
            return await forcing.await_entry(session, follower, waiting[-1])
        # The letter of a contract or of another account may be among the skipped ones, which no batch brings.
        if "batch" not in self._deadlines and not await self._looks_new() and await session.read_skipped():
            return None
        wait = None if session.history.operator is None else self._await_batch("batch", "its block")
        if wait is None and await session.read_skipped():
            return None
        if wait is None and doubtful:
            self._fail(
                "a false child can copy an id, and no letter is shown to own this one. If yours is not "
                "forwarded yet, name the child that sent it with --child. Otherwise, pass the hash that "
                "`noria oracle request --json` shows with that child, or choose a letter: "
                + "; ".join(map(_choice, doubtful))
            )
        if wait is None and lacks_logs(session.replica):
            self._fail(
                f"it is unknown, or has ended in the skipped history of {session.child.label}: check the id "
                "and the child. A transaction's hash finds nothing in skipped blocks"
            )
        return wait or self._fail(
            f"neither the main chain nor the batches of {session.child.label} have it: check the id or "
            "hash, and the child. A request gets a new id if the operator replaces its block"
        )

    async def _await_inbox(self, status: Status) -> Wait | None:
        """Wait for the operator. If it is late or gone, force the delivery at once, behind the letter."""
        session = self._session
        history = self._session.history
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
        if status.action is Action.RELAY:
            await self._check_repayment()
        if not status.is_covered and status.value > UNREPAID_MAX_WEI and not self._allow_loss:
            self._fail(f"{status.reason}. The next step takes up to {exact_amount(status.value)}: add --yes")
        if status.stage is Stage.REFUSED and status.letter is not None and status.letter.tokens:
            await self._take_less(status.letter, status.letter.tokens)
            return None
        if status.request and not await reach_time(session.access, self._sender, status.request.time):
            return Wait("waiting for the main chain", "its next block must reach the time of the request")
        try:
            await _call_main(
                session.access, self._sender, status, session.child.number, self._gas, session.report
            )
        except ChildError:
            if status.action in self._refused_actions:
                raise
            self._refused_actions.add(status.action)  # Perhaps another account was faster.
        return None

    async def _check_repayment(self) -> None:
        """Check the child before relaying, which pays on the main chain and is repaid on the child."""
        session = self._session
        session.check_state_known()
        roster = await check_consent(session.access, session.child, self._keepers_hash, session.report)
        if roster is None:
            return
        known = session.replica.first_fault
        theft = await reported_theft(
            session.access, session.child, roster, session.wanted, session.report, known
        )
        if theft is None:
            return
        risk = f"{theft}, so your repayment on the child might be stolen"
        if not self._allow_loss:
            self._fail(f"{risk}. To relay anyway, add --yes")
        session.report(Step("warning", risk))

    async def _take_less(self, letter: Letter, tokens: Tokens) -> None:
        """Take the amount that the user has named of tokens that are stuck, or say why they are."""
        session = self._session
        if (cause := await release_problem(session.access, letter)) is None:
            return  # The token has changed its mind.
        if not (takeable := await most_takeable(session.access, letter, tokens)):
            self._fail(f"{cause}. The tokens wait on the main chain, and nobody can redirect them")
        token = (await read_tokens(session.replica, letter.recipient)).find(tokens.main_token)
        is_recipient = letter.recipient == session.key.address
        if self._take is None or not is_recipient:
            self._fail(
                f"{cause}. To lose {token.format(tokens.amount - takeable)} for good, "
                f"{checksum_address(letter.recipient)} runs `noria child deliver {format_data(self._id)} "
                f"--child {session.child.reference} --take {token.number(takeable)}`"
            )
        if (amount := token.parse(self._take)) > takeable:
            self._fail(f"only {token.format(takeable)} can be released: take less")
        loss = f"taking {token.number(amount)} gives up {token.format(tokens.amount - amount)} for good"
        if amount < takeable:
            loss += f", although you can take {token.number(takeable)}"
        if not self._allow_loss and not await session.agrees(f"{loss}. Take it?"):
            self._fail(f"{loss}. Nothing was taken: to insist, add --yes")
        action = f"taking {token.format(amount)}, and giving up {token.number(tokens.amount - amount)}"
        await session.call_main(action, PORTAL, take_call(letter, amount))

    async def _on_child(self, status: Status) -> Wait | None:
        """Give the operator one commit to run the call, and then force it."""
        session = self._session
        self._last_action = status.action
        if self._is_forcing or session.history.operator is None or session.holdings.waiting():
            return await self._force(status)
        if status.action not in self._deadlines:
            if wait := self._relayer_first(status):
                return wait
            try:
                await self._send_to_operator(status)
            except CallReverted:
                pass  # Its uncommitted blocks may have the call already.
            except ChildError as error:
                stage = (await self.explained(status)).stage
                if stage is Stage.TOO_MUCH_STATE and status.action is Action.DELIVER:
                    raise NoRoom from None
                session.report(Step("forcing the transaction", str(error).partition("; `noria")[0]))
                self._is_forcing = True
                return None
        return self._await_batch(status.action, "the call, or it is forced") or await self._force(status)

    async def _send_to_operator(self, status: Status) -> None:
        session = self._session
        data = portal_call(status, MAIN).data
        gas = await self._child_gas(status)
        async with reach_operator(session.child, session.replica.engine.chain_id) as operator:
            if status.action is not Action.EXPIRE:  # The clock of an idle child stands still.
                await operator.call(PORTAL, data, sender=session.key.address)
            session.report(Step(f"{_DOING[status.action or Action.DELIVER]} on {session.child.label}"))
            sign = partial(sign_payment, operator, session.key, PORTAL, 0, data)
            await send_payment(operator, await sign(gas=gas), sign)

    async def _force(self, status: Status, room: int | None = None) -> Wait | None:
        session = self._session
        if status.action in self._forced_actions:
            cause = (await self.explained(status)).cause
            self._fail(f"the forced transaction reverted, and {cause or status.reason}")
        self._last_action = status.action
        self._forced_actions.add(status.action)
        data = portal_call(status, MAIN).data
        gas = await self._child_gas(status)
        self._forced = (forcing.sign_forced(session, PORTAL, 0, data, gas), room)
        await forcing.enqueue(session, *self._forced)
        return None

    async def _child_gas(self, status: Status) -> int:
        if status.action is not Action.RETRY:
            return portal_call(status, MAIN).gas
        async with ChildExecution(self._session.replica.engine) as chain:
            child = ExecutionAccess(chain)
            size = await child.witness_bytes(PORTAL, portal_call(status, MAIN).data, MAX_PROOF_BYTES)
            if size == MAX_PROOF_BYTES:
                raise NoRoom
            gas = await _gas(child, self._session.key.address, status, MAIN, self._gas)
        return min(gas, forcing.MAX_GAS)

    def _relayer_first(self, status: Status) -> Wait | None:
        """Let the operator's relayer act, until it misses one step. A race would cost the loser gas."""
        session = self._session
        is_its_work = status.is_covered and status.action not in (None, Action.FINALIZE, Action.RETRY)
        if not self.is_patient or not is_its_work or (status.expires and session.now() >= status.expires):
            return None
        seconds = OPERATOR_FIRST_SECONDS + 2 * session.history.terms.block_seconds
        wait = self._within(
            ("relayer", status.action), seconds, "waiting for the message relayer", status.reason
        )
        self.is_patient = wait is not None and session.history.operator is not None
        return wait if self.is_patient else None

    def _await_batch(self, key: object, what: str) -> Wait | None:
        seconds = min(COMMIT_SECONDS, self._session.replica.limits.lag_seconds)
        return self._within(key, seconds, "waiting for a batch", f"the operator must commit {what}")

    def _within(self, key: object, seconds: int, step: str, reason: str) -> Wait | None:
        """Return a wait that ends `seconds` after the first call with this key."""
        due = self._deadlines.setdefault(key, (now := self._session.now()) + seconds)
        return Wait(step, reason, due) if now < due else None

    def _fail(self, reason: str) -> NoReturn:
        raise ChildError(f"cannot deliver {format_data(self._id)}: {reason}")


def _choice(status: Status) -> str:
    """Describe a letter that may be a copy, with the option that selects it."""
    if (letter := status.letter) is None:
        return status.reason
    sender = checksum_address(letter.sender)
    return f"--hash {format_data(letter.hash)} for that of {sender} from child {letter.source}"


async def _call_main(
    access: ParentAccess,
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
        raise ChildError(f"{error}{await _because(access, status)}: run the command again") from error


async def _gas(access: ParentAccess, sender: Address, status: Status, child: int, chosen: int | None) -> int:
    """Try a step and return its gas limit. A repetition reverts unless the callback succeeds."""
    is_token = status.kind == "tokens"
    if chosen is not None and (status.action is Action.RETRY or is_token):
        return chosen
    data, value, least = portal_call(status, child)
    try:
        needed = await access.estimate_gas(sender, PORTAL, data, value)
    except CallReverted as error:
        raise ChildError(
            f"{_DOING[status.action or Action.DELIVER]} fails: {error.reason}"
            f"{await _because(access, status)}. Nothing is lost: run the command again when the cause is gone"
        ) from error
    if is_token and needed > least:  # Anybody can send the user a token that burns gas.
        raise ChildError(
            f"the token needs unusually much gas: to pay for it, run `{status.command()} --gas {needed}`"
        )
    return max(with_margin(needed, data), least)


async def _because(access: ParentAccess, status: Status) -> str:
    """Return the clause that says why the callback fails, if it does."""
    letter = status.letter
    if letter is None or letter.tokens or status.action not in (Action.DELIVER, Action.RETRY):
        return ""
    problem = await callback_problem(access, letter)
    return f", because {problem}" if problem else ""
