"""``noria child status`` and ``add``: the children of a network, and their names on this machine."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import asdict, replace
from typing import Annotated, Final

import typer

from noria.childchain.client.names import (
    KnownChild,
    check_name,
    find_child,
    known_children,
    lookup_child,
    remember_child,
)
from noria.childchain.client.progress import print_step
from noria.childchain.client.session import final_child, open_replica
from noria.childchain.client.status import ChildStatus, read_status
from noria.childchain.hub.views import read_child, read_count
from noria.childchain.replica.chain import Replica
from noria.cli.child.session import message_fields, token_fields, transfer_fields
from noria.cli.shared.child_options import ParentOption
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.node_access import address_option, connected
from noria.cli.shared.output import note, show
from noria.client.wallet import open_wallet
from noria.node.logs import configure_logging
from noria.portal.client.debts import read_debts
from noria.portal.client.tokens import stuck_transfers
from noria.portal.status import Debt
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount, format_amount
from noria.primitives.errors import OperationError
from noria.primitives.formatting import short_amount
from noria.primitives.text import one_line
from noria.primitives.times import format_duration
from noria.primitives.types import Address, Hash32

app = typer.Typer()
LISTED_MAX: Final = 200


@app.command("list", epilog=examples("noria child list"))
def list_children(parent: ParentOption = None, json_output: JsonOption = False) -> None:
    """List the children."""
    asyncio.run(_list(parent, json_output))


@app.command(epilog=examples("noria child status shop"))
def status(
    child: Annotated[
        str | None, typer.Argument(help="A child's name or number.", metavar="CHILD", show_default="all")
    ] = None,
    account: Annotated[
        str | None, typer.Option(help="Account to show.", metavar="ADDRESS", show_default="the wallet")
    ] = None,
    parent: ParentOption = None,
    json_output: JsonOption = False,
) -> None:
    """Check a child and show your money on it.

    Without a child, the command is `noria child list`.
    """
    if child is None:
        asyncio.run(_list(parent, json_output))
        return
    address = open_wallet(report=note).address if account is None else address_option(account, "--account")

    async def read() -> tuple[ChildStatus, list[Debt], dict[Hash32, str]]:
        async with _opened(parent, child) as (replica, known):
            found = await read_status(replica, known, address, time.time())
            return (
                found,
                await read_debts(replica, address),
                await stuck_transfers(replica.access, found.transfers),
            )

    found, debts, stuck = asyncio.run(read())
    fields = asdict(found)
    for name in ("bond", "locked", "deposit_room", "price", "balance", "arriving"):
        fields[f"{name}_wei"] = None if (wei := fields.pop(name)) is None else str(wei)
    fields["withdrawals"] = [message_fields(each) | {"seconds": left} for each, left in found.withdrawals]
    fields["tokens"] = [token_fields(*each) for each in found.tokens]
    fields["transfers"] = [transfer_fields(each) | {"cause": stuck.get(each.id)} for each in found.transfers]
    fields["owed"] = [each.fields() for each in debts]
    rows = [*_rows(found, stuck), *(("owed", str(each)) for each in debts)]
    show(json_output, "\n".join(f"{name:<12} {one_line(text)}" for name, text in rows), **fields)


@app.command(epilog=examples("noria child add shop 1 --url http://127.0.0.1:8601"))
def add(
    name: Annotated[str, typer.Argument(help="What this machine calls the child.", metavar="NAME")],
    number: Annotated[int, typer.Argument(help="The child's number.", metavar="NUMBER", min=1)],
    url: Annotated[str | None, typer.Option(help="The RPC URL of its operator.")] = None,
    parent: ParentOption = None,
) -> None:
    """Remember a name and a URL for a child that runs on another machine."""

    async def remember() -> None:
        async with connected(parent) as access:
            child = find_child(access.genesis_root, number)
            await final_child(access, child)
        if (other := lookup_child(child.parent, name)) is not None and other.number != number:
            raise OperationError(
                f"{name} is already child {other.number}: rename that one, or use another name"
            )
        remember_child(replace(child, name=name, url=url or child.url))

    check_name(name)
    asyncio.run(remember())
    print(f"{name} is child {number}")


async def read_child_status(parent: str | None, reference: str, account: Address) -> ChildStatus:
    """Rebuild a child from the main chain, and read its state and an account's money."""
    async with _opened(parent, reference) as (replica, child):
        return await read_status(replica, child, account, time.time())


@asynccontextmanager
async def _opened(parent: str | None, reference: str) -> AsyncIterator[tuple[Replica, KnownChild]]:
    configure_logging("warning")
    async with connected(parent) as access:
        child = find_child(access.genesis_root, reference)
        async with open_replica(access, child, print_step) as replica:
            yield replica, child


def _rows(found: ChildStatus, stuck: dict[Hash32, str]) -> Iterator[tuple[str, str]]:
    yield "child", f"{found.name} (number {found.number})" if found.name else str(found.number)
    yield "chain id", str(found.chain_id)
    leaving = f"about {format_duration(found.leave_seconds)}" if found.leave_seconds else "a few blocks"
    if found.operator is None:
        yield "operator", "none; see `noria child leave` and `noria child take`"
    else:
        yield "operator", checksum_address(found.operator)
        yield "url", found.url or "unknown; see `noria child add`"
        yield "price", "no answer" if found.price is None else f"{format_amount(found.price, 'gwei')} per gas"
        leaving += f", or {format_duration(found.forced_leave_seconds)} against a hostile operator"
    yield "bond", exact_amount(found.bond)
    yield "deposits", f"{short_amount(found.locked)}, with room for {exact_amount(found.deposit_room)}"
    disk = f"{found.disk_bytes / 1e9:,.0f} GB"
    yield "rate", f"{found.rate:,} gas per second; a watcher needs up to {disk} of disk"
    if (age := found.last_batch_age_seconds) is None:
        yield "last batch", "none"
    else:
        yield "last batch", f"{found.batches}, {format_duration(age)} ago; {found.final_batches} final"
    yield "blocks", f"FALSE: {found.fault}; run `noria child leave` now" if found.fault else "all true"
    yield "challenges", f"{found.open_challenges} open"
    yield "inbox", f"{found.waiting_entries} waiting"
    yield "leaving", f"takes {leaving}"
    yield "account", checksum_address(found.account)
    arriving = f", and {exact_amount(found.arriving)} in the inbox" if found.arriving else ""
    yield "balance", f"{exact_amount(found.balance)} committed{arriving}"
    for message, seconds in found.withdrawals:
        due = f"final in {format_duration(seconds)}" if seconds else "ready for `noria child claim`"
        yield "withdrawal", f"number {message.index}, {exact_amount(message.value)}: {due}"
    for token, amount in found.tokens:
        yield "token", f"{token.format(amount)}, at {checksum_address(token.child_address)} on the child"
    for each in found.transfers:
        way = "to the child" if each.target else "to the main chain"
        yield "transfer", f"{each} {way}: {each.command(found.name or found.number)} completes it"
        if each.id in stuck:
            yield "stuck", stuck[each.id]


async def _list(parent: str | None, json_output: bool) -> None:
    async with connected(parent) as access:
        count = await read_count(access)
        final = await access.finalised_number()
        names = {each.number: each.name for each in known_children(access.genesis_root)}
        numbers = sorted({*names, *range(max(count - LISTED_MAX, 0) + 1, count + 1)})
        states = await asyncio.gather(*(read_child(access, number) for number in numbers))
    lines = [f"{'number':<8} {'name':<16} {'operator':<42} deposits"]
    children = []
    for number, state in zip(numbers, states, strict=True):
        if state is not None and state.created <= final:
            name = names.get(number)
            operator = checksum_address(state.operator) if state.operator else "none"
            lines.append(f"{number:<8} {name or '-':<16} {operator:<42} {short_amount(state.locked)}")
            children.append(
                {"number": number, "name": name, "operator": state.operator, "locked_wei": str(state.locked)}
            )
    if count > LISTED_MAX:
        lines.append(f"of {count} children, these are yours and the newest {LISTED_MAX}")
    text = "\n".join(lines) if children else "this network has no children: run `noria child start NAME`"
    show(json_output, text, children=children)
