"""``noria oracle fund`` and ``claim``: the money of feeds, and the credit of accounts."""

from __future__ import annotations

from typing import Annotated

import typer

from noria.cli.oracle.descriptions import describe_money, money_warning
from noria.cli.oracle.feed_options import positive_amount
from noria.cli.oracle.session import run_as
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import NodeOption, address_option
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import note, show
from noria.oracle.client.account import OracleAccount
from noria.oracle.client.names import find_feed, is_address
from noria.oracle.hub.calls import claim_call, fund_call
from noria.oracle.hub.views import read_credit, read_feed
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import format_amount
from noria.primitives.errors import BadArgument, OperationError

app = typer.Typer()


@app.command(epilog=examples('noria oracle fund 0x5FbDB2315678afecb367f032d93F642f64180aa3 "1 NOR"'))
@with_groups
def fund(
    *,
    who: Annotated[str, typer.Argument(help="A panel's feed, a contract that asks, or `me`.", metavar="WHO")],
    amount: Annotated[str, typer.Argument(help='With its unit, in quotes: "1 NOR".', metavar="AMOUNT")],
    force: Annotated[bool, typer.Option("--force", help="Accept an address without a contract.")] = False,
    keys: KeyOptions,
    node: NodeOption = None,
    json_output: JsonOption = False,
) -> None:
    """Add money to a feed, or credit to a contract that sends requests. You cannot take it back."""
    wei = positive_amount(amount, "AMOUNT")
    given = address_option(who.strip(), "WHO") if is_address(who) else None

    async def pay(account: OracleAccount) -> None:
        access = account.access
        address = account.address if who == "me" else given or (await find_feed(access, who)).address
        name = checksum_address(address)
        feed = await read_feed(access, address)
        if feed is not None and not feed.definition.uses_panel:
            raise OperationError(f"{name} has named signers and needs no money: they pay their own gas")
        if not (force or address == account.address or await access.code(address)):
            raise OperationError(f"{name} is no feed or contract on this chain: check it, or add --force")
        await account.call_hub(f"paying {format_amount(wei)} for {name}", fund_call(address), wei)
        if (feed := await read_feed(access, address)) is None:
            credit = await read_credit(access, address)
            text = f"{name} has {format_amount(credit)} of credit"
            show(json_output, text, account=address, credit_wei=str(credit))
            return
        if warning := money_warning(feed):
            note(f"warning: {warning}")
        text = f"{name} has {describe_money(feed.money, feed.round_price, feed.terms.every)}"
        show(json_output, text, feed=address, money_wei=str(feed.money))

    run_as(keys.key(), node, pay)


@app.command(epilog=examples("noria oracle claim"))
@with_groups
def claim(
    *,
    to: Annotated[
        str | None, typer.Option(help="The recipient.", metavar="ADDRESS", show_default="the account itself")
    ] = None,
    keys: KeyOptions,
    node: NodeOption = None,
    json_output: JsonOption = False,
) -> None:
    """Withdraw your credit: refunds, your sources' fees and a reporter's earnings."""
    given = None if to is None else address_option(to, "--to")
    if given is not None and not any(given):
        raise BadArgument("--to: money for the zero address is lost; name an account")

    async def withdraw(account: OracleAccount) -> None:
        recipient = given or account.address
        text = f"{checksum_address(account.address)} has no credit"
        if credit := await read_credit(account.access, account.address):
            await account.call_hub("withdrawing the credit", claim_call(recipient))
            text = f"{format_amount(credit)} went to {checksum_address(recipient)}"
        show(json_output, text, recipient=recipient, wei=str(credit))

    run_as(keys.key(), node, withdraw)
