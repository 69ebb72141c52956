"""Takes a saved question to its end. Each step follows from the chain, which can undo any earlier one."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, Literal

from noria.bindings.access import CallReverted, ChainAccess, ChainAccessError, InsufficientFunds
from noria.bindings.sending import TransactionSender
from noria.datasets.client.purchases import Purchase
from noria.datasets.envelopes import open_reply
from noria.datasets.errors import BadEnvelope, DataError
from noria.datasets.hub.calls import WAIT_SECONDS_MAX, WAIT_SECONDS_MIN, ask_call, claim_call, expire_call
from noria.datasets.hub.views import Request, State, read_owed, read_reply, read_request, read_set
from noria.execution.system_contracts import DATA_MARKET
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.keys import PrivateKey
from noria.primitives.text import mask_unprintable, printable_json
from noria.primitives.times import format_time
from noria.primitives.types import Hash32

MARGIN_SECONDS: Final = 600
"""Keeps a deadline within the contract's bounds, which count from a block that does not exist yet."""
POLL_SECONDS: Final = 2.0
OUTAGE_SECONDS: Final = 600.0


@dataclass(frozen=True, slots=True)
class Outcome:
    """The state of a question. `text` is safe in a terminal: the result as JSON, or else a reason."""

    kind: Literal["unsent", "open", "answer", "failed", "refused", "expired"]
    request: Request | None
    text: str = ""
    may_differ: bool = False


class Buyer:
    """Pays and collects for one account. `report` receives each step, and the reason for each wait."""

    def __init__(self, access: ChainAccess, key: PrivateKey, report: Callable[[str], None]) -> None:
        self._access, self._key, self._report = access, key, report

    async def look(self, purchase: Purchase) -> Outcome:
        """Return a question's state, and store its answer. This sends nothing."""
        request = await read_request(self._access, purchase.id)
        if (sealed := purchase.recall("answer")) is None:
            if request is None:
                return Outcome("unsent", None)
            if request.state is State.REFUSED:
                reason = "the reason cannot be read"
                with suppress(BadEnvelope, ChainAccessError):
                    sealed = await read_reply(self._access, request)
                    reply = open_reply(sealed, purchase.secret, self._access.genesis_root, purchase.id)
                    reason = mask_unprintable(reply.text.decode(errors="replace"))
                return Outcome("refused", request, reason)
            if request.state is not State.ANSWERED:
                return Outcome("open" if request.state is State.OPEN else "expired", request)
            try:
                purchase.remember("answer", sealed := await read_reply(self._access, request))
            except ChainAccessError as error:
                if error.oldest_block is None:
                    raise
                return Outcome("failed", request, "this node has deleted the answer: ask the owner for it")
        with suppress(BadEnvelope, ValueError, RecursionError):
            reply = open_reply(sealed, purchase.secret, self._access.genesis_root, purchase.id)
            if reply.outcome == "answer":
                json.loads(text := reply.text.decode(), parse_int=str, parse_constant=int)  # Refuses NaN.
                return Outcome("answer", request, printable_json(text), reply.may_differ)
            if reply.outcome == "failed":
                return Outcome("failed", request, "the script gave no result, and only the owner sees why")
        return Outcome("failed", request, "the owner's answer is not valid: tell the owner")

    async def follow(self, purchase: Purchase, price_max: int, seconds: int, *, wait: bool) -> Outcome:
        """Pay unless the chain has the question, wait for its end, and refund it after the deadline.

        `price_max` is in wei, and a new request gets `seconds` until its deadline.
        """
        said, last_success = "", time.monotonic()
        while True:
            try:
                head = await self._access.head()
                outcome = await self.look(purchase)
                if outcome.kind == "unsent":
                    await self._pay(purchase, price_max, seconds)
                    continue
                if outcome.kind != "open" or (request := outcome.request) is None:
                    return outcome
                if await self.refund(request):
                    continue
                if not wait:
                    return outcome
                if max(head.timestamp, time.time()) <= request.deadline:
                    last_success = time.monotonic()
                elif time.monotonic() > last_success + OUTAGE_SECONDS:
                    raise ChainAccessError("the chain's clock does not reach the deadline")
                if said != (reason := await self._reason(request)):
                    self._report(said := reason)
                await self._access.wait_head(head.number, POLL_SECONDS)
            except ChainAccessError as error:
                if error.is_final or not wait or time.monotonic() > last_success + OUTAGE_SECONDS:
                    raise DataError(f"{error}; repeat the command, which never pays twice") from None
                if said != (reason := f"trying again: {error}"):
                    self._report(said := reason)
                await asyncio.sleep(POLL_SECONDS)

    async def refund(self, request: Request) -> bool:
        """End an open request whose deadline has passed, and return whether it has ended."""
        if await self._now() <= request.deadline:
            return False
        with suppress(CallReverted):  # This machine's clock is ahead of the chain's.
            await self._send(expire_call(request.id), 0, request.id, request)
            return True
        return False

    async def claim(self) -> None:
        """Withdraw the refunds that the contract could not deliver."""
        if owed := await read_owed(self._access, self._key.address):
            await TransactionSender(self._access, self._key).send_call(DATA_MARKET, claim_call())
            self._report(f"claimed {exact_amount(owed)} that the contract could not deliver")

    async def _pay(self, purchase: Purchase, price_max: int, seconds: int) -> None:
        data = await read_set(self._access, purchase.set)
        if data is None or not data.is_open:
            raise DataError("the data set is closed and takes no new questions: ask its owner for a new one")
        price = exact_amount(data.price)
        if data.price > price_max:
            raise DataError(
                f"an answer costs {price}, more than {exact_amount(price_max)}: "
                f'to agree, add --max-price "{price}"'
            )
        seconds = min(max(seconds, WAIT_SECONDS_MIN + MARGIN_SECONDS), WAIT_SECONDS_MAX - MARGIN_SECONDS)
        call = ask_call(purchase.set, purchase.question, await self._now() + seconds)
        self._report(f"paying {price} for an answer from {checksum_address(data.owner)}")
        try:
            await self._send(call, data.price, purchase.id, None)
        except InsufficientFunds as error:
            raise InsufficientFunds(f"{error} (on a local or group network: `noria wallet faucet`)") from None

    async def _send(self, call: bytes, value: int, id: Hash32, before: Request | None) -> None:
        """Send a call for a request. It may fail if another transaction has changed the request."""
        try:
            await TransactionSender(self._access, self._key).send_call(DATA_MARKET, call, value)
        except ChainAccessError as error:
            if await read_request(self._access, id) != before:
                return
            if "already asked" in str(error):  # A node may estimate gas on top of its mempool.
                raise ChainAccessError("an earlier payment for this question waits for its block") from None
            raise

    async def _now(self) -> int:
        """Return the time. An idle chain's head is old, and a development chain's may lie ahead."""
        return max((await self._access.head()).timestamp, int(time.time()))

    async def _reason(self, request: Request) -> str:
        if request.asked_block > await self._access.finalised_number():
            cause = f"block {request.asked_block} must become final"
        else:
            cause = "the owner has not answered; its service may be off, busy, or waiting for a review"
        return (
            f"request {request.number} waits: {cause}. Without an answer, you get your money back after "
            f"{format_time(request.deadline)}. You can press Ctrl-C, and repeat the command later."
        )
