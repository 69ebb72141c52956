"""``noria oracle feed`` and ``post``: opens a feed, and reports a value by hand."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

import typer

from noria.cli.oracle.descriptions import describe_money, describe_terms, money_warning
from noria.cli.oracle.feed_options import (
    DECIMALS,
    REVERTS,
    FeedArgument,
    Timing,
    TitleOption,
    encode_title,
    feed_terms,
    own_title,
    positive_amount,
    read_feed_source,
)
from noria.cli.oracle.session import run_as
from noria.cli.oracle.source_options import ArgOption, CheckOptions, ExpectOption, parse_arg_options
from noria.cli.oracle.trial import check_source
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import NodeOption, address_option
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import note, show
from noria.cli.shared.quantities import parse_value
from noria.oracle.client.account import OracleAccount
from noria.oracle.client.clock import signing_time
from noria.oracle.client.names import find_feed
from noria.oracle.client.trust import require_panel
from noria.oracle.descriptions import describe_trust
from noria.oracle.hub.views import read_feed, read_parameters, read_round_price
from noria.oracle.sources.document import SourceDocument
from noria.oracle.sources.values import show_number
from noria.oracle.terms import LATE_SECONDS, FeedDefinition, FeedTerms
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.formatting import short_amount
from noria.primitives.types import ZERO_HASH, Address

app = typer.Typer()


@app.command(
    epilog=examples(
        "noria oracle feed ETH-USD --signer me", 'noria oracle feed price.json --panel --fund "50 NOR"'
    )
)
@with_groups
def feed(
    *,
    subject: Annotated[str, typer.Argument(help="A title, or a source's .json file.", metavar="TITLE|FILE")],
    signer: Annotated[
        list[str] | None, typer.Option(help="`me` or an address. Repeat it for a group.", metavar="ADDRESS")
    ] = None,
    panel: Annotated[bool, typer.Option("--panel", help="Publish the source; the panel signs.")] = False,
    fund: Annotated[
        str | None, typer.Option(help="Money for the panel. It is never returned.", metavar="AMOUNT")
    ] = None,
    arg: ArgOption = None,
    title: TitleOption = None,
    decimals: Annotated[
        int | None, typer.Option(help="Decimals of a feed without a file.", show_default=str(DECIMALS))
    ] = None,
    timing: Timing,
    spread: Annotated[str, typer.Option(help="How far signers may differ.", metavar="PERCENT")] = "5%",
    expect: ExpectOption = None,
    checks: CheckOptions,
    keys: KeyOptions,
    node: NodeOption = None,
    json_output: JsonOption = False,
) -> None:
    """Open a feed and print its address. Nobody can change it afterwards."""
    if panel == bool(signer):
        raise BadArgument("say who signs: either --signer me (or addresses), or --panel")
    if panel and fund is None:
        raise BadArgument('the panel works only for money: add --fund "50 NOR", or another amount')
    if fund is not None and not panel:
        raise BadArgument("named signers are not paid: leave out --fund")
    if "://" in subject:
        raise BadArgument("a URL is not a source: make a file from it with `noria oracle new`")
    money = 0 if fund is None else positive_amount(fund, "--fund")
    args = parse_arg_options(arg)
    source = read_feed_source(subject) if panel or subject.lower().endswith(".json") else None
    if title is not None and (panel or source is None):
        raise BadArgument("--title goes with a source's file and --signer: leave it out")
    if source is None:
        if args or expect:
            raise BadArgument("--arg and --expect need a source: give its .json file instead of a title")
        name = ZERO_HASH
        label = encode_title(subject)
        decimals = DECIMALS if decimals is None else decimals
    elif decimals in (None, source.decimals):
        name, label = (source.name, args) if panel else (ZERO_HASH, own_title(source, args, title))
        decimals = source.decimals
    else:
        raise BadArgument(f"{subject} has {source.decimals} decimals: change them there, not with --decimals")
    terms = feed_terms(decimals, timing, spread, panel=panel)
    key = keys.key(create=True)
    definition = FeedDefinition(name, label, terms, _signers(signer or (), key.address))
    if source is not None:
        check_source(source, args, checks, trusted=not panel, expect=expect)

    async def open_feed(account: OracleAccount) -> None:
        members = await require_panel(account.access) if panel else None
        if members is not None and members.is_stand_in:
            raise OperationError(
                "`noria dev --oracle` answers requests, but serves no feeds: sign the feed yourself with "
                "--signer me, or use `noria network up --oracle`"
            )
        note(f"terms: {describe_terms(terms)}")
        note(f"trust: {describe_trust(definition, members)}")
        note(f"note: {REVERTS}")
        if source is not None and panel:
            await _prepare_for_panel(account, source, terms, money)
        if exists := await read_feed(account.access, definition.address) is not None:
            note("this feed exists already" + (", so it only gets the money" if panel else ""))
        if panel or not exists:
            await account.open(definition, money)
        state = await read_feed(account.access, definition.address)
        if state is not None and (warning := money_warning(state)):
            note(f"warning: {warning}")

    run_as(key, node, open_feed)
    show(json_output, checksum_address(definition.address), feed=definition.address)


def _signers(texts: Sequence[str], me: Address) -> tuple[Address, ...]:
    signers = sorted(me if text == "me" else address_option(text, "--signer") for text in texts)
    if len(set(signers)) < len(signers):
        raise BadArgument("--signer names one account twice: name each once")
    return tuple(signers)


async def _prepare_for_panel(
    account: OracleAccount, source: SourceDocument, terms: FeedTerms, money: int
) -> None:
    limits = await read_parameters(account.access)
    if terms.every < limits.every_min_seconds or terms.heartbeat < limits.paid_gap_seconds:
        raise BadArgument(
            f"this chain's panel needs at least --every {limits.every_min_seconds}s and --heartbeat "
            f"{limits.paid_gap_seconds}s"
        )
    price = await read_round_price(account.access, await account.publish(source))
    if money < price:
        raise BadArgument(f"one reading costs {short_amount(price)}: raise --fund")
    note(f"money: {describe_money(money, price, terms.every)}; it is never returned")


# A negative value looks like an unknown option.
@app.command(
    epilog=examples("noria oracle post ETH-USD 2400", "noria oracle post Frost -3.5"),
    context_settings={"ignore_unknown_options": True},
)
@with_groups
def post(
    reference: FeedArgument,
    value: Annotated[str, typer.Argument(help="The value itself, such as 2400.5.", metavar="VALUE")],
    keys: KeyOptions,
    node: NodeOption = None,
    json_output: JsonOption = False,
) -> None:
    """Sign and report the next value of your own feed."""

    async def report(account: OracleAccount) -> None:
        state = await find_feed(account.access, reference, account.address)
        number = parse_value(value, state.terms.decimals)
        decimals = state.terms.decimals
        await account.check_signer(state.definition)
        await account.provide()
        signed_time = await signing_time(account.access, note)
        note(f"reporting to {checksum_address(state.address)}: waiting up to {LATE_SECONDS} s for a block")
        posted = await account.post(state.definition, signed_time, number)
        text = f"round {posted.round}: {show_number(number, decimals)} (contracts read {number})"
        show(json_output, text, feed=state.address, round=posted.round, value=str(number), time=posted.time)

    run_as(keys.key(), node, report)
