"""``noria send``: sends a payment or a contract call and waits for its inclusion."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from noria.bindings.transactions import sign_transaction, with_margin
from noria.cli.shared.child_options import MAX_FEE, MaxFeeOption
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions, private_key_of
from noria.cli.shared.node_access import RpcVariableOption, amount_option, rpc_url
from noria.cli.shared.secrets import KeystoreOption, PasswordFileOption
from noria.client.providers.endpoint import Endpoint, RpcRefused, parse_quantity
from noria.client.providers.node_url import DEFAULT_URL
from noria.execution.fees import capped_tip
from noria.primitives.addresses import checksum_address, parse_address
from noria.primitives.amounts import exact_amount, parse_amount
from noria.primitives.backoff import Backoff
from noria.primitives.errors import BadArgument, OperationError, bad_argument
from noria.primitives.hexes import parse_data
from noria.primitives.keys import PrivateKey

_RECEIVER: Final = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8"
EXAMPLES: Final = examples(
    f'noria send --to {_RECEIVER} --value "1.5 NOR"',
    f'noria send --to {_RECEIVER} --value "20 gwei" --private-key-file key.txt --node {DEFAULT_URL}',
    f'noria send --to {_RECEIVER} --value "1 NOR" --child shop',
)
FIRST_PAUSE_SECONDS: Final = 0.05
LONGEST_PAUSE_SECONDS: Final = 1.0


def send(
    to: Annotated[
        str, typer.Option("--to", help="Recipient: 0x followed by 40 hexadecimal digits.", metavar="ADDRESS")
    ],
    value: Annotated[
        str,
        typer.Option(
            "--value", metavar="AMOUNT", help='Amount with its unit: "1.5 NOR", "20 gwei", "7 wei".'
        ),
    ] = "0 NOR",
    sender: Annotated[
        str | None,
        typer.Option(
            "--from",
            metavar="ADDRESS",
            help="An account in the keystore, or one unlocked by `noria dev`.",
            show_default="the wallet",
        ),
    ] = None,
    private_key_file: Annotated[
        Path | None, typer.Option(help="Text file with the sender's private key, 64 hexadecimal digits.")
    ] = None,
    data: Annotated[
        str, typer.Option(help="Call data in hexadecimal, starting with 0x.", metavar="HEX")
    ] = "0x",
    rpc: RpcVariableOption = None,
    wait_seconds: Annotated[
        float,
        typer.Option(
            "--wait",
            metavar="SECONDS",
            min=0,
            max=86_400,
            help="Seconds to wait for inclusion; 0 returns at once.",
        ),
    ] = 120.0,
    json_output: Annotated[bool, typer.Option("--json", help="Print the receipt as JSON.")] = False,
    keystore: KeystoreOption = None,
    password_file: PasswordFileOption = None,
    child: Annotated[
        str | None,
        typer.Option(
            "--child",
            metavar="CHILD",
            help="Send on this child chain. --node is then a main-chain node.",
        ),
    ] = None,
    max_fee: MaxFeeOption = MAX_FEE,
) -> None:
    """Send a payment or call a contract.

    Gets the nonce, gas limit and fees from the node, signs the transaction locally, and waits until a block
    includes it. The exit code is 1 if the transaction fails.
    """
    with bad_argument(ValueError):
        transaction: dict[str, Any] = {
            "to": checksum_address(parse_address(to)),
            "value": parse_amount(value),
            "data": "0x" + parse_data(data).hex(),
        }
        expected = parse_address(sender) if sender is not None else None
    keys = KeyOptions(sender, private_key_file, keystore, password_file)
    if child is not None:
        from noria.cli.child.payment import send_on_child

        limit = amount_option(max_fee, "--max-fee")
        node, transaction_hash = send_on_child(child, rpc, keys.key(), transaction, limit)
    elif max_fee != MAX_FEE:
        raise BadArgument("--max-fee applies to a child chain: name it with --child")
    else:
        if expected is None:
            private_key: bytes | None = keys.key().secret
        else:
            private_key = private_key_of(expected, private_key_file, keystore, password_file)
        node = Endpoint(rpc_url(rpc, pays=True))
        if private_key is None:
            assert expected is not None
            transaction_hash = _send_unlocked(node, expected, transaction)
        else:
            transaction_hash = _send_signed(node, PrivateKey(private_key), transaction)
    if wait_seconds == 0:
        print(transaction_hash)
        return
    receipt = await_receipt(node, transaction_hash, wait_seconds)
    print(json.dumps(receipt, indent=2) if json_output else _summary(receipt, transaction_hash))
    if receipt.get("status") != "0x1":
        raise OperationError(f"the transaction {transaction_hash} was included in a block but reverted")


def _send_unlocked(node: Endpoint, sender: bytes, transaction: dict[str, Any]) -> str:
    account = "0x" + sender.hex()
    held = node.call("eth_accounts")
    if not isinstance(held, list) or account not in [str(each).lower() for each in held]:
        raise OperationError(
            f"{account} is neither in the keystore nor unlocked by the node: "
            "run `noria account import`, or pass --private-key-file"
        )
    return _hash_of(
        node.call("eth_sendTransaction", {**transaction, "from": account, "value": hex(transaction["value"])})
    )


def _is_child(node: Endpoint) -> bool:
    """Return whether the node serves a child chain, whose tip is the operator's price."""
    try:
        return bool(node.call("noria_child"))
    except RpcRefused:
        return False


def _send_signed(node: Endpoint, key: PrivateKey, transaction: dict[str, Any]) -> str:
    """Fill in nonce, gas and fees, sign and send; return the transaction's hash."""
    data = parse_data(transaction["data"])
    account = "0x" + key.address.hex()
    block = node.call("eth_getBlockByNumber", "latest", False)
    base_fee = parse_quantity(
        block.get("baseFeePerGas") if isinstance(block, dict) else None, "baseFeePerGas"
    )
    tip = node.quantity("eth_maxPriorityFeePerGas")
    if (capped := capped_tip(tip, base_fee)) < tip and not _is_child(node):
        tip = capped
    gas = node.quantity(
        "eth_estimateGas", {**transaction, "from": account, "value": hex(transaction["value"])}
    )
    signed = sign_transaction(
        key,
        chain_id=node.quantity("eth_chainId"),
        nonce=node.quantity("eth_getTransactionCount", account, "pending"),
        tip=tip,
        # Twice the base fee covers five consecutive full blocks.
        fee=2 * base_fee + tip,
        # A payment's gas is fixed. A call's gas depends on state that may change before inclusion.
        gas=with_margin(gas, data) if data else gas,
        to=parse_address(transaction["to"]),
        value=transaction["value"],
        data=data,
    )
    return _hash_of(node.call("eth_sendRawTransaction", "0x" + signed.hex()))


def _hash_of(answer: object) -> str:
    if not isinstance(answer, str) or len(answer) != 66:
        raise OperationError(f"the node answered {answer!r:.80} instead of a transaction hash")
    return answer


def await_receipt(node: Endpoint, transaction_hash: str, wait_seconds: float) -> dict[str, Any]:
    """Poll for a transaction's receipt for up to `wait_seconds`."""
    deadline = time.monotonic() + wait_seconds
    backoff = Backoff(FIRST_PAUSE_SECONDS, LONGEST_PAUSE_SECONDS)
    announced = False
    while True:
        receipt = node.call("eth_getTransactionReceipt", transaction_hash)
        if isinstance(receipt, dict):
            return receipt
        if not announced:
            typer.echo(f"waiting for a block with {transaction_hash} (up to {wait_seconds:g} s)", err=True)
            announced = True
        left = deadline - time.monotonic()
        if left <= 0:
            raise OperationError(
                f"{transaction_hash} was sent but not included within {wait_seconds:g} s; a later block may "
                "still include it"
            )
        time.sleep(min(backoff.next_pause(), left))


def _summary(receipt: dict[str, Any], transaction_hash: str) -> str:
    gas_used = parse_quantity(receipt.get("gasUsed"), "gasUsed")
    price = parse_quantity(receipt.get("effectiveGasPrice"), "effectiveGasPrice")
    rows = {
        "transaction": transaction_hash,
        "block": str(parse_quantity(receipt.get("blockNumber"), "blockNumber")),
        "status": "success" if receipt.get("status") == "0x1" else "failed",
        "gas used": str(gas_used),
        "fee": exact_amount(gas_used * price),
    }
    return "\n".join(f"{name:<12} {text}" for name, text in rows.items())
