"""The relayer's loop. It stores nothing: after a crash or a reorganisation, a lost step is due again.

A `Letter` is the contracts' name for a cross-chain message.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Coroutine
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, NoReturn

import structlog

from noria.bindings.access import CallReverted, ChainAccessError, InsufficientFunds, TooMuchState
from noria.bindings.portal.calls import (
    EXPIRY_SECONDS,
    deliver_call,
    deliver_gas_limit,
    forward_reward,
    relayer_allowance,
    resend_call,
)
from noria.bindings.portal.events import Asked, Forwarded, Relayed, Written, decode_event, topic_of
from noria.bindings.portal.letters import MAIN, Letter
from noria.bindings.portal.views import LetterState, has_repairs, read_status
from noria.bindings.sending import TransactionReverted
from noria.childchain.hub.calls import claim_call
from noria.childchain.hub.events import child_topic
from noria.childchain.node.service import ChildNode
from noria.childchain.operator.committer import INCLUSION_SECONDS
from noria.execution.system_contracts import CHAIN_HUB, PORTAL
from noria.oracle.hub.views import read_source
from noria.portal import costs
from noria.portal.records import lacks_logs
from noria.portal.relayer.account import RelayerAccount
from noria.portal.relayer.prices import SpendingLimit, answer_offer, repayment, step_offer
from noria.portal.relayer.resending import can_resend
from noria.portal.relayer.watching import Watch
from noria.portal.relayer.work_queue import Item, Lane, WorkQueue
from noria.portal.status import Action, Stage, Status
from noria.portal.steps import portal_call, reach_time
from noria.portal.tracking import locate, locate_forwarded
from noria.primitives.addresses import checksum_address
from noria.primitives.concurrency.background import stop_tasks
from noria.primitives.times import DAY_SECONDS
from noria.primitives.types import Address, Hash32

STEP_SECONDS: Final = 0.1
WORKERS: Final = 16
"""For each lane."""
PAUSE_SECONDS_MIN: Final = 0.2
PAUSE_SECONDS_MAX: Final = 60.0
"""Between two looks at something that pays. The pause is an eighth of the time without progress."""
CHORE_SECONDS: Final = 2.0
LAST_RELAY_SECONDS: Final = EXPIRY_SECONDS - 6 * 3_600
"""The answer to an older request could lose against ``expire``, which repays no message relayer."""
RESERVE_FORWARDS: Final = 50
"""A relay must leave the money for this many other steps, such as claims, and for all resends."""
BURNT_GAS: Final = 200_000
"""A failed delivery above this gas marks a hostile token. A lost race or an honest refusal costs less."""
WARNING_SECONDS: Final = 600

_log = structlog.get_logger(__name__)


class _UnprofitableStep(Exception):
    """The next step on the main chain costs more than it earns at present."""


class MessageRelayer:
    """Carries the requests and letters of an operator's child. Await `run`, or call `step` and `close`."""

    def __init__(self, node: ChildNode, account: RelayerAccount) -> None:
        self._node = node
        self._account = account
        self._replica = node.replica
        self.address = account.address
        self._child = node.replica.child
        self._main = node.replica.access
        self._chains = {MAIN: self._main, self._child: account.child_access}
        self._lifetime = node.replica.terms.window_seconds + 3 * DAY_SECONDS
        own = [child_topic(self._child)]
        inward = [[topic_of(Written), topic_of(Forwarded)], None, None, own]
        self._watches = (
            Watch(self._main, [inward, [[topic_of(Relayed)], None, own]], self._lifetime),
            Watch(account.child_access, [[[topic_of(Asked), topic_of(Written)]]], self._lifetime),
        )
        self._queue = WorkQueue()
        self._workers: dict[Hash32, tuple[Lane, asyncio.Task[None]]] = {}
        self._chores: dict[str, asyncio.Task[None]] = {}
        self._advances = Advances()
        self._chores_at = -math.inf
        self._warned_at: dict[str, float] = {}
        self._ahead_seconds = 0.0
        # The value of the relays that are being sent, which the account's balance does not show yet.
        self._relaying_wei = 0
        self._burning: set[tuple[Address, Address]] = set()
        """The tokens and recipients of transfers that have burnt gas."""

    async def run(self) -> NoReturn:
        """Work until cancelled."""
        try:
            await self._attempt(self._account.await_earlier(self._account.main))
            while True:
                await self._attempt(self.step())
                await asyncio.sleep(STEP_SECONDS)
        finally:
            await self.close()

    async def step(self) -> list[asyncio.Task[None]]:
        """Read the new logs and start what is due. Return the work in progress."""
        self._workers = {key: each for key, each in self._workers.items() if not each[1].done()}
        if self._node.operator is not None and self._node.operator.dismissal is None:
            await self._read_logs()
            for lane in Lane:
                free = WORKERS - sum(each[0] is lane for each in self._workers.values())
                for item in self._queue.take(lane, self._now(), free, self._workers):
                    self._workers[item.key] = (lane, asyncio.create_task(self._attempt(self._work(item))))
        if self._now() >= self._chores_at + CHORE_SECONDS:
            self._chores_at = self._now()
            for chore in (self._account.balance_child, self._account.claim_earnings):
                if (last := self._chores.get(chore.__name__)) is None or last.done():
                    self._chores[chore.__name__] = asyncio.create_task(self._attempt(chore()))
        return self._tasks()

    async def close(self) -> None:
        """Stop waiting for the transactions in flight."""
        await stop_tasks(self._tasks())
        self._queue.close()

    def _tasks(self) -> list[asyncio.Task[None]]:
        return [*(task for _, task in self._workers.values()), *self._chores.values()]

    def _now(self) -> float:
        """Return the main chain's time, which a developer may have put forward."""
        local = self._node.config.clock()
        self._ahead_seconds = max(self._ahead_seconds, self._replica.history.head.timestamp - local)
        return local + self._ahead_seconds

    async def _attempt(self, work: Coroutine[Any, Any, object]) -> None:
        """No failure of the message relayer may stop the node, which defends the bond."""
        try:
            await work
        except Exception as error:
            self._warn("courier_failed", reason=str(error), exc_info=not isinstance(error, ChainAccessError))

    def _warn(self, event: str, **fields: object) -> None:
        if self._now() >= self._warned_at.get(event, -math.inf) + WARNING_SECONDS:
            self._warned_at[event] = self._now()
            _log.warning(event, **fields)

    async def _read_logs(self) -> None:
        heads = (self._replica.history.head, await self._account.child_access.head())
        if any([await each.has_reorganised(head) for each, head in zip(self._watches, heads, strict=True)]):
            for watch in self._watches:
                await watch.rewind()
            # A letter that leaves is a window old, so the repeated logs do not name it.
            self._queue.revive(self._now())
        is_first = self._watches[1].head is None
        for side, (watch, head) in enumerate(zip(self._watches, heads, strict=True)):
            async for log, is_new in watch.read(head):
                now = self._now()
                event = decode_event(log)
                blocks = [each.number for each in heads]
                if isinstance(event, Written):
                    blocks[0] = self._watches[0].first  # Its batch may be on the main chain already.
                blocks[side] = log.block_number
                lane = (Lane.MOVING, Lane.NEW)[side] if is_new else Lane.OLD
                # History is due at once, newest first.
                due = now if is_new else head.number - log.block_number
                if isinstance(event, Asked) and event.budget < relayer_allowance(0, 0):
                    lane, due = Lane.OLD, now + self._lifetime  # Unless somebody else relays it.
                id = log.topics[1]
                key = event.hash if isinstance(event, Forwarded) else id
                self._queue.note(Item(key, id, lane, now, *blocks), due)
        if is_first and lacks_logs(self._replica):
            self._note_records()

    def _note_records(self) -> None:
        """Queue the open requests and the unclaimed letters, which may be older than the child's logs."""
        replica = self._replica
        ids = [each.id for each in replica.portal.open_requests(replica.safe.hash)]
        for message, letter in replica.sent_letters():
            if replica.history.claimed_in(message.index) is None:
                ids.append(letter.id)
        for id in ids:
            item = Item(id, id, Lane.OLD, self._now(), self._watches[0].first, replica.safe.number)
            self._queue.note(item, self._now())

    async def _work(self, item: Item) -> None:
        """Take an item's next step, and decide when to look again."""
        lane = Lane.OLD
        status = None
        is_finished = is_hopeless = False
        try:
            status = await self._locate(item)
            if status and (status.closed or status.stage is Stage.OUT_OF_SIGHT or status.hub_id is None):
                self._advances.open.discard(item.key)
            if status and status.action is Action.RETRY:
                await self._repeat_if_resent(status)
            if status is None or self._is_over(status):
                is_finished = True
            elif status.until is not None:
                item = item._replace(moved=status.until)
                lane = Lane.NEW if status.is_covered else Lane.OLD
            elif status.stage in (Stage.WITH_PANEL, Stage.IN_INBOX) and status.action is None:
                lane = Lane.MOVING
            elif self._is_wanted(status):
                if await self._act(status):
                    item = item._replace(moved=self._now())
                    lane = Lane.MOVING
                else:
                    lane = item.lane
        except _UnprofitableStep:
            # A relayed request loses its answer when it expires, so it must not miss a fall of the price.
            lane = Lane.MOVING if status and status.hub_id and not status.can_expire else Lane.OLD
        except CallReverted:
            pass  # Another message relayer was faster, or a token refuses. Nothing was sent.
        except TooMuchState:
            # A trial costs the sender nothing. Only a repayment is worth another.
            is_hopeless = status is None or not repayment(status, self.address)
            raise
        except TransactionReverted as error:
            is_hopeless = status is not None and await self._blame_token(status, error.result.gas_used)
            raise
        finally:
            now = self._now()
            # The longer an item has made no progress, the less often it is looked at. One that does not pay
            # gets longer pauses, without a cap.
            pause = max(PAUSE_SECONDS_MIN, (now - item.moved) / 8)
            due = max(now + (4 * pause if lane is Lane.OLD else min(pause, PAUSE_SECONDS_MAX)), item.moved)
            is_hopeless = is_hopeless or now > item.moved + self._lifetime
            if is_finished:
                self._queue.finish(item, now)
            else:
                self._queue.put(item._replace(lane=lane), None if is_hopeless else due)
            if is_finished or is_hopeless:
                self._advances.open.discard(item.key)

    async def _locate(self, item: Item) -> Status | None:
        """Return the status of exactly this item, and never that of another letter with its id."""
        since = {MAIN: item.main_block, self._child: item.child_block}
        if item.key == item.id:
            status = await locate(item.id, self._chains, since, is_quick=True)
            return status if status and status.is_proven else None
        if (await read_status(self._main, MAIN, item.key)).state == LetterState.UNKNOWN:
            return await locate_forwarded(item.id, item.key, self._chains, since)
        # The main chain has written it, so it is an answer. Only one worker may carry a request.
        self._queue.note(item._replace(key=item.id), self._now())
        return None

    async def _blame_token(self, status: Status, gas_used: int) -> bool:
        """Return whether a token has failed after it passed the trial. It must not cost gas twice."""
        letter = status.letter
        if letter is None or letter.tokens is None or (status.action, status.chain) != (Action.DELIVER, MAIN):
            return False
        if gas_used > BURNT_GAS:
            # A token may run its recipient's code, so one recipient must not stop it for all others.
            self._burning.add((letter.tokens.main_token, letter.recipient))
        # Otherwise another account was faster, which a reorganisation can undo.
        return (await read_status(self._main, letter.source, letter.hash)).state == LetterState.WAITING

    def _is_over(self, status: Status) -> bool:
        """Return whether the rest is up to the recipient, or to the message relayer of another child."""
        return status.is_done or status.action is Action.RETRY or status.chain not in self._chains

    def _is_wanted(self, status: Status) -> bool:
        """Return whether the next step can succeed, and whether its callback pays for gas on the child."""
        head = self._replica.history.head
        request = status.request
        letter = status.letter
        if not status.is_covered or status.stage in (Stage.OUT_OF_SIGHT, Stage.NO_PANEL):
            return False
        if status.action is Action.RELAY and request is not None:
            age = max(head.timestamp, self._node.chain.head.timestamp) - request.time
            return age <= LAST_RELAY_SECONDS and self._pays_for_gas(request.callback_gas, 0, is_repaid=True)
        if status.action is Action.DELIVER and letter is not None and letter.target != MAIN:
            # Only its delivery repays an answer, whatever the price has become.
            return self._is_own(letter) or self._pays_for_gas(letter.gas, len(letter.encode()))
        if letter is not None and letter.target == MAIN and (tokens := letter.tokens):
            return (tokens.main_token, letter.recipient) not in self._burning
        return True

    def _pays_for_gas(self, gas: int, size: int, *, is_repaid: bool = False) -> bool:
        """Return whether a callback on the child pays the lowest price that the operator accepts."""
        price = self._node.chain.mempool.min_tip
        if costs.pays_for_gas(gas, size, self._replica.history.head.base_fee, price, is_repaid=is_repaid):
            return True
        reason = f"a callback of {gas:,} gas is not paid for at the operator's price of {price:,} wei"
        self._warn("courier_skipped", reason=reason, remedy="its sender can run `noria child deliver`")
        return False

    def _is_own(self, letter: Letter) -> bool:
        """Return whether a letter answers a request that this message relayer has relayed."""
        return letter.answer is not None and letter.answer.courier == self.address

    async def _act(self, status: Status) -> bool:
        """Send the transaction that is due. Return False if it must wait for a block."""
        account = self._account
        if status.action in (None, Action.FINALIZE):
            return False  # The operator commits and finalises.
        if status.action is Action.CLAIM:
            proof = status.message and self._replica.message_proof(status.message.index)
            if not proof or not proof.is_final:
                return False
            call = claim_call(self._child, proof.batch.n, proof.message, proof.path)
            await self._send_main(CHAIN_HUB, call, await self._offer(status))
        elif status.action is Action.RELAY and status.request is not None:
            if not await reach_time(self._main, account.main, status.request.time):
                return False
            offer = await self._offer(status)
            if not await self._may_advance(status.request):
                return False
            await self._relay(status, status.request, offer)
        else:
            try:
                await self._call(status)
            except TooMuchState:
                if await self._resend(status):
                    return True
                raise TooMuchState(f"the callback of 0x{status.id.hex()} reads too much state") from None
        _log.info("courier_step", id=f"0x{status.id.hex()}", step=str(status.action))
        return True

    async def _offer(self, status: Status) -> SpendingLimit:
        if (offer := await step_offer(self._main, status, self.address)) is None:
            reason = f"the step `{status.action}` of 0x{status.id.hex()} costs more than it earns at present"
            self._warn("courier_skipped", reason=reason, remedy="wait, or run `noria child deliver`")
            raise _UnprofitableStep
        return offer

    async def _send_main(
        self, to: Address, data: bytes, offer: SpendingLimit, gas: int | None = None
    ) -> None:
        await self._account.main.send_call(
            to, data, offer.value, gas=gas, fee_max=offer.fee_max, timeout_seconds=INCLUSION_SECONDS
        )

    async def _call(self, status: Status) -> None:
        data, _, gas = portal_call(status, self._child)
        if status.chain != MAIN:
            # Its tips go to the operator, and return from there.
            gas = max(gas, await self._account.child_access.estimate_gas(self.address, PORTAL, data, 0))
            await self._account.child.send_call(PORTAL, data, gas=gas, timeout_seconds=INCLUSION_SECONDS)
            return
        offer = await self._offer(status)
        if gas and await self._main.estimate_gas(self.address, PORTAL, data, offer.value) > gas:
            raise CallReverted("the token needs more gas than the reward pays for")
        await self._send_main(PORTAL, data, offer, gas or None)

    async def _resend(self, status: Status) -> bool:
        """Resend a letter that the child has refused, if that repays the relayer. Return whether it did."""
        letter = status.letter
        if letter is None or not self._is_own(letter):
            return False
        if not await can_resend(self._main, letter, self.address):
            self._advances.refuse(status.id, self._now())
            return False
        if (offer := await answer_offer(self._main, letter, 0, repayment(status, self.address))) is None:
            return False
        await self._send_main(PORTAL, resend_call(letter), offer)
        _log.info("courier_step", id=f"0x{status.id.hex()}", step="resend")
        return True

    async def _repeat_if_resent(self, status: Status) -> None:
        """Give a callback the attempt that another relayer has taken from it by resending its answer."""
        letter = status.letter
        ordered = status.request.callback_gas if status.request else 0
        if letter is None or letter.gas >= ordered or self._is_own(letter):
            return
        if not self._pays_for_gas(ordered, len(letter.encode())):
            return
        data = deliver_call(letter)
        gas = deliver_gas_limit(replace(letter, gas=ordered))
        # A callback that fails is up to its recipient, as after any first attempt.
        with suppress(CallReverted, TooMuchState, TransactionReverted):
            if await self._account.child_access.estimate_gas(self.address, PORTAL, data, 0) <= gas:
                await self._account.child.send_call(PORTAL, data, gas=gas, timeout_seconds=INCLUSION_SECONDS)
                _log.info("courier_step", id=f"0x{status.id.hex()}", step=str(status.action))

    async def _may_advance(self, request: Asked) -> bool:
        """Return False if a relay risks too much on a chain without the fork ``repairs``."""
        source = await read_source(self._main, request.source)
        reason = self._advances.rejection_reason(source.terms.fee if source else 0, self._now())
        if reason is None or await has_repairs(self._main, self._child):
            return True
        remedy = "let the main chain adopt the fork repairs: see `noria network upgrade`"
        self._warn("courier_limited", reason=reason, remedy=remedy)
        return False

    async def _relay(self, status: Status, request: Asked, offer: SpendingLimit) -> None:
        account = self._account
        value = offer.value
        # Other workers must count the request before this one waits.
        self._advances.open.add(request.id)
        steps = RESERVE_FORWARDS + len(self._advances.open)
        reserve = steps * forward_reward(self._replica.history.head.base_fee)
        balance = await account.main.balance_for(self._relaying_wei + value + reserve)
        if balance < self._relaying_wei + value + reserve:
            self._advances.open.discard(request.id)
            raise InsufficientFunds(
                "the message relayer cannot pay for more requests until its earnings arrive: send money to "
                f"{checksum_address(account.address)} on the main chain"
            )
        self._relaying_wei += value
        try:
            await self._send_main(PORTAL, portal_call(status, self._child).data, offer)
        finally:
            self._relaying_wei -= value


# The requests that the message relayer has paid for and that no delivery has repaid yet.
#
# Without the fork ``repairs``, a requester can keep the repayment with a callback that fits no block, and
# earn the fee of its own source. Addresses are free, so the message relayer can only limit what it risks.


OPEN_MAX: Final = 32
"""A burst of requests must not take all money before the first refusal warns."""
REFUSALS_MAX: Final = 10


class Advances:
    """The relayer's unrepaid requests since its start, by which it limits its risk. Times are Unix seconds.

    Attributes
    ----------
    open
        The ids of the requests that are on their way.
    refused
        The ids of those whose answers fit no block, and that could not be resent.
    """

    def __init__(self) -> None:
        self.open: set[Hash32] = set()
        self.refused: set[Hash32] = set()
        self._refused_at = -math.inf

    def refuse(self, id: Hash32, now: float) -> None:
        """Record that the child refuses an answer. Further refusals of it do not count."""
        self.open.discard(id)
        if id not in self.refused:
            self.refused.add(id)
            self._refused_at = now

    def rejection_reason(self, fee: int, now: float) -> str | None:
        """Return why a chain without the fork gets no relay now for a source with this fee in wei."""
        if len(self.refused) >= REFUSALS_MAX:
            return f"{len(self.refused)} answers fitted no block and were not repaid, so it relays nothing"
        if fee and now < self._refused_at + DAY_SECONDS:
            return "an answer fitted no block and was not repaid, so it relays no source with a fee for a day"
        if len(self.open) >= OPEN_MAX:
            return f"it pays for at most {OPEN_MAX} requests at a time"
        return None
