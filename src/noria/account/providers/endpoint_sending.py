"""Sends one transaction through any EVM node's JSON-RPC, and waits for its receipt. The calls block."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from noria.account.providers.endpoint import Endpoint, RpcRefused, parse_quantity
from noria.bindings.sending import CLOSING_GAS_WEI
from noria.bindings.transactions import sign_transaction, with_margin
from noria.execution.fees import capped_tip
from noria.primitives.addresses import checksum_address
from noria.primitives.backoff import Backoff
from noria.primitives.errors import OperationError
from noria.primitives.hexes import format_data
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address

FIRST_PAUSE_SECONDS: Final = 0.05
LONGEST_PAUSE_SECONDS: Final = 1.0


@dataclass(frozen=True, slots=True)
class Payment:
    """`value` wei for an account, or with `data` a call of a contract."""

    to: Address
    value: int
    data: bytes = b""

    def to_json(self, sender: str) -> dict[str, str]:
        """Return the transaction object of JSON-RPC."""
        return {
            "to": checksum_address(self.to),
            "value": hex(self.value),
            "data": format_data(self.data),
            "from": sender,
        }


def send_unlocked(node: Endpoint, sender: bytes, payment: Payment) -> str:
    """Have the node sign for an account that it holds; return the transaction's hash."""
    account = "0x" + sender.hex()
    held = node.call("eth_accounts")
    if not isinstance(held, list) or account not in [str(each).lower() for each in held]:
        raise OperationError(
            f"{account} is neither in the keystore nor unlocked by the node: "
            "run `noria account import`, or pass --keystore or --private-key-file"
        )
    return _hash_of(node.call("eth_sendTransaction", payment.to_json(account)))


def send_signed(node: Endpoint, key: PrivateKey, payment: Payment) -> str:
    """Fill in nonce, gas and fees, sign and send; return the transaction's hash."""
    if not payment.value:
        return _sign_and_send(node, key, payment)
    from noria.account.jobs.lingering import unlocking_at

    with unlocking_at(node.url, key, payment.value + CLOSING_GAS_WEI):
        return _sign_and_send(node, key, payment)


def _sign_and_send(node: Endpoint, key: PrivateKey, payment: Payment) -> str:
    data = payment.data
    account = "0x" + key.address.hex()
    block = node.call("eth_getBlockByNumber", "latest", False)
    base_fee = parse_quantity(
        block.get("baseFeePerGas") if isinstance(block, dict) else None, "baseFeePerGas"
    )
    tip = node.quantity("eth_maxPriorityFeePerGas")
    if (capped := capped_tip(tip, base_fee)) < tip and not _is_child(node):
        tip = capped
    gas = node.quantity("eth_estimateGas", payment.to_json(account))
    signed = sign_transaction(
        key,
        chain_id=node.quantity("eth_chainId"),
        nonce=node.quantity("eth_getTransactionCount", account, "pending"),
        tip=tip,
        # Twice the base fee covers five consecutive full blocks.
        fee=2 * base_fee + tip,
        # A payment's gas is fixed. A call's gas depends on state that may change before inclusion.
        gas=with_margin(gas, data) if data else gas,
        to=payment.to,
        value=payment.value,
        data=data,
    )
    return _hash_of(node.call("eth_sendRawTransaction", "0x" + signed.hex()))


def await_receipt(
    node: Endpoint, transaction_hash: str, wait_seconds: float, report: Callable[[str], None]
) -> dict[str, Any]:
    """Poll for a transaction's receipt for up to `wait_seconds`."""
    deadline = time.monotonic() + wait_seconds
    backoff = Backoff(FIRST_PAUSE_SECONDS, LONGEST_PAUSE_SECONDS)
    announced = False
    while True:
        receipt = node.call("eth_getTransactionReceipt", transaction_hash)
        if isinstance(receipt, dict):
            return receipt
        if not announced:
            report(f"waiting for a block with {transaction_hash} (up to {wait_seconds:g} s)")
            announced = True
        left = deadline - time.monotonic()
        if left <= 0:
            raise OperationError(
                f"{transaction_hash} was sent but not included within {wait_seconds:g} s; a later block may "
                "still include it, so sending it again can pay twice"
            )
        time.sleep(min(backoff.next_pause(), left))


def _is_child(node: Endpoint) -> bool:
    """Return whether the node serves a child chain, whose tip is the operator's price."""
    try:
        return bool(node.call("noria_child"))
    except RpcRefused:
        return False


def _hash_of(answer: object) -> str:
    if not isinstance(answer, str) or len(answer) != 66:
        raise OperationError(f"the node answered {answer!r:.80} instead of a transaction hash")
    return answer
