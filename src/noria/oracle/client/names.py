"""Finds feeds by address or title. Anybody can use any title, so only an address identifies a feed."""

from __future__ import annotations

from typing import Final

from noria.bindings.access import ChainAccess
from noria.market.requester.errors import plain_text
from noria.oracle.client.errors import AmbiguousTitle, UnknownFeed
from noria.oracle.descriptions import with_titles
from noria.oracle.hub.state import FeedState
from noria.oracle.hub.views import read_feed, read_feed_count, read_feeds
from noria.primitives.addresses import checksum_address, parse_address
from noria.primitives.types import Address

SEARCHED_MAX: Final = 4096
CANDIDATES_SHOWN: Final = 4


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
    found = await feeds_called(access, reference, me)
    title = plain_text(reference)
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
