"""``noria oracle list``: the feeds, and how far each can be trusted."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict
from typing import Annotated, Final

import typer

from noria.bindings.access import ChainAccessError
from noria.cli.oracle.descriptions import conclusion, describe_money, describe_terms, money_warning, table
from noria.cli.oracle.session import run_on_node
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.node_access import NodeOption
from noria.cli.shared.output import note, show
from noria.client.providers.rpc_access import RpcAccess
from noria.oracle.client.clock import chain_now
from noria.oracle.client.errors import OracleError
from noria.oracle.client.explanation import INVALID_SOURCE
from noria.oracle.client.mirrors import MIRROR_LIMITS, list_mirrors
from noria.oracle.client.names import feeds_called, find_feed, is_address
from noria.oracle.client.reports import round_report
from noria.oracle.client.trust import FEW_SEATS, Seats, draw_chances, survey_seats
from noria.oracle.client.verification import Verification, verify_report
from noria.oracle.descriptions import TitledFeed, describe_trust, with_titles
from noria.oracle.hub.state import FeedState
from noria.oracle.hub.views import read_feed_count, read_feeds, read_served_feeds
from noria.oracle.observation import InvalidReport
from noria.oracle.observer_sandbox import CannotObserve, FunctionSandbox
from noria.oracle.sources.values import show_number
from noria.oracle.terms import PANEL_MIN, SIGNERS_MAX
from noria.primitives.addresses import checksum_address
from noria.primitives.formatting import count_of, short_amount
from noria.primitives.times import format_duration
from noria.primitives.types import Address

EXAMPLES: Final = examples("noria oracle list", "noria oracle list ETH-USD")
NEWEST_LISTED: Final = 100
CHECK_SECONDS: Final = 10
"""Time for the records of all listed feeds together."""
NAMED_CHECK_SECONDS: Final = 180


def list_feeds(
    reference: Annotated[
        str | None, typer.Argument(help="An address or a title.", metavar="FEED", show_default="all")
    ] = None,
    node: NodeOption = None,
    json_output: JsonOption = False,
) -> None:
    """List the feeds: value, age, signers, money, and who could falsify them."""
    run_on_node(node, lambda access: _list(access, reference, json_output))


async def _list(access: RpcAccess, reference: str | None, json_output: bool) -> None:
    count = await read_feed_count(access)
    seats = await survey_seats(access)
    feeds = await with_titles(access, await _select(access, reference, count))
    now = await chain_now(access)
    seconds = CHECK_SECONDS if reference is None else NAMED_CHECK_SECONDS
    checks, mirrors = await asyncio.gather(_check_latest(access, feeds, seconds), list_mirrors(access))
    titles = Counter(feed.title.casefold() for feed in feeds)
    blocks = []
    entries = []
    for feed in feeds:
        check = checks.get(feed.state.address)
        own = [mirror for mirror in mirrors if mirror.feed == feed.state.address]
        warnings = list(_warnings(feed, now, check, titles[feed.title.casefold()]))
        rows = [*_rows(feed, now, seats, check), *(("child", mirror.describe(now)) for mirror in own)]
        blocks.append(table([*rows, *(("warning", warning) for warning in warnings)]))
        mirrored = [mirror.fields() for mirror in own]
        entries.append({**_fields(feed, now, seats, check), "mirrors": mirrored, "warnings": warnings})
    if count == 0:
        blocks.append("this chain has no feeds: open one with `noria oracle feed ETH-USD --signer me`")
    elif len(feeds) < count:
        blocks.append(
            f"{len(feeds)} of {count_of(count, 'feed')} shown; `noria oracle list ADDRESS` shows any"
        )
    footer = [*_seat_rows(seats), *([("mirrors", MIRROR_LIMITS)] if mirrors else [])]
    show(
        json_output,
        "\n\n".join([*blocks, table(footer)]),
        feeds=entries,
        feed_count=count,
        seats={"count": seats.count, "new": seats.new, "joining": seats.joining, "bond_wei": str(seats.bond)},
        panel=seats.panel and {"number": seats.panel.number, "signers": seats.panel.signers},
        warnings=[text for name, text in footer if name in ("warning", "mirrors")],
    )


async def _select(access: RpcAccess, reference: str | None, count: int) -> list[FeedState]:
    if reference is None:
        newest = await read_feeds(access, max(count - NEWEST_LISTED, 0), NEWEST_LISTED)
        return list({feed.address: feed for feed in [*await read_served_feeds(access), *newest]}.values())
    called = [] if is_address(reference) else await feeds_called(access, reference)
    return called or [await find_feed(access, reference)]


async def _check_latest(
    access: RpcAccess, feeds: Sequence[TitledFeed], seconds: int
) -> dict[Address, Verification]:
    """Verify the latest rounds while time lasts. Evidence counts only if its record gives the value."""
    states = [feed.state for feed in feeds if feed.state.definition.uses_panel and feed.state.latest]
    if not states:
        return {}
    note(f"checking the reporters' records for up to {seconds} s")
    checks = {}
    with FunctionSandbox() as sandbox, suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            for state in states:
                with suppress(OracleError, ChainAccessError, InvalidReport, CannotObserve):
                    checks[state.address] = await verify_report(
                        access, await round_report(access, state), sandbox
                    )
    return checks


def _rows(feed: TitledFeed, now: int, seats: Seats, check: Verification | None) -> Iterator[tuple[str, str]]:
    state = feed.state
    definition = feed.state.definition
    yield "feed", checksum_address(state.address)
    yield "title", feed.title
    if (latest := state.latest) is None:
        yield "value", "none yet, so reads revert"
    else:
        value = show_number(latest.value, state.terms.decimals)
        yield "value", f"{value} in round {latest.number}, {format_duration(now - latest.time)} old"
    yield "terms", describe_terms(state.terms)
    yield "signers", ", ".join(map(checksum_address, definition.signers)) or "the panel"
    yield "trust", describe_trust(definition, seats.panel)
    if not definition.uses_panel:
        return
    if (source := feed.source) is not None:
        method = (
            "a median" if source.function is None else "the opener's function, which can return anything,"
        )
        yield "source", f"0x{source.name.hex()}: {method} of at least {count_of(source.need, 'page')}"
        yield from (("page", f"{rule.url} {rule.path or ''}") for rule in source.pages)
    yield "money", describe_money(state.money, state.round_price, state.terms.every)
    if check is not None:
        yield "records", conclusion(check)
        yield "enclaves", str(check.evidence)
    elif latest is not None:
        yield "enclaves", f"not checked: run `noria oracle verify {checksum_address(state.address)}`"


def _warnings(feed: TitledFeed, now: int, check: Verification | None, namesakes: int) -> Iterator[str]:
    state = feed.state
    if state.latest is not None and now > state.latest.time + state.terms.max_age:
        yield "the last report is too old, so reads revert, and contracts do not reach a fallback price"
    elif state.latest is not None and state.latest.value == 0:
        yield "the value is 0, which many APIs send when they have no data"
    if state.definition.uses_panel and feed.source is None:
        yield INVALID_SOURCE
    elif warning := money_warning(state):
        yield warning
    if check is not None and check.verdict == "false":
        yield "a reporter's record does not give its value: see `noria oracle verify`"
    if namesakes > 1:
        yield f"{namesakes} feeds have this title, and anybody can open another: go by the address"


def _fields(feed: TitledFeed, now: int, seats: Seats, check: Verification | None) -> dict[str, object]:
    state = feed.state
    definition = feed.state.definition
    latest = feed.state.latest
    return {
        "address": state.address,
        "title": feed.title,
        "round": latest and latest.number,
        "value": latest and str(latest.value),
        "age_seconds": latest and now - latest.time,
        "terms": asdict(state.terms),
        "panel": definition.uses_panel,
        "signers": definition.signers,
        "trust": describe_trust(definition, seats.panel),
        "source": feed.source and feed.source.data.decode(errors="replace"),
        "money_wei": str(state.money),
        "seconds_left": state.seconds_left if definition.uses_panel else None,
        "verdict": check and check.verdict,
        "evidence": check and asdict(check.evidence),
    }


def _seat_rows(seats: Seats) -> Iterator[tuple[str, str]]:
    yield "seats", f"{seats.count}, of which {seats.new} are new in this term; {seats.joining} join the next"
    if seats.panel is None:
        yield "panel", f"none; it is drawn from at least {PANEL_MIN} seats, and named signers need none"
    else:
        yield "panel", f"number {seats.panel.number}, with {len(seats.panel.signers)} members"
    if seats.count > SIGNERS_MAX:
        for tenths in (1, 2, 3):
            held = seats.count * tenths // 10
            control, silence = draw_chances(seats.count, held)
            yield (
                "per draw",
                f"a party with {held} seats: chance {control:.1g} to control, {silence:.1g} to silence",
            )
    if 0 < seats.count < FEW_SEATS:
        yield (
            "warning",
            f"fewer than {FEW_SEATS} seats: {short_amount((2 * seats.count + 1) * seats.bond)} in returnable "
            "seat bonds buy two thirds of all, and one party may hold them already",
        )
