"""Describes a feed for people: its title, its terms, its money, and who can falsify it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from noria.bindings.access import ChainAccess
from noria.market.requester.errors import plain_text
from noria.oracle.hub.state import FeedState, Panel
from noria.oracle.hub.views import read_source
from noria.oracle.observation import quorum
from noria.oracle.sources.document import InvalidSource, SourceDocument, parse_published
from noria.oracle.terms import FeedDefinition, FeedTerms
from noria.primitives.addresses import checksum_address
from noria.primitives.formatting import count_of, short_amount
from noria.primitives.times import DAY_SECONDS, format_duration
from noria.primitives.types import ZERO_HASH, Hash32

REVERTS: Final = (
    "reads revert without a fresh report, so a contract that expects 0 then, as Aave does, never reaches its "
    "fallback price: give it ZeroWhenStale.vy from `noria example oracle`"
)


@dataclass(frozen=True, slots=True)
class TitledFeed:
    """A feed and its source, which is None if the feed has none or the document is invalid."""

    state: FeedState
    source: SourceDocument | None

    @property
    def title(self) -> str:
        """The opener's words, as one printable line."""
        args = plain_text(self.state.definition.args.decode(errors="replace"))
        if self.source is None:
            return args
        return plain_text(self.source.title) + (f" ({args})" if args else "")

    def is_called(self, title: str) -> bool:
        """Compare a title, ignoring case and spacing. A source's arguments may be left out."""
        titles = (self.title,) if self.source is None else (self.title, plain_text(self.source.title))
        return plain_text(title).casefold() in map(str.casefold, titles)


async def published_document(access: ChainAccess, name: Hash32) -> SourceDocument | None:
    """Return a published source, or None if there is none that reporters would serve."""
    published = None if name == ZERO_HASH else await read_source(access, name)
    try:
        return None if published is None else parse_published(published.terms, published.document)
    except InvalidSource:
        return None


async def with_titles(access: ChainAccess, feeds: Sequence[FeedState]) -> list[TitledFeed]:
    """Read the feeds' sources, each once."""
    names = {feed.definition.source for feed in feeds}
    sources = {name: await published_document(access, name) for name in names}
    return [TitledFeed(feed, sources[feed.definition.source]) for feed in feeds]


def describe_trust(feed: FeedDefinition, panel: Panel | None) -> str:
    """Say who can falsify or stop a feed, and at what cost."""
    if len(feed.signers) == 1:
        return "this one key can report any value or stop the feed, and risks only its reputation"
    if feed.signers:
        return f"{_thresholds(len(feed.signers), 'signers')}; they risk only their reputations"
    if panel is None:
        return "no panel is valid; two thirds of the next one can report any value and lose no bond"
    return f"{_thresholds(len(panel.signers), 'reporters')}; they lose no bond, and the websites can lie too"


def _thresholds(size: int, members: str) -> str:
    needed = quorum(size)
    return (
        f"{needed} of the {size} {members} can report any value, {(needed + 1) // 2} can shift it within "
        f"the spread, {size - needed + 1} can stop the feed"
    )


def describe_terms(terms: FeedTerms) -> str:
    """Describe a feed's terms in one line."""
    return (
        f"{count_of(terms.decimals, 'decimal')}; "
        f"read every {format_duration(terms.every)}; reported after a change of "
        f"{terms.deviation / 100:g} % or {format_duration(terms.heartbeat)}; too old after "
        f"{format_duration(terms.max_age)}; spread {terms.spread / 100:g} %"
    )


def describe_money(money: int, round_price: int, every: int) -> str:
    """Say how long a feed's money lasts."""
    lasts = format_duration(money // max(round_price, 1) * every)
    daily = short_amount(round_price * DAY_SECONDS // every)
    return f"{short_amount(money)}, enough for at most {lasts} at {daily} a day plus gas"


def money_warning(feed: FeedState) -> str | None:
    """Return a warning if the panel does not serve its feed, or will stop within a day."""
    remedy = f"run `noria oracle fund {checksum_address(feed.address)} AMOUNT`"
    if not feed.definition.uses_panel:
        return None
    if feed.money < max(feed.round_price, 1):
        return f"the feed's money is used up, so it gets no reports: {remedy}"
    if not feed.served:
        return f"feeds with more money have taken the panel's capacity, so this one gets no reports: {remedy}"
    return f"the feed's money runs out within a day: {remedy}" if feed.seconds_left <= DAY_SECONDS else None
