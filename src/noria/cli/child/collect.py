"""``noria child collect``: pays out what `Portal` owes an account."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Annotated, Final

import typer

from noria.bindings.unblocking_sender import parent_sender
from noria.childchain.client.names import find_child
from noria.childchain.client.payments import reach_operator, sign_payment, submit
from noria.childchain.genesis import child_chain_id
from noria.cli.shared.child_options import ParentOption
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import address_option, connected
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import show
from noria.execution.system_contracts import PORTAL
from noria.portal.client.debts import plan_collection
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import BadArgument

EXAMPLES: Final = examples("noria child collect --account 0x…", "noria child collect --child farm")


@with_groups
def collect(
    *,
    chain: Annotated[
        str | None,
        typer.Option(
            "--child", help="The chain that owes it.", metavar="CHILD", show_default="the main chain"
        ),
    ] = None,
    account: Annotated[
        str | None, typer.Option(help="The account that is owed.", metavar="ADDRESS", show_default="yours")
    ] = None,
    to: Annotated[
        str | None, typer.Option(help="Pay your money to another account instead.", metavar="ADDRESS")
    ] = None,
    parent: ParentOption = None,
    keys: KeyOptions,
    json_output: JsonOption = False,
) -> None:
    """Have Portal pay a refund or change that its recipient refused.

    Portal first pays with 2,300 gas, which is too little for some contracts. This payment gets all it needs.
    """
    if to is not None and chain is not None:
        raise BadArgument("a child pays only the account that it owes: omit --to")
    named = None if account is None else address_option(account, "--account")
    recipient = None if to is None else address_option(to, "--to")
    key = keys.key()
    who = named or key.address

    async def run() -> int:
        async with connected(parent, pays=True, child=chain) as main:
            if chain is None:
                amount, call = await plan_collection(main, key.address, who, recipient)
                if amount:
                    await parent_sender(main, key).send_call(PORTAL, call)
                return amount
            child = find_child(main.genesis_root, chain)
        async with reach_operator(child, child_chain_id(main.chain_id, child.number)) as operator:
            amount, call = await plan_collection(operator, key.address, who, None)
            if amount:
                sign = partial(sign_payment, operator, key, PORTAL, 0, call)
                await submit(operator, await sign(), sign)
            return amount

    amount = asyncio.run(run())
    paid = f"{exact_amount(amount)} went to {checksum_address(recipient or who)}"
    text = paid if amount else f"Portal owes {checksum_address(who)} nothing on {chain or 'the main chain'}"
    show(json_output, text, recipient=recipient or who, wei=str(amount))
