"""The options that define a feed. Their defaults are part of its address, so they must never change."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final

import typer

from noria.cli.shared.node_access import amount_option
from noria.cli.shared.quantities import WHOLE_SECONDS, parse_basis_points
from noria.oracle.client.names import is_address
from noria.oracle.sources.document import SourceDocument
from noria.oracle.sources.file import read_source
from noria.oracle.terms import FeedTerms, InvalidTerms
from noria.primitives.errors import BadArgument, bad_argument

TITLE_CHARACTERS_MAX: Final = 200
DECIMALS: Final = 8
NAMED_EVERY_SECONDS: Final = 10
PANEL_EVERY_SECONDS: Final = 60
HEARTBEAT_SECONDS: Final = 3600
SLACK_SECONDS: Final = 120
"""Least time that the default maximum age leaves for a heartbeat's report."""

FeedArgument = Annotated[str, typer.Argument(help="A feed's address, or its title.", metavar="FEED")]
TitleOption = Annotated[
    str | None, typer.Option("--title", help="Public title of your own feed.", show_default="the source's")
]


@dataclass(frozen=True, slots=True)
class Timing:
    """When a feed is read and reported, as the user wrote it."""

    every: Annotated[
        int | None,
        typer.Option(
            "--every", parser=WHOLE_SECONDS, help="Time between readings.", show_default="10s; panel: 1min"
        ),
    ] = None
    heartbeat: Annotated[
        int | None,
        typer.Option(
            "--heartbeat", parser=WHOLE_SECONDS, help="Report at least this often.", show_default="1h"
        ),
    ] = None
    deviation: Annotated[
        str | None,
        typer.Option(
            "--deviation", help="Report a change of this size.", metavar="PERCENT", show_default="0.5%"
        ),
    ] = None
    max_age: Annotated[
        int | None,
        typer.Option(
            "--max-age",
            parser=WHOLE_SECONDS,
            help="Reads of an older value revert.",
            show_default="2 heartbeats",
        ),
    ] = None


def feed_terms(decimals: int, timing: Timing, spread: str = "5%", *, panel: bool = False) -> FeedTerms:
    """Return the terms that the options give. A time that is left out adapts to the others."""
    period = timing.every or 0
    beat = timing.heartbeat or 0
    age = timing.max_age or 0
    beat = beat or max(min(HEARTBEAT_SECONDS, age // 2) if age else HEARTBEAT_SECONDS, period, 1)
    with bad_argument(InvalidTerms):
        return FeedTerms(
            every=period or min(PANEL_EVERY_SECONDS if panel else NAMED_EVERY_SECONDS, beat),
            heartbeat=beat,
            deviation=parse_basis_points(
                "0.5%" if timing.deviation is None else timing.deviation, "--deviation"
            ),
            max_age=age or beat + max(beat, SLACK_SECONDS),
            spread=parse_basis_points(spread, "--spread"),
            decimals=decimals,
        )


def read_feed_source(file: str) -> SourceDocument:
    """Read a source that a feed can use."""
    source = read_source(Path(file))
    if source.returns != "number":
        kind = "a text" if source.result_type is None else f"an exact {source.result_type}"
        raise BadArgument(f"{file} returns {kind}, and a feed needs a number: use `noria oracle ask`")
    return source


def own_title(source: SourceDocument, args: bytes, title: str | None) -> bytes:
    """Return the title of a named signer's feed. The arguments stay out, because they may hold a key."""
    if args and title is None:
        raise BadArgument("--arg stays off the chain, so it cannot tell your feeds apart: add --title")
    return encode_title(source.title if title is None else title)


def encode_title(title: str) -> bytes:
    """Check a title and return it as a feed stores it."""
    title = title.strip()
    if not 0 < len(title) <= TITLE_CHARACTERS_MAX or not title.isprintable():
        raise BadArgument(f"a title has 1 to {TITLE_CHARACTERS_MAX} printable characters, like ETH-USD")
    if is_address(title) or title.isdecimal() or title == "me":
        raise BadArgument(
            f"{title!r} would be taken for an account or a request: choose a title like ETH-USD"
        )
    return title.encode()


def positive_amount(text: str, option: str) -> int:
    """Parse an amount that must not be zero."""
    if (wei := amount_option(text.strip(), option)) == 0:
        raise BadArgument(f'{option}: the amount is zero; give one like "1 NOR"')
    return wei
