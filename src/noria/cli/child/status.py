"""``noria child status`` and ``add``: the children of a network, and their names on this machine."""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import asdict
from typing import Annotated

import typer

from noria.account.wallet import open_wallet
from noria.childchain.client.history.old_withdrawals import ALL_OPTION, describe_skipped
from noria.childchain.client.keepers.consent import describe_keeper, describe_trust
from noria.childchain.client.listing import LISTED_MAX, name_child, read_children
from noria.childchain.client.names import check_name
from noria.childchain.client.progress import print_step
from noria.childchain.client.status import ChildStatus, read_status
from noria.childchain.hub.keepers import Roster
from noria.cli.child.connection import opened_child
from noria.cli.child.json_fields import keepers_fields, message_fields, token_fields, transfer_fields
from noria.cli.shared import render
from noria.cli.shared.child_options import HistoryOptions, ParentOption
from noria.cli.shared.command import command
from noria.cli.shared.node_access import address_option, connected, warn_of_unprotected_children
from noria.cli.shared.output import CliOutput, note
from noria.cli.shared.render import TextTableColumn
from noria.portal.client.debts import read_debts
from noria.portal.client.tokens import stuck_transfers
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount, format_amount
from noria.primitives.formatting import short_amount
from noria.primitives.hexes import format_data
from noria.primitives.text import one_line
from noria.primitives.times import format_duration
from noria.primitives.types import Address, Hash32

app = typer.Typer()


@command(app, "list", examples=["noria child list"])
async def list_children(parent: ParentOption = None) -> CliOutput:
    """List the children."""
    return await _list(parent)


@command(app, examples=["noria child status shop"])
async def status(
    *,
    child: Annotated[
        str | None, typer.Argument(help="A child's name or number.", metavar="CHILD", show_default="all")
    ] = None,
    account: Annotated[
        str | None, typer.Option(help="Account to show.", metavar="ADDRESS", show_default="the wallet")
    ] = None,
    all_withdrawals: Annotated[
        bool,
        typer.Option(ALL_OPTION, help="Also read the old withdrawals of others, so that none is hidden."),
    ] = False,
    history: HistoryOptions,
    parent: ParentOption = None,
) -> CliOutput:
    """Check a child and show your money on it.

    Without a child, the command is `noria child list`.
    """
    if child is None:
        return await _list(parent)
    address = open_wallet(report=note).address if account is None else address_option(account, "--account")
    async with opened_child(child, parent, history, None if all_withdrawals else address) as (replica, known):
        found = await read_status(replica, known, address, time.time(), history.read(), print_step)
        debts = await read_debts(replica, address)
        stuck = await stuck_transfers(replica.access, found.transfers)
    fields = asdict(found)
    for name in ("bond", "locked", "deposit_room", "price", "balance", "arriving"):
        fields[f"{name}_wei"] = None if (wei := fields.pop(name)) is None else str(wei)
    fields["withdrawals"] = [message_fields(each) | {"seconds": left} for each, left in found.withdrawals]
    fields["tokens"] = [token_fields(*each) for each in found.tokens]
    fields["transfers"] = [transfer_fields(each) | {"cause": stuck.get(each.id)} for each in found.transfers]
    fields["keepers"] = keepers_fields(found.keepers)
    fields["owed"] = [each.fields() for each in debts]
    rows = [*_rows(found, stuck), *(("owed", str(each)) for each in debts)]
    return CliOutput(render.prose_fields([(name, one_line(text)) for name, text in rows], width=11), fields)


@command(app, examples=["noria child add shop 1 --url http://127.0.0.1:8601"])
async def add(
    name: Annotated[str, typer.Argument(help="What this machine calls the child.", metavar="NAME")],
    number: Annotated[int, typer.Argument(help="The child's number.", metavar="NUMBER", min=1)],
    url: Annotated[str | None, typer.Option(help="The RPC URL of its operator.")] = None,
    parent: ParentOption = None,
) -> CliOutput:
    """Remember a name and a URL for a child that runs on another machine."""
    check_name(name)
    async with connected(parent) as access:
        child = await name_child(access, number, name, url)
    return CliOutput(f"{name} is child {number}", {"name": name, "number": number, "url": child.url})


async def read_child_status(
    parent: str | None, reference: str, account: Address, history: HistoryOptions
) -> ChildStatus:
    """Rebuild a child from the main chain, and read its state and an account's money."""
    async with opened_child(reference, parent, history, account) as (replica, child):
        return await read_status(replica, child, account, time.time(), history.read(), print_step)


def _rows(found: ChildStatus, stuck: dict[Hash32, str]) -> Iterator[tuple[str, str]]:
    yield "child", f"{found.name} (number {found.number})" if found.name else str(found.number)
    yield "chain id", str(found.chain_id)
    leaving = f"about {format_duration(found.leave_seconds)}" if found.leave_seconds else "a few blocks"
    if found.operator is None:
        yield "operator", "none; see `noria child leave` and `noria child take`"
    else:
        yield "operator", checksum_address(found.operator)
        yield "url", found.url or "unknown; see `noria child add`"
        silence = "no answer" if found.url else "unknown without the operator's URL"
        yield "price", silence if found.price is None else f"{format_amount(found.price, 'gwei')} per gas"
        leaving += f", or {format_duration(found.forced_leave_seconds)} against a hostile operator"
    if (roster := found.keepers) is not None:
        yield "keepers", f"{_quorum(roster)} sign each batch; their hash is {format_data(roster.hash)}"
        problems = {each.keeper: each.problem for each in found.keeper_reports}
        for keeper in roster.keepers:
            answer = problems.get(keeper.address, "it was not asked") or "it has the present state"
            yield "keeper", f"{describe_keeper(keeper)}: {answer}"
        for warning in found.warnings:
            yield "warning", warning
        yield "trust", describe_trust(roster)
        leaving += ", and needs a copy of the data"
    yield "bond", exact_amount(found.bond)
    room = f"with room for {exact_amount(found.deposit_room)}"
    if found.unchecked:
        room = "and this machine sends none while it lacks a batch"
    yield "deposits", f"{short_amount(found.locked)}, {room}"
    disk = f"{found.disk_bytes / 1e9:,.0f} GB"
    yield "rate", f"{found.rate:,} gas per second; a watcher needs up to {disk} of disk"
    if (age := found.last_batch_age_seconds) is None:
        yield "last batch", "none"
    else:
        yield "last batch", f"{found.batches}, {format_duration(age)} ago; {found.final_batches} final"
    yield "blocks", _verdict(found)
    yield "challenges", f"{found.open_challenges} open"
    yield "inbox", f"{found.waiting_entries} waiting"
    yield "leaving", f"takes {leaving}"
    yield "account", checksum_address(found.account)
    arriving = f", and {exact_amount(found.arriving)} in the inbox" if found.arriving else ""
    balance = f"{exact_amount(found.balance)} committed{arriving}"
    yield "balance", f"unknown; before the missing batch, {balance}" if found.unchecked else balance
    for message, seconds in found.withdrawals:
        due = f"final in {format_duration(seconds)}" if seconds else "ready for `noria child claim`"
        yield "withdrawal", f"number {message.index}, {exact_amount(message.value)}: {due}"
    if found.unread_withdrawals:
        yield "unread", describe_skipped(found.unread_withdrawals, ALL_OPTION)
    for token, amount in found.tokens:
        yield "token", f"{token.format(amount)}, at {checksum_address(token.child_address)} on the child"
    for each in found.transfers:
        way = "to the child" if each.target else "to the main chain"
        yield "transfer", f"{each} {way}: {each.command(found.name or found.number)} completes it"
        if each.id in stuck:
            yield "stuck", stuck[each.id]


def _verdict(found: ChildStatus) -> str:
    if found.fault:
        return f"FALSE: {found.fault}; run `noria child leave` now"
    if found.unchecked:
        return f"UNKNOWN: {found.unchecked}"
    if found.suspicion:
        return f"SUSPECT: {found.suspicion}"
    if found.true_since == 1:
        return "all true"
    if found.true_since > found.batches:
        return "none checked; all batches are final and were skipped"
    return f"true since batch {found.true_since}; earlier ones were skipped"


def _quorum(roster: Roster | None) -> str:
    return "-" if roster is None else f"{roster.need} of {len(roster.keepers)}"


async def _list(parent: str | None) -> CliOutput:
    async with connected(parent) as access:
        children, count = await read_children(access)
        await warn_of_unprotected_children(access)
    if not children:
        return CliOutput("this network has no children: run `noria child start NAME`", {"children": []})
    shows_keepers = any(each.keepers for each in children)
    rows = []
    entries = []
    for each in children:
        operator = checksum_address(each.operator) if each.operator else "none"
        row = (each.number, each.name or "-", operator, short_amount(each.locked))
        rows.append((*row, _quorum(each.keepers)) if shows_keepers else row)
        entries.append(
            {
                "number": each.number,
                "name": each.name,
                "operator": each.operator,
                "locked_wei": str(each.locked),
                "keepers": keepers_fields(each.keepers),
            }
        )
    columns = [
        TextTableColumn("number", 8),
        TextTableColumn("name", 16),
        TextTableColumn("operator", 42),
        TextTableColumn("deposits"),
    ]
    if shows_keepers:
        columns.append(TextTableColumn("keepers"))
    text = render.table(columns, rows, gap=1)
    if shows_keepers:
        text += f"\non a child with keepers, {describe_trust()}. `noria child status CHILD` names them"
    if count > LISTED_MAX:
        text += f"\nof {count} children, these are yours and the newest {LISTED_MAX}"
    return CliOutput(text, {"children": entries})
