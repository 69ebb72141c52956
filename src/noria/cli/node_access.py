"""The node connection and the options that the market commands share."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Annotated

import typer

from noria.cli.errors import BadArgument

if TYPE_CHECKING:
    from noria.client.rpc_access import RpcAccess
    from noria.primitives.types import Address, Wei


NodeOption = Annotated[
    str | None,
    typer.Option(
        "--node",
        envvar="NORIA_NODE",
        help="URL of a node, or folder of a local network.",
        metavar="NODE",
        show_default="the local network",
    ),
]
JsonOption = Annotated[bool, typer.Option("--json", help="Print JSON.")]


@asynccontextmanager
async def connected(node: str | None) -> AsyncIterator[RpcAccess]:
    """Connect to the first node that answers, and close the connection on exit.

    Raises
    ------
    NoNode
        If no node answers, or `node` is neither a URL nor a network's folder.
    """
    from noria.client.chain_setup import connect

    access = (await connect(node)).access
    try:
        yield access
    finally:
        await access.close()


def amount_option(text: str, option: str) -> Wei:
    """Parse an option's value as an amount. Raise `BadArgument` if it is invalid."""
    from noria.primitives.amounts import parse_amount

    try:
        return parse_amount(text)
    except ValueError as error:
        raise BadArgument(f"{option}: {error}") from None


def address_option(text: str, option: str) -> Address:
    """Parse an option's value as an address. Raise `BadArgument` if it is invalid."""
    from noria.primitives.addresses import parse_address

    try:
        return parse_address(text)
    except ValueError as error:
        raise BadArgument(f"{option}: {error}") from None
