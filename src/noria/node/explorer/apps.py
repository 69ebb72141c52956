"""The hosted applications, their hosts and their money."""

from __future__ import annotations

from typing import Any, Final

from noria.execution.system_contracts import HOSTING
from noria.hosting.hub import money, views
from noria.node.explorer import events
from noria.node.explorer.reader import ChainReader, numbers_before
from noria.primitives.addresses import checksum_address
from noria.primitives.hexes import format_data
from noria.primitives.types import Hash32

EVENTS_MAX: Final = 50


async def page(reader: ChainReader, before: int, count: int) -> dict[str, Any]:
    """Return up to `views.PAGE` applications below a number, newest first."""
    access = reader.access
    total = await views.read_name_count(access)
    now = (await access.head()).timestamp
    numbers, cursor = numbers_before(before, total, count)
    ids = (await views.read_named(access, first=numbers[-1] - 1))[: len(numbers)] if numbers else []
    rows = [_row(app, now) for each in reversed(ids) if (app := await views.read_app(access, each))]
    return {"total": total, "next": cursor, "apps": rows}


async def one(reader: ChainReader, app_id: Hash32) -> dict[str, Any] | None:
    """Return an application with its latest events, or None if its name is free."""
    try:
        app = await views.read_app(reader.access, app_id)
    except views.NoHosting:
        return None
    if app is None:
        return None
    logs, first = await reader.newest_logs(HOSTING, [None, [app_id]], EVENTS_MAX)
    now = (await reader.access.head()).timestamp
    return _row(app, now) | {"events": events.describe(logs), "fromBlock": first}


def _row(app: views.App, now: int) -> dict[str, Any]:
    is_open = app.state == views.State.OPEN
    freezes, deleted = app.dates(now) if is_open else (None, None)
    return {
        "id": format_data(app.id),
        "name": app.name,
        "owner": checksum_address(app.owner),
        "state": "frozen" if is_open and app.is_frozen else app.state.name.lower(),
        "escrowWei": str(app.escrow),
        "priceWei": str(app.price),
        "dailyRentWei": str(money.daily_rent(app.price)),
        "dailyUseWei": str(app.use),
        "freezes": freezes,
        "deleted": deleted,
        "term": app.term.number,
        "members": [checksum_address(member) for member in app.term.members],
        "allowed": [checksum_address(miner) for miner in app.allowed],
        "hosts": [
            {
                "address": checksum_address(seat.host),
                "seatedBlock": seat.block,
                "bucketWei": str(app.bucket(seat.host, now)),
            }
            for seat in app.seats
            if is_open and seat.host in app.hosts
        ],
    }
