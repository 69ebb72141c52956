"""``noria child force``: runs a transaction on a child without the operator's consent."""

from __future__ import annotations

from typing import Annotated, Final

import typer

from noria._core import InvalidTransaction, Transaction, decode_transaction
from noria.childchain.client import forcing
from noria.childchain.client.session import Session
from noria.cli.child.session import run_session
from noria.cli.shared.child_options import ChildArgument, ParentOption
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import address_option, amount_option
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import show
from noria.primitives.errors import BadArgument, bad_argument
from noria.primitives.hexes import parse_data
from noria.primitives.types import Address

EXAMPLES: Final = examples(
    'noria child force shop send 0x… "1 NOR"',
    "noria child force shop call 0x… 0x3ccfd60b",
    "noria child force shop raw 0x02f8…",
)
FORMS: Final = "`send ADDRESS AMOUNT`, `call ADDRESS DATA [AMOUNT]` or `raw SIGNED`"


@with_groups
def force(
    *,
    child: ChildArgument,
    words: Annotated[list[str], typer.Argument(help=f"{FORMS}.", metavar="TRANSACTION")],
    gas: Annotated[int | None, typer.Option(help="Gas limit.", show_default="estimated")] = None,
    nonce: Annotated[int | None, typer.Option(help="Nonce.", show_default="the next committed one")] = None,
    room: Annotated[
        int | None, typer.Option(help="Bytes of state that it may use.", show_default="measured")
    ] = None,
    wait: Annotated[bool, typer.Option(help="Wait until it has run, and remove an idle operator.")] = True,
    parent: ParentOption = None,
    keys: KeyOptions,
    json_output: JsonOption = False,
) -> None:
    """Run a payment or a contract call that the operator ignores.

    The transaction goes through the main chain, so it also runs if the child has no operator.
    """
    wanted: Transaction | tuple[Address, int, bytes]
    match words:
        case ["send", to, amount]:
            wanted = (address_option(to, "ADDRESS"), amount_option(amount, "AMOUNT"), b"")
        case ["call", to, data, *rest] if len(rest) <= 1:
            value = amount_option(rest[0], "AMOUNT") if rest else 0
            wanted = (address_option(to, "ADDRESS"), value, _data(data, "DATA"))
        case ["raw", signed]:
            if gas is not None or nonce is not None:
                raise BadArgument("a signed transaction has its gas limit and nonce: omit --gas and --nonce")
            try:
                wanted = decode_transaction(_data(signed, "SIGNED"))
            except InvalidTransaction as error:
                raise BadArgument(f"SIGNED is not a signed transaction: {error.args[-1]}") from None
        case _:
            raise BadArgument(f'write the transaction as {FORMS}, with the amount in quotes: "1 NOR"')

    async def operation(session: Session) -> None:
        signed = forcing.sign_forced(session, *wanted, gas, nonce) if isinstance(wanted, tuple) else wanted
        if wait:
            block = (await forcing.force(session, signed, room)).block_number
            place = f"ran in block {block} of"
        else:
            await forcing.enqueue(session, signed, room)
            block = None
            place = "waits in the inbox of"
        text = f"transaction 0x{signed.hash.hex()} {place} {session.child.label}"
        show(json_output, text, transaction=signed.hash, block=block)

    key = keys.key()
    hint = "a forced transaction stays in the inbox; `noria child claim --wait` sees it through"
    run_session(child, parent, key, operation, hint)


def _data(text: str, name: str) -> bytes:
    with bad_argument(ValueError, prefix=f"{name}: "):
        return parse_data(text.strip())
