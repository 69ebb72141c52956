"""``noria oracle list``: the feeds, and how far each can be trusted."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import asdict
from typing import Annotated

import typer

from noria.cli.oracle.descriptions import conclusion, table
from noria.cli.shared.command import command
from noria.cli.shared.node_access import NodeOption, connected
from noria.cli.shared.output import CliOutput, note
from noria.oracle.client.explanation import INVALID_SOURCE
from noria.oracle.client.mirrors import MIRROR_LIMITS
from noria.oracle.client.survey import FeedSurvey, survey_feeds
from noria.oracle.client.trust import FEW_SEATS, Seats, draw_chances
from noria.oracle.client.verification import Verification
from noria.oracle.descriptions import (
    TitledFeed,
    describe_money,
    describe_terms,
    describe_trust,
    money_warning,
)
from noria.oracle.sources.values import show_number
from noria.oracle.terms import PANEL_MIN, SIGNERS_MAX
from noria.primitives.addresses import checksum_address
from noria.primitives.formatting import count_of, short_amount
from noria.primitives.times import format_duration

app = typer.Typer()


@command(app, examples=["noria oracle list", "noria oracle list ETH-USD"])
async def list_feeds(
    reference: Annotated[
        str | None, typer.Argument(help="An address or a title.", metavar="FEED", show_default="all")
    ] = None,
    node: NodeOption = None,
) -> CliOutput:
    """List the feeds: value, age, signers, money, and who could falsify them."""
    async with connected(node) as access:
        return _describe(await survey_feeds(access, reference, note))


def _describe(survey: FeedSurvey) -> CliOutput:
    feeds = survey.feeds
    count = survey.count
    now = survey.now
    seats = survey.seats
    titles = Counter(feed.title.casefold() for feed in feeds)
    blocks = []
    entries = []
    for feed in feeds:
        check = survey.checks.get(feed.state.address)
        own = [mirror for mirror in survey.mirrors if mirror.feed == feed.state.address]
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
    footer = [*_seat_rows(seats), *([("mirrors", MIRROR_LIMITS)] if survey.mirrors else [])]
    fields = {
        "feeds": entries,
        "feed_count": count,
        "seats": {
            "count": seats.count,
            "new": seats.new,
            "joining": seats.joining,
            "bond_wei": str(seats.bond),
        },
        "panel": seats.panel and {"number": seats.panel.number, "signers": seats.panel.signers},
        "warnings": [text for name, text in footer if name in ("warning", "mirrors")],
    }
    return CliOutput("\n\n".join([*blocks, table(footer)]), fields)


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
    if check is not None and check.is_frozen:
        yield "the last report rests on stale pages alone: unless old data is meant, its value is frozen"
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
        yield "panel", f"number {seats.panel.number}, with {count_of(len(seats.panel.signers), 'member')}"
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
