"""Ask the faucets of a public network for money.

The next faucet is asked only if the previous one has certainly paid nothing. A request is repeated only with
its id and at the same faucet, so it is never paid twice.
"""

from __future__ import annotations

import asyncio
import secrets
from contextlib import AsyncExitStack, suppress
from typing import Final

from noria.account.funding.sponsors import CONFIRM_SECONDS, PaymentUnconfirmed
from noria.account.providers.node_errors import NO_METHOD, CallFailed, NodeBusy, NodeUnreachable
from noria.account.providers.node_url import InvalidUrl
from noria.account.providers.rpc_access import RpcAccess
from noria.account.wallet import Payout
from noria.bindings.access import AccountAccess, ChainAccessError, TransactionResult
from noria.bindings.sending import confirmation_wait_seconds
from noria.market.faucet_answers import (
    METHOD,
    PAYMENT_SECONDS,
    TRANSFER_GAS,
    FaucetAnswer,
    FaucetBusy,
    FaucetPaid,
    FaucetPending,
    FaucetRefused,
    FaucetUnknown,
)
from noria.market.requester.errors import plain_text
from noria.primitives.addresses import checksum_address
from noria.primitives.hexes import format_data, parse_data
from noria.primitives.types import HASH_BYTES, Address, Hash32, Wei

ANSWER_SECONDS: Final = PAYMENT_SECONDS + 60
"""Longer than the faucet's own limit and the wait for a busy one, so that the faucet gives the reason."""
REPEAT_SECONDS: Final = 1.0
BUSY_REPEATS: Final = 20
"""Enough pauses for about three blocks, each of which frees a busy faucet's places."""
RECONNECTS_MAX: Final = 2
INVALID_PARAMS: Final = -32602
NO_FAUCET: Final = "it has no faucet"
BUSY: Final = "it is busy"


async def ask_faucet(
    access: AccountAccess, url: str, receiver: Address, amount: Wei, *, is_bond: bool
) -> Payout | FaucetRefused:
    """Return a payment of at most `amount` wei once `access` shows it, or the reason why nothing was paid.

    Raises
    ------
    PaymentUnconfirmed
        If the faucet may have sent the money.
    """
    nonce = await access.mined_nonce(receiver)
    balance = await access.balance(receiver)
    async with AsyncExitStack() as stack:
        try:
            node = await stack.enter_async_context(RpcAccess(url, genesis_root=access.genesis_root))
        except (ChainAccessError, InvalidUrl) as error:
            return FaucetRefused(str(error))
        answer = await _request(node, receiver, amount, "bond" if is_bond else "wallet")
    if isinstance(answer, FaucetRefused):
        return FaucetRefused(plain_text(answer.reason, 300))
    if isinstance(answer, FaucetUnknown):
        reason = answer.reason
    elif not 0 < int(answer.wei) <= amount:
        reason = "its answer names an impossible amount"
    elif await _arrives(access, receiver, answer, nonce, balance):
        return _payout(answer)
    else:
        reason = f"this machine has not seen the transaction {answer.transaction} arrive"
    raise PaymentUnconfirmed(
        f"it is unknown whether the faucet at {url} has paid ({plain_text(reason, 500)}): check "
        f"`noria wallet balance {checksum_address(receiver)}` before you try again"
    )


async def _request(
    node: RpcAccess, receiver: Address, amount: Wei, purpose: str
) -> FaucetPaid | FaucetRefused | FaucetUnknown:
    """Repeat one request until it has an outcome."""
    params = (format_data(receiver), str(amount), purpose, format_data(secrets.token_bytes(HASH_BYTES)))
    may_be_charged = False
    busy = reconnects = 0
    with suppress(TimeoutError):
        async with asyncio.timeout(ANSWER_SECONDS):
            while True:
                answer: FaucetAnswer | None = None
                try:
                    answer = await node.ask(METHOD, *params, kind=FaucetAnswer)
                except NodeBusy:
                    # The connection has already waited, and the faucet has charged none of these calls.
                    if not may_be_charged:
                        return FaucetRefused(BUSY)
                except ChainAccessError as error:
                    code = error.code if isinstance(error, CallFailed) else None
                    if code in (NO_METHOD, INVALID_PARAMS) and not may_be_charged:
                        return FaucetRefused(NO_FAUCET if code == NO_METHOD else str(error))
                    if not isinstance(error, NodeUnreachable) or reconnects == RECONNECTS_MAX:
                        return FaucetUnknown(str(error))
                    reconnects += 1
                if answer is None or isinstance(answer, FaucetPending):
                    may_be_charged = True
                elif not isinstance(answer, FaucetBusy):
                    return answer
                elif not may_be_charged and (busy := busy + 1) > BUSY_REPEATS:
                    return FaucetRefused(BUSY)
                await asyncio.sleep(REPEAT_SECONDS)
    return FaucetUnknown(f"no outcome within {ANSWER_SECONDS:g} s")


async def _arrives(
    access: AccountAccess, receiver: Address, paid: FaucetPaid, nonce: int, balance: int
) -> bool:
    """Wait until this machine's own view shows the payment. `nonce` and `balance` precede the request."""
    seconds = max(CONFIRM_SECONDS, confirmation_wait_seconds(access))
    with suppress(TimeoutError, ChainAccessError):
        async with asyncio.timeout(seconds):
            head = await access.wait_head(paid.block_number - 1, seconds)
            while await access.balance(receiver) < balance + int(paid.wei):
                # If the recipient has spent money meanwhile, its balance cannot show the amount.
                if head.number >= paid.block_number and await access.mined_nonce(receiver) > nonce:
                    break
                head = await access.wait_head(head.number, seconds)
            return True
    return False


def _payout(paid: FaucetPaid) -> Payout:
    result = TransactionResult(
        transaction=Hash32(parse_data(paid.transaction)),
        block_number=paid.block_number,
        block_hash=Hash32(parse_data(paid.block_hash)),
        ok=True,
        gas_used=TRANSFER_GAS,
        fee=Wei(int(paid.fee_wei)),
        logs=(),
    )
    return Payout(Wei(int(paid.wei)), result)
