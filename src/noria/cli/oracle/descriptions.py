"""The texts about feeds and reports that several oracle commands print."""

from __future__ import annotations

from collections.abc import Iterable

from noria.oracle.client.verification import Verification
from noria.oracle.hub.state import FeedState
from noria.oracle.terms import FeedTerms
from noria.primitives.addresses import checksum_address
from noria.primitives.formatting import count_of, short_amount
from noria.primitives.text import one_line
from noria.primitives.times import DAY_SECONDS, format_duration


def table(rows: Iterable[tuple[str, str]]) -> str:
    """Format named lines, which may quote other parties."""
    return "\n".join(f"{name:<10} {one_line(text)}" for name, text in rows)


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


def conclusion(found: Verification) -> str:
    """Say in one line what a verification shows."""
    total = len(found.observations)
    good = sum(each.outcome == "reproduced" for each in found.observations)
    false = ", ".join(checksum_address(each.miner) for each in found.observations if each.outcome == "false")
    return {
        "signed": "the signatures are valid; named signers keep no records, so the value is their word",
        "reproduced": f"all {total} records give the values that were signed",
        "partly reproduced": f"{good} of {total} records give the values that were signed; the rest are gone",
        "gone": "no reporter supplies a record (they keep them for a day), so only signatures are checked",
        "false": f"these reporters signed a value that their record does not give: {false}",
    }[found.verdict]
