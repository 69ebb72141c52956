"""Opens a feed, and reports a value of one's own feed."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from noria.bindings.access import ChainAccess
from noria.oracle.client.account import OracleAccount
from noria.oracle.client.clock import signing_time
from noria.oracle.client.trust import require_panel
from noria.oracle.descriptions import REVERTS, describe_money, describe_terms, describe_trust, money_warning
from noria.oracle.hub.events import Reported
from noria.oracle.hub.state import FeedState
from noria.oracle.hub.views import read_feed, read_feeds, read_parameters, read_round_price
from noria.oracle.sources.document import InvalidSource, SourceDocument
from noria.oracle.sources.staleness import FRESH_DIRECTIVE, with_age_limits
from noria.oracle.terms import LATE_SECONDS, FeedDefinition, FeedTerms
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.formatting import short_amount
from noria.primitives.types import Address


async def open_feed(
    account: OracleAccount, definition: FeedDefinition, source: SourceDocument | None = None, money: int = 0
) -> None:
    """Open a feed unless it exists.

    A feed of the panel needs its `source`, which becomes public, and `money` in wei, which never returns. It
    gets the money even if it exists.
    """
    panel = definition.uses_panel
    terms = definition.terms
    members = await require_panel(account.access) if panel else None
    if members is not None and members.is_stand_in:
        raise OperationError(
            "`noria dev --oracle` answers requests, but serves no feeds: sign the feed yourself with "
            "--signer me, or use `noria network up --oracle`"
        )
    account.report(f"terms: {describe_terms(terms)}")
    account.report(f"trust: {describe_trust(definition, members)}")
    account.report(f"note: {REVERTS}")
    if source is not None and panel:
        await _prepare_for_panel(account, source, terms, money)
    if exists := await read_feed(account.access, definition.address) is not None:
        account.report("this feed exists already" + (", so it only gets the money" if panel else ""))
    if panel or not exists:
        await account.open(definition, money)
    state = await read_feed(account.access, definition.address)
    if state is not None and (warning := money_warning(state)):
        account.report(f"warning: {warning}")


async def source_for_panel(
    account: OracleAccount, definition: FeedDefinition, written: SourceDocument, *, keeps_old_pages: bool
) -> SourceDocument:
    """Return the source for a panel's feed: the `written` one with age limits, unless it `keeps_old_pages`.

    The two give feeds with different addresses. One that exists comes first, because a repeated command must
    fund the feed that contracts read, and no money returns.
    """
    try:
        limited = with_age_limits(written)
    except InvalidSource:
        if keeps_old_pages:
            return written
        raise
    wanted = written if keeps_old_pages else limited
    sources = {replace(definition, source=each.name).address: each for each in (wanted, written, limited)}
    address = await _first_opened(account.access, sources)
    source = wanted if address is None else sources[address]
    if source.name != wanted.name and not keeps_old_pages:
        account.report(
            "warning: this feed was opened without an age limit, so it can report a frozen page: for a new "
            f'feed, give each page "headers": {{"Cache-Control": "{FRESH_DIRECTIVE}"}}'
        )
    if address is None and not keeps_old_pages:
        account.report("note: the panel counts no stale page, so reads may revert while a market is closed")
    return source


async def _first_opened(access: ChainAccess, addresses: Iterable[Address]) -> Address | None:
    """Return the oldest of these feeds, if any exists. A stranger may have opened a later one.

    Only the chain's first feeds are compared, to bound the search. Beyond them, the given order decides.
    """
    existing = [each for each in addresses if await read_feed(access, each) is not None]
    if len(existing) > 1:
        for feed in await read_feeds(access):
            if feed.address in existing:
                return feed.address
    return next(iter(existing), None)


async def post_value(account: OracleAccount, state: FeedState, number: int) -> Reported:
    """Sign and report the integer that contracts read next. Raise `NotTheSigner` for another's feed."""
    await account.check_signer(state.definition)
    await account.provide()
    signed_time = await signing_time(account.access, account.report)
    account.report(
        f"reporting to {checksum_address(state.address)}: waiting up to {LATE_SECONDS} s for a block"
    )
    return await account.post(state.definition, signed_time, number)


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
    account.report(f"money: {describe_money(money, price, terms.every)}; it is never returned")
