"""``noria wallet``: the account that pays for jobs."""

from __future__ import annotations

from typing import Annotated

import typer

from noria.account.wallet import new_wallet, open_wallet
from noria.cli.shared.child_options import HistoryOptions
from noria.cli.shared.command import JsonOption, command
from noria.cli.shared.node_access import NodeOption, address_option, amount_option
from noria.cli.shared.output import CliOutput, note
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import format_amount
from noria.primitives.errors import BadArgument
from noria.primitives.formatting import short_amount

app = typer.Typer(
    help="Manage the account that pays for jobs.\n\nThe wallet is created on first use and stored, "
    "encrypted, in your data folder. Set `NORIA_WALLET` to use another folder, or `NORIA_PASSWORD_FILE` to "
    "use your own password.",
    no_args_is_help=True,
)

AddressArgument = Annotated[
    str | None, typer.Argument(help="Account to query.", metavar="ADDRESS", show_default="the wallet")
]


@command(app, "new", examples=["noria wallet new", "NORIA_WALLET=./wallet noria wallet new"])
def new(json_output: JsonOption = False) -> None:
    """Create a wallet and print its address.

    Each folder holds one wallet. An existing wallet is never overwritten.
    """
    made = new_wallet()
    CliOutput(str(made), {"address": str(made), "key_file": str(made.path)}).print(as_json=json_output)
    if not json_output:
        typer.echo(f"key file: {made.path}", err=True)


@command(app, "address", examples=["noria wallet address"])
def address() -> CliOutput:
    """Print the wallet's address, creating the wallet if needed."""
    opened = open_wallet()
    return CliOutput(str(opened), {"address": str(opened), "key_file": str(opened.path)})


@command(
    app,
    "balance",
    examples=[
        "noria wallet balance",
        "noria wallet balance --child shop",
        "noria wallet balance 0x… --node http://127.0.0.1:8545",
    ],
)
async def balance(
    *,
    owner: AddressArgument = None,
    node: NodeOption = None,
    child: Annotated[
        str | None,
        typer.Option(
            "--child", metavar="CHILD", help="Read this child chain's committed balance, from the main chain."
        ),
    ] = None,
    history: HistoryOptions,
    json_output: JsonOption = False,
) -> None:
    """Print an account's balance.

    The balance excludes the unspent budgets of jobs. Standard error lists them, and says when they return.
    On a machine with a miner and no wallet, the default is the miner's account.
    """
    from noria.cli.wallet.funds import read_balance, read_child_balance
    from noria.operate.miner.folder import known_folders

    if child is None and history.child_node:
        raise BadArgument("--child-node needs --child: without it, the balance would be the main chain's")
    holder = None if owner is None else address_option(owner, "ADDRESS")
    if child is None and known_folders():
        from noria.cli.wallet.own_miner import find_holder

        holder, node = await find_holder(holder, node)
    holder = holder or open_wallet(report=note).address
    if child is None:
        wei, jobs = await read_balance(node, holder)
    else:
        wei, jobs = await read_child_balance(node, child, holder, history)
    fields = {
        "address": checksum_address(holder),
        "balance": format_amount(wei),
        "wei": str(wei),
        "locked_wei": None if jobs is None else str(sum(int(job["locked_wei"]) for job in jobs)),
        "jobs": jobs,
    }
    CliOutput(format_amount(wei), fields).print(as_json=json_output)
    if not json_output:
        for job in jobs or ():
            amount = short_amount(int(job["locked_wei"]))
            note(f"{amount} more is locked in job {job['job']}, {job['returns']}")


@command(app, "faucet", examples=["noria wallet faucet", "noria wallet faucet --amount '5 NOR' --to 0x…"])
async def faucet(
    amount: Annotated[str, typer.Option(help="Amount to request.", metavar="AMOUNT")] = "100 NOR",
    to: Annotated[
        str | None, typer.Option("--to", help="Recipient.", metavar="ADDRESS", show_default="the wallet")
    ] = None,
    node: NodeOption = None,
) -> CliOutput:
    """Get NOR from the network's faucet.

    In a group, the issuer of your invitation pays, up to its allowance; a member pays from its own account.
    On a local network, the development accounts pay. On a public network, a founder pays at most 10 NOR,
    five times a day.
    """
    from noria.cli.wallet.funds import draw_faucet

    wei = amount_option(amount, "--amount")
    receiver = open_wallet().address if to is None else address_option(to, "--to")
    answer = await draw_faucet(node, receiver, wei)
    text = f"{answer['address']} received {answer['amount']} in block {answer['block']}"
    return CliOutput(f"{text}; balance {answer['balance']}", answer)
