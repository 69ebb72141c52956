"""The oracle's feeds, and who signs them."""

from __future__ import annotations

from typing import Any, Final

from noria.bindings.access import EventLog
from noria.bindings.access_json import decode_log
from noria.bindings.market.events import address_topic
from noria.execution.system_contracts import ORACLE_HUB
from noria.node.explorer.reader import ChainReader, numbers_before
from noria.oracle.descriptions import TitledFeed, describe_trust, with_titles
from noria.oracle.hub import views
from noria.oracle.hub.events import Reported, decode_event, topic_of
from noria.oracle.hub.state import FeedState, Panel
from noria.oracle.observation import quorum
from noria.oracle.sources.values import show_number
from noria.primitives.addresses import checksum_address
from noria.primitives.hexes import format_data
from noria.primitives.types import Address

REPORTS_MAX: Final = 20


async def page(reader: ChainReader, before: int, count: int) -> dict[str, Any]:
    """Return the panel and the feeds before a position, newest first."""
    access = reader.access
    now = reader.execution.head.timestamp
    total = await views.read_feed_count(access)
    panel = await _panel(reader)
    numbers, cursor = numbers_before(before, total, count)
    states = await views.read_feeds(access, numbers.stop, len(numbers))
    return {
        "total": total,
        "next": cursor,
        "time": now,
        "seats": (await views.read_seat_counts(access))[0],
        "panel": panel and _panel_row(panel),
        "feeds": [_row(feed, panel, now) for feed in await with_titles(access, states[::-1])],
    }


async def one(reader: ChainReader, address: Address) -> dict[str, Any] | None:
    """Return a feed with its latest reports, or None if there is none at this address."""
    state = await views.read_feed(reader.access, address)
    if state is None:
        return None
    [feed] = await with_titles(reader.access, [state])
    count = min(state.latest.number, REPORTS_MAX) if state.latest else 0
    logs, _ = await reader.newest_logs(ORACLE_HUB, [[topic_of(Reported)], [address_topic(address)]], count)
    reports = [await _report(reader, state, decode_log(log)) for log in logs]
    return _row(feed, await _panel(reader), reader.execution.head.timestamp) | {"reports": reports}


async def _panel(reader: ChainReader) -> Panel | None:
    return next(iter(await views.read_valid_panels(reader.access)), None)


def _panel_row(panel: Panel) -> dict[str, Any]:
    signers = list(map(checksum_address, panel.signers))
    return {
        "number": panel.number,
        "validUntil": panel.valid_until,
        "quorum": panel.quorum,
        "signers": signers,
    }


def _row(feed: TitledFeed, panel: Panel | None, now: int) -> dict[str, Any]:
    state = feed.state
    definition = feed.state.definition
    latest = feed.state.latest
    signers = definition.signers or (panel.signers if panel else ())
    return {
        "address": checksum_address(state.address),
        "title": feed.title,
        "value": latest and show_number(latest.value, state.terms.decimals),
        "round": latest and latest.number,
        "time": latest and latest.time,
        "stale": latest is None or now > latest.time + state.terms.max_age,
        "everySeconds": state.terms.every,
        "heartbeatSeconds": state.terms.heartbeat,
        "maxAgeSeconds": state.terms.max_age,
        "usesPanel": definition.uses_panel,
        "signers": list(map(checksum_address, signers)),
        "quorum": quorum(len(signers)) if signers else 0,
        "trust": describe_trust(definition, panel),
        "served": state.served,
        "moneyWei": str(state.money),
        "secondsLeft": str(state.seconds_left) if definition.uses_panel else None,
        "pages": [str(rule.url) for rule in feed.source.pages] if feed.source else [],
    }


async def _report(reader: ChainReader, state: FeedState, log: EventLog) -> dict[str, Any]:
    event = decode_event(log)
    assert isinstance(event, Reported)
    panel = await views.read_panel(reader.access, event.panel) if state.definition.uses_panel else None
    eligible = panel.signers if panel else state.definition.signers
    return {
        "round": event.round,
        "value": show_number(event.value, state.terms.decimals),
        "time": event.time,
        "block": log.block_number,
        "transaction": format_data(log.transaction),
        "signers": [checksum_address(each) for at, each in enumerate(eligible) if event.counted >> at & 1],
    }
