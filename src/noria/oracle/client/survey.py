"""Reads a chain's feeds, with all that decides how far each can be trusted."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccessError
from noria.oracle.client.clock import chain_now
from noria.oracle.client.errors import OracleError
from noria.oracle.client.mirrors import MirrorStatus, list_mirrors
from noria.oracle.client.names import feeds_called, find_feed, is_address
from noria.oracle.client.reports import round_report
from noria.oracle.client.trust import Seats, survey_seats
from noria.oracle.client.verification import Verification, verify_report
from noria.oracle.descriptions import TitledFeed, with_titles
from noria.oracle.hub.state import FeedState
from noria.oracle.hub.views import read_feed_count, read_feeds, read_served_feeds
from noria.oracle.observation import InvalidReport
from noria.oracle.observer_sandbox import CannotObserve, FunctionSandbox
from noria.primitives.types import Address

NEWEST_LISTED: Final = 100
CHECK_SECONDS: Final = 10
"""Time for the records of all listed feeds together."""
NAMED_CHECK_SECONDS: Final = 180


@dataclass(frozen=True, slots=True)
class FeedSurvey:
    """Some of a chain's `count` feeds at its time `now`. `checks` has the rounds verified in time."""

    feeds: Sequence[TitledFeed]
    count: int
    now: int
    seats: Seats
    checks: dict[Address, Verification]
    mirrors: Sequence[MirrorStatus]


async def survey_feeds(access: RpcAccess, reference: str | None, report: Callable[[str], None]) -> FeedSurvey:
    """Read the feeds with this address or title. For None, read the newest and those of the panel."""
    count = await read_feed_count(access)
    seats = await survey_seats(access)
    feeds = await with_titles(access, await _select(access, reference, count))
    now = await chain_now(access)
    seconds = CHECK_SECONDS if reference is None else NAMED_CHECK_SECONDS
    checks, mirrors = await asyncio.gather(
        _check_latest(access, feeds, seconds, report), list_mirrors(access)
    )
    return FeedSurvey(feeds, count, now, seats, checks, mirrors)


async def _select(access: RpcAccess, reference: str | None, count: int) -> list[FeedState]:
    if reference is None:
        newest = await read_feeds(access, max(count - NEWEST_LISTED, 0), NEWEST_LISTED)
        return list({feed.address: feed for feed in [*await read_served_feeds(access), *newest]}.values())
    called = [] if is_address(reference) else await feeds_called(access, reference)
    return called or [await find_feed(access, reference)]


async def _check_latest(
    access: RpcAccess, feeds: Sequence[TitledFeed], seconds: int, report: Callable[[str], None]
) -> dict[Address, Verification]:
    """Verify the latest rounds while time lasts. Evidence counts only if its record gives the value."""
    states = [feed.state for feed in feeds if feed.state.definition.uses_panel and feed.state.latest]
    if not states:
        return {}
    report(f"checking the reporters' records for up to {seconds} s")
    checks = {}
    with FunctionSandbox() as sandbox, suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            for state in states:
                with suppress(OracleError, ChainAccessError, InvalidReport, CannotObserve):
                    checks[state.address] = await verify_report(
                        access, await round_report(access, state), sandbox
                    )
    return checks
