"""Reliable transaction submission: sign, send through a `ChainAccess`, and watch until inclusion.

Use one `TransactionSender` per key and process. It has no persistent state and reads the next nonce from the
chain after a restart.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from dataclasses import dataclass, field
from typing import Final, TypeVar

from noria.bindings.access import (
    CallReverted,
    ChainAccess,
    ChainAccessError,
    Head,
    InsufficientFunds,
    TrailingAccess,
    TransactionRefused,
    TransactionResult,
    UnlockingAccess,
)
from noria.bindings.lost_branches import REPLAY_SECONDS
from noria.bindings.transactions import bumped, needed_tip, sign_transaction, with_margin
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.backoff import Backoff
from noria.primitives.diagnostics.lazy_log import LazyLogger
from noria.primitives.hashes import keccak256
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, Address, Hash32, Wei

SEND_SECONDS: Final = 180.0
"""Default timeout of `send_call`."""
CONFIRMATION_FACTOR: Final = 3
"""A light client waits at least this multiple of its usual time to confirm a block."""
STUCK_BLOCKS: Final = 6
"""Blocks after which a pending transaction gets a higher fee, even if its fee looks sufficient."""
BUMPS_MAX: Final = 20
"""Most replacements per transaction. The last pays about twelve times the original fee."""
TRACKED_MAX: Final = 256
"""Most included transactions to track in case a reorganisation drops them. The oldest go first."""
PAUSE_SECONDS: Final = 0.2
PAUSE_SECONDS_MAX: Final = 3.0
HEAD_SECONDS: Final = 2.0
"""Timeout of a single wait for the next block."""
MAX_FEE_WEI: Final = NOR // 100
"""The most that a transaction pays for gas at a tip that a child's operator demands."""
CLOSING_GAS_WEI: Final = NOR // 10
"""What an account keeps for gas while one of its jobs lingers."""
REPEATS_MAX: Final = 2
"""Most repetitions of a transaction whose tip a child's operator has refused as too low."""

_log = LazyLogger(__name__)
_T = TypeVar("_T")


def confirmation_wait_seconds(access: ChainAccess) -> int:
    """Return how long to wait until a view shows a block that exists; 0 for a node's own view."""
    return CONFIRMATION_FACTOR * access.confirmation_seconds if isinstance(access, TrailingAccess) else 0


def _unlocking(access: object, key: PrivateKey, value: int) -> AbstractAsyncContextManager[None]:
    """Return the context in which to pay `value` wei. Gas alone comes from `CLOSING_GAS_WEI`."""
    if value and isinstance(access, UnlockingAccess):
        return access.unlocking(key, value + CLOSING_GAS_WEI)
    return nullcontext()


async def balance_for(access: ChainAccess, key: PrivateKey, value: int) -> Wei:
    """Return the account's balance, after closing its lingering jobs if `value` wei need their money."""
    async with _unlocking(access, key, value):
        return await access.balance(key.address)


class TransactionReverted(ChainAccessError):
    """A transaction was included but reverted. The message says why.

    Attributes
    ----------
    result
        The outcome of the transaction, including its fee.
    reason
        The contract's exact reason, or None if a repetition of the call did not revert.
    """

    def __init__(self, message: str, result: TransactionResult, reason: str | None = None) -> None:
        super().__init__(message)
        self.result = result
        self.reason = reason


class TransactionOverdue(ChainAccessError):
    """A transaction was not included in time. It may still be, so check before repeating the call."""


class TransactionDisplaced(TransactionRefused):
    """The node accepted a transaction but now refuses it, usually because another one has its nonce.

    Attributes
    ----------
    hashes
        All versions of the transaction. Another node may still hold one and include it.
    """

    def __init__(self, message: str, hashes: tuple[Hash32, ...]) -> None:
        super().__init__(message)
        self.hashes = hashes


@dataclass(slots=True)
class _PendingTransaction:
    """A transaction in flight, with the hashes of all its replacements."""

    nonce: int
    to: Address
    data: bytes
    value: int
    gas: int
    tip: int
    fee: int
    """Maximum fee in wei per gas."""
    sent_block: int
    fee_max: int | None = None
    """The caller's limit for `fee`."""
    raw: bytes = b""
    hashes: list[Hash32] = field(default_factory=list)
    bumps: int = 0
    included: TransactionResult | None = None
    is_watched: bool = True
    lost: str | None = None
    """The reason why the transaction can never be included."""


class TransactionSender:
    """Sends the transactions of one account. Several may be in flight at once.

    Parameters
    ----------
    access
        The chain to send to.
    key
        Private key of the sending account.
    confirmations
        Blocks that must follow the including block before `send_call` returns. Independently of this, any
        running `send_call` resends transactions that a reorganisation dropped.
    unblock
        Is awaited if a transaction is stuck or refused, with the nonce below which others may be the cause.
    before_signing
        Is awaited with the nonce of each new transaction, and raises an error to prevent that transaction.
    """

    def __init__(
        self,
        access: ChainAccess,
        key: PrivateKey,
        *,
        confirmations: int = 0,
        unblock: Callable[[int], Awaitable[None]] | None = None,
        before_signing: Callable[[int], Awaitable[None]] | None = None,
    ) -> None:
        self._unblock = unblock
        self._before_signing = before_signing
        self._access = access
        self._key = key
        self._confirmations = confirmations
        self._lock = asyncio.Lock()
        self._tracked: dict[int, _PendingTransaction] = {}
        """Transactions by nonce that are in flight or could be dropped by a reorganisation."""
        self._gap: tuple[int, int] | None = None
        """A missing nonce below the tracked ones, and the time of the head that first lacked it."""
        self._signed_at = 0
        """The time of the newest head at which a transaction was signed."""

    @property
    def address(self) -> Address:
        """The account that sends the transactions and pays for them."""
        return self._key.address

    async def balance_for(self, value: int) -> Wei:
        """Return the account's balance, as the function `balance_for` does."""
        return await balance_for(self._access, self._key, value)

    async def send_call(
        self,
        to: Address,
        data: bytes,
        value: int = 0,
        *,
        gas: int | None = None,
        fee_max: int | None = None,
        timeout_seconds: float = SEND_SECONDS,
    ) -> TransactionResult:
        """Send a transaction, wait for its inclusion and return its successful result.

        Parameters
        ----------
        to, data, value
            Recipient, call data and amount in wei.
        gas
            Gas limit, estimated by default. Required if the call depends on transactions still in flight.
        fee_max
            The most wei per gas that any version of the transaction offers. If that stays too low for
            `STUCK_BLOCKS`, `unblock` may cancel it, because it holds up the account's later transactions.
        timeout_seconds
            Overall time limit. Requests to an unresponsive node are retried until it expires. It is never
            below `confirmation_wait_seconds`.

        Raises
        ------
        CallReverted
            If the call reverts during gas estimation. No transaction was sent.
        TransactionReverted
            If the transaction reverts in its block.
        InsufficientFunds
            If the account cannot pay for it.
        TransactionRefused
            If the node rejects it for another reason.
        TransactionOverdue
            If the time limit expires.
        """
        timeout_seconds = max(timeout_seconds, confirmation_wait_seconds(self._access))
        async with _unlocking(self._access, self._key, value):
            deadline = asyncio.get_running_loop().time() + timeout_seconds
            pending = await self._start(to, data, value, gas, fee_max, deadline)
        try:
            result = await self._watch(pending, deadline)
        finally:
            pending.is_watched = False
        if not result.ok:
            raise await self._explain_revert(pending, result)
        return result

    # ------------------------------------------------------------ sending

    async def _start(
        self, to: Address, data: bytes, value: int, gas: int | None, fee_max: int | None, deadline: float
    ) -> _PendingTransaction:
        """Sign and send under the lock, so that each nonce follows one that the node has accepted."""
        if gas is None:
            try:
                gas = await self._estimate(to, data, value, deadline)
            except CallReverted:
                raise
            except ChainAccessError as error:
                if not error.is_final:
                    raise
                raise await self._refusal(error, value, 0) from None
        affordable: int | None = None
        tip_min = repeats = 0
        refused: _PendingTransaction | None = None
        async with self._lock_before(deadline):
            while True:
                await self._send_dropped(deadline)
                head = await self._with_retry(self._access.head, deadline)
                tip = max(await self._with_retry(self._access.tip, deadline), tip_min)
                chain_nonce = await self._chain_nonce(deadline)
                # The node may not show all of this sender's transactions, so the tracked nonces count too.
                nonce = max([chain_nonce, *(tracked + 1 for tracked in self._tracked)])
                if self._before_signing is not None:
                    await self._before_signing(nonce)
                # Twice the base fee leaves room for its rise before the transaction is included.
                fee = min(each for each in (2 * head.base_fee + tip, affordable, fee_max) if each is not None)
                pending = _PendingTransaction(
                    nonce, to, data, value, gas, min(tip, fee), fee, head.number, fee_max
                )
                if refused is not None:
                    # The node may run a version that it has refused, so all versions share one nonce.
                    nonce = refused.nonce
                    pending.nonce = refused.nonce
                    pending.hashes = refused.hashes
                if tip_min:
                    pending.bumps = BUMPS_MAX  # Waiting must not raise a demanded tip beyond its limit.
                self._sign(pending)
                try:
                    await self._with_retry(lambda raw=pending.raw: self._access.send(raw), deadline)  # type: ignore[misc]
                except TransactionRefused as error:
                    # Only a child's price, a lower fee cap or a used nonce is worth a retry.
                    if await self._chain_nonce(deadline) <= nonce:
                        refused, needed = pending, needed_tip(error)
                        if needed and needed * gas <= MAX_FEE_WEI and (repeats := repeats + 1) <= REPEATS_MAX:
                            tip_min = needed
                            continue
                        if affordable is None:
                            affordable = await self._affordable_fee(pending, deadline)
                            if head.base_fee < affordable < fee:
                                continue
                        if self._unblock is not None:
                            await self._unblock(nonce)  # Pending transactions can tie up the balance.
                        raise await self._refusal(error, value, gas * fee) from None
                    if await self._result(pending, deadline) is None:
                        if refused is not None:
                            message = f"{error} (its nonce is used, perhaps by a version that was refused)"
                            raise TransactionDisplaced(message, tuple(pending.hashes)) from error
                        # Another process with this key used the nonce first. Try the next one.
                        continue
                    # This transaction used the nonce itself: the response to an earlier attempt was lost.
                self._track(pending)
                self._signed_at = max(self._signed_at, head.timestamp)
                return pending

    async def _affordable_fee(self, pending: _PendingTransaction, deadline: float) -> int:
        """Return the highest fee cap that the balance covers beside the account's other transactions."""
        balance = await self._with_retry(lambda: self._access.balance(self.address), deadline)
        others = [each for each in self._tracked.values() if each is not pending and each.included is None]
        return (
            balance - pending.value - sum(each.value + each.gas * each.fee for each in others)
        ) // pending.gas

    async def _refusal(self, error: ChainAccessError, value: int, fees: int) -> ChainAccessError:
        """Classify a rejection by the balance, because nodes word a lack of funds in different ways."""
        try:
            balance = await self._access.balance(self.address)
        except ChainAccessError:
            return error
        # `fees` is 0 before gas estimation, but no transaction is free.
        if balance >= value + max(fees, 1):
            return error if isinstance(error, TransactionRefused) else TransactionRefused(str(error))
        most = f" and at most {exact_amount(fees)} for gas" if fees else " and the gas"
        return InsufficientFunds(
            f"{checksum_address(self.address)} has {exact_amount(balance)}, and the transaction needs "
            f"{exact_amount(value)}{most}: send money to the account"
        )

    @asynccontextmanager
    async def _lock_before(self, deadline: float) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout_at(deadline):
                await self._lock.acquire()
        except TimeoutError:
            raise self._overdue("earlier transactions blocked it") from None
        try:
            yield
        finally:
            self._lock.release()

    async def _estimate(self, to: Address, data: bytes, value: int, deadline: float) -> int:
        estimate = await self._with_retry(
            lambda: self._access.estimate_gas(self.address, to, data, value), deadline
        )
        return with_margin(estimate, data)

    def _sign(self, pending: _PendingTransaction) -> None:
        pending.raw = sign_transaction(
            self._key,
            chain_id=self._access.chain_id,
            nonce=pending.nonce,
            tip=pending.tip,
            fee=pending.fee,
            gas=pending.gas,
            to=pending.to,
            value=pending.value,
            data=pending.data,
        )
        pending.hashes.append(keccak256(pending.raw))

    def _track(self, pending: _PendingTransaction) -> None:
        self._tracked[pending.nonce] = pending
        included = [nonce for nonce, tracked in self._tracked.items() if tracked.included is not None]
        for nonce in sorted(included)[: max(len(self._tracked) - TRACKED_MAX, 0)]:
            del self._tracked[nonce]

    # ------------------------------------------------------------ watching

    async def _watch(self, pending: _PendingTransaction, deadline: float) -> TransactionResult:
        head = await self._head(deadline, pending)
        while True:
            result = await self._result(pending, deadline)
            pending.included = result
            if result is not None:
                if head.number >= result.block_number + self._confirmations:
                    return result
            elif pending.lost is not None:
                raise TransactionDisplaced(pending.lost, tuple(pending.hashes))
            else:
                await self._resend_or_bump(pending, head, deadline)
            head = await self._next_head(head, pending, deadline)

    async def _resend_or_bump(self, pending: _PendingTransaction, head: Head, deadline: float) -> None:
        """Resend a pending transaction if the node has dropped it, and raise its fee if necessary."""
        async with self._lock_before(deadline):
            await self._send_dropped(deadline)
            pending.sent_block = min(pending.sent_block, head.number)  # A reorganisation can lower the head.
            waited = head.number - pending.sent_block
            if isinstance(self._access, TrailingAccess):
                # This view cannot show the transaction yet, even if the very next block has included it.
                waited -= self._access.confirmation_blocks
            if pending.lost is None and waited > 0:
                # Detect a competing transaction with this nonce now, without waiting for `STUCK_BLOCKS`.
                pending.lost = await self._replaced(pending, deadline)
            if pending.lost is not None:
                return
            tip = await self._with_retry(self._access.tip, deadline)
            # An earlier transaction whose caller has given up would block this one until the base fee falls.
            for earlier in list(self._tracked.values()):
                is_abandoned = not earlier.is_watched and earlier.included is None
                if is_abandoned and earlier.nonce < pending.nonce and earlier.fee < head.base_fee:
                    await self._bump(earlier, head, tip, deadline)
            if self._unblock is not None and waited >= STUCK_BLOCKS:
                # A transaction whose fee can rise no further is itself in the way.
                await self._unblock(pending.nonce + 1 if pending.bumps >= BUMPS_MAX else pending.nonce)
            underpriced = pending.fee < head.base_fee + tip or pending.tip < tip
            if waited >= STUCK_BLOCKS or (underpriced and waited > 0):
                await self._bump(pending, head, tip, deadline)

    async def _bump(self, pending: _PendingTransaction, head: Head, tip: int, deadline: float) -> None:
        if pending.fee_max is not None and bumped(pending.fee) > pending.fee_max:
            pending.bumps = BUMPS_MAX
        if pending.bumps >= BUMPS_MAX:
            return
        tip = max(bumped(pending.tip), tip)
        fee = min(2 * head.base_fee + tip, await self._affordable_fee(pending, deadline))
        fee = fee if pending.fee_max is None else min(fee, pending.fee_max)
        pending.fee = max(bumped(pending.fee), fee)
        pending.tip = min(tip, pending.fee)
        pending.sent_block = head.number
        pending.bumps += 1
        former = pending.raw
        self._sign(pending)
        try:
            await self._with_retry(lambda: self._access.send(pending.raw), deadline)
        except TransactionRefused as error:
            # The previous version is still pending, or has been included.
            pending.raw = former
            _log.info("fee.not_raised", transaction=pending.hashes[-1].hex(), reason=str(error))

    async def _replaced(self, pending: _PendingTransaction, deadline: float) -> str | None:
        """Return an error message if a different transaction has used this nonce, otherwise None.

        The account may have sent that transaction before a restart.
        """
        try:
            await self._with_retry(lambda: self._access.send(pending.raw), deadline)
        except TransactionRefused as error:
            is_used = await self._chain_nonce(deadline) > pending.nonce
            if is_used and await self._result(pending, deadline) is None:
                self._tracked.pop(pending.nonce, None)
                return f"{error} (another transaction of the account has taken its nonce)"
        return None

    async def _send_dropped(self, deadline: float) -> None:
        """Resend, in nonce order, the transactions that are neither in the mempool nor on the chain."""
        if not self._tracked:
            return
        chain_nonce = await self._chain_nonce(deadline)
        if await self._is_lasting_gap(chain_nonce, deadline):
            self._give_up(
                chain_nonce,
                "a reorganisation has dropped an earlier transaction, but this one may still run later",
            )
        for nonce in sorted(nonce for nonce in self._tracked if nonce >= chain_nonce):
            tracked = self._tracked[nonce]
            tracked.included = None
            try:
                await self._with_retry(lambda raw=tracked.raw: self._access.send(raw), deadline)  # type: ignore[misc]
            except TransactionRefused as error:
                if await self._chain_nonce(deadline) > nonce:
                    continue  # A new block has used the nonce.
                self._give_up(nonce, f"{error} (dropped from the chain and rejected when resent)")
                return

    async def _is_lasting_gap(self, chain_nonce: int, deadline: float) -> bool:
        """Return whether the tracked transactions wait for a nonce that nobody sends again.

        A long branch can take more transactions with it than this sender knows.
        """
        if chain_nonce in self._tracked or chain_nonce > max(self._tracked):
            self._gap = None
            return False
        head = await self._with_retry(self._access.head, deadline)
        if self._gap is None or self._gap[0] != chain_nonce:
            # A node that is catching up has old heads, whose times must not count.
            self._gap = chain_nonce, max(head.timestamp, self._signed_at)
        return head.timestamp > self._gap[1] + REPLAY_SECONDS + confirmation_wait_seconds(self._access)

    def _give_up(self, first: int, reason: str) -> None:
        """Mark the transactions from a nonce on as lost, so that their nonces are free again."""
        self._gap = None
        for nonce in [nonce for nonce in self._tracked if nonce >= first]:
            self._tracked.pop(nonce).lost = reason

    async def _result(self, pending: _PendingTransaction, deadline: float) -> TransactionResult | None:
        # A block may include any version, also one that has been replaced.
        for version in reversed(pending.hashes):
            found = await self._with_retry(
                lambda version=version: self._access.result(version),  # type: ignore[misc]
                deadline,
                pending,
            )
            if found is not None:
                return found
        return None

    async def _explain_revert(
        self, pending: _PendingTransaction, result: TransactionResult
    ) -> TransactionReverted:
        where = f"transaction 0x{result.transaction.hex()} in block {result.block_number}"
        if result.gas_used >= pending.gas:
            return TransactionReverted(f"{where} ran out of its {pending.gas} gas: send it again", result)
        try:
            await self._access.call(pending.to, pending.data, sender=self.address, value=pending.value)
        except CallReverted as error:
            return TransactionReverted(f"{error} ({where})", result, error.reason)
        except ChainAccessError as error:
            return TransactionReverted(f"{where} reverted, and the reason is unavailable: {error}", result)
        return TransactionReverted(f"{where} reverted, but the call would now succeed: send it again", result)

    # ------------------------------------------------------------ chain requests with retries

    async def _chain_nonce(self, deadline: float) -> int:
        return await self._with_retry(lambda: self._access.nonce(self.address), deadline)

    async def _head(self, deadline: float, pending: _PendingTransaction) -> Head:
        return await self._with_retry(self._access.head, deadline, pending)

    async def _next_head(self, head: Head, pending: _PendingTransaction, deadline: float) -> Head:
        left = deadline - asyncio.get_running_loop().time()
        if left <= 0:
            raise self._overdue("it is still pending", pending)
        wait = min(left, HEAD_SECONDS)
        return await self._with_retry(lambda: self._access.wait_head(head.number, wait), deadline, pending)

    async def _with_retry(
        self, ask: Callable[[], Awaitable[_T]], deadline: float, pending: _PendingTransaction | None = None
    ) -> _T:
        """Retry a request with backoff until the deadline. A definitive error is raised immediately.

        With `pending`, definitive errors are retried too, because that transaction may still be included.
        """
        loop = asyncio.get_running_loop()
        backoff = Backoff(PAUSE_SECONDS, PAUSE_SECONDS_MAX)
        while True:
            try:
                async with asyncio.timeout_at(deadline):
                    return await ask()
            except ChainAccessError as error:
                if error.is_final and pending is None:
                    raise
                if loop.time() + backoff.next_pause() >= deadline:
                    raise self._overdue(f"the node does not answer: {error}", pending) from error
            except TimeoutError:
                raise self._overdue("the node does not answer", pending) from None
            await asyncio.sleep(backoff.pause)

    def _overdue(self, why: str, pending: _PendingTransaction | None = None) -> TransactionOverdue:
        if pending is None:
            return TransactionOverdue(f"a transaction of 0x{self.address.hex()} was not sent in time: {why}")
        name = f"transaction 0x{pending.hashes[-1].hex()} (nonce {pending.nonce})"
        if isinstance(self._access, TrailingAccess) and self._access.confirmation_blocks > STUCK_BLOCKS:
            return TransactionOverdue(
                f"{name} not confirmed in time: it may be in the last {self._access.confirmation_blocks} "
                "blocks, which too few miners have built on, so ask a node that you trust with --node URL"
            )
        return TransactionOverdue(f"{name} not included in time: {why}")


async def send_transaction(
    access: ChainAccess,
    key: PrivateKey,
    to: Address,
    data: bytes,
    *,
    value: int = 0,
    gas: int | None = None,
    timeout_seconds: float = SEND_SECONDS,
) -> TransactionResult:
    """Send one transaction and wait for its block, as `TransactionSender.send_call`."""
    sender = TransactionSender(access, key)
    return await sender.send_call(to, data, value, gas=gas, timeout_seconds=timeout_seconds)
