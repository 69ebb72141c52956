"""Finds feeds by address or title. Anybody can use any title, so only an address identifies a feed."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from noria.client.oracle.errors import AmbiguousTitle, UnknownFeed
from noria.market.access import ChainAccess
from noria.market.requester.errors import plain_text
from noria.oracle.hub.state import FeedState
from noria.oracle.hub.views import read_feed, read_feed_count, read_feeds, read_source
from noria.oracle.source import InvalidSource, SourceDocument, parse_published
from noria.primitives.addresses import checksum_address, parse_address
from noria.primitives.types import ZERO_HASH, Address, Hash32

SEARCHED_MAX: Final = 4096
CANDIDATES_SHOWN: Final = 4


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


async def feeds_called(access: ChainAccess, title: str, signer: Address | None = None) -> list[FeedState]:
    """Return those of the first `SEARCHED_MAX` feeds that have this title and, if given, this signer."""
    feeds = await read_feeds(access, 0, SEARCHED_MAX)
    feeds = [feed for feed in feeds if signer is None or signer in feed.definition.signers]
    return [feed.state for feed in await with_titles(access, feeds) if feed.is_called(title)]


def is_address(reference: str) -> bool:
    """Return whether a reference is meant as an address. No title can stand in for a mistyped one."""
    text = reference.strip().lower()
    return text.startswith("0x") or (len(text) == 40 and not text.strip("0123456789abcdef"))


async def find_feed(access: ChainAccess, reference: str, me: Address | None = None) -> FeedState:
    """Return the feed at an address, or the only one with a title. `me` limits titles to one signer's feeds.

    Raises
    ------
    UnknownFeed, AmbiguousTitle
        Unless exactly one feed matches.
    """
    if is_address(reference):
        try:
            address = parse_address(reference.strip())
        except ValueError as error:
            raise UnknownFeed(f"not an address ({error}): copy it from `noria oracle list`") from None
        if (feed := await read_feed(access, address)) is None:
            raise UnknownFeed(f"{reference} is not a feed on this chain: see `noria oracle list`")
        return feed
    if (count := await read_feed_count(access)) > SEARCHED_MAX:
        raise AmbiguousTitle(f"{count:,} feeds are too many to compare their titles: give the feed's address")
    found, title = await feeds_called(access, reference, me), plain_text(reference)
    if not found:
        whose = "" if me is None else f" that {checksum_address(me)} signs"
        raise UnknownFeed(f"no feed{whose} has the title {title!r}: see `noria oracle list`")
    if len(found) > 1:
        shown = ", ".join(checksum_address(feed.address) for feed in found[:CANDIDATES_SHOWN])
        more = ", …" if len(found) > CANDIDATES_SHOWN else ""
        raise AmbiguousTitle(
            f"{len(found)} feeds have the title {title!r} ({shown}{more}), and anybody can open another: "
            "compare them with `noria oracle list`, and give the address"
        )
    return found[0]
