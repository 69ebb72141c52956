"""A miner's earnings by local calendar day, in a table of its journal.

A trigger adds every change of an assignment to today's row, in the same transaction. The trigger belongs to
the connection and not to the file, because it calls Python. Sums are stored as text, because wei exceed
SQLite's integers.
"""

from __future__ import annotations

import sqlite3
from datetime import date, timedelta
from typing import Any, Final, NamedTuple

from noria.bindings.market.values import split_price
from noria.market.miner.storage.journal_records import Statement

_COLUMNS: Final = ("price", "royalty", "state", "earned", "paid", "gas", "fuel", "next_index")
_TODAY: Final = "date('now', 'localtime')"
_TRIGGER: Final = f"""
CREATE TEMP TRIGGER count_day AFTER UPDATE OF earned, paid ON main.place BEGIN
    INSERT OR REPLACE INTO day VALUES ({_TODAY}, add_change(
        (SELECT sums FROM day WHERE date = {_TODAY}),
        {", ".join(f"{row}.{column}" for row in ("OLD", "NEW") for column in _COLUMNS)}
    ));
END
"""
_ADD: Final = (
    "INSERT INTO day VALUES (date(?, 'unixepoch', 'localtime'), ?)"
    " ON CONFLICT (date) DO UPDATE SET sums = add_sums(sums, excluded.sums)"
)


class DaySums(NamedTuple):
    """The sums of one day. Amounts are in wei, and never include a developer's royalty.

    Attributes
    ----------
    earned, paid, lost
        The price of the results that were released, finally paid, and left unpaid by a job that ended.
    gas
        The cost of the market's transactions.
    blocks, reward
        The number of final blocks, and their rewards and tips.
    hosting
        What hosting has paid, after the protocol fee.
    """

    earned: int = 0
    paid: int = 0
    lost: int = 0
    gas: int = 0
    fuel: int = 0
    units: int = 0
    blocks: int = 0
    reward: int = 0
    hosting: int = 0


def start_counting(connection: sqlite3.Connection) -> None:
    """Count this connection's changes from now on, and let it run the statements of this module."""
    connection.create_function("add_sums", 2, lambda one, other: _sum(_decode(one), _decode(other)))
    connection.create_function("add_change", -1, _add_change)
    connection.execute(_TRIGGER)


def count_assignments(connection: sqlite3.Connection) -> None:
    """Count the assignments of a journal without days, each for the day on which it began."""
    query = f"SELECT date(opened, 'unixepoch', 'localtime'), {', '.join(_COLUMNS)} FROM place"
    for day, *row in connection.execute(query).fetchall():
        add(connection, day, _of_assignment(*row))


def add(connection: sqlite3.Connection, day: str, more: DaySums) -> None:
    """Add to the sums of a day, which is given in ISO format."""
    rows = connection.execute("SELECT sums FROM day WHERE date = ?", (day,))
    sums = _sum(more, *(_decode(text) for (text,) in rows))
    connection.execute("INSERT OR REPLACE INTO day VALUES (?, ?)", (day, sums))


def add_block(seconds: int, reward: int) -> Statement:
    """Count a block for the day of its timestamp."""
    return _ADD, (seconds, _sum(DaySums(blocks=1, reward=reward)))


def add_hosting(seconds: int, wei: int) -> Statement:
    """Count a host's income for the day of its block's timestamp."""
    return _ADD, (seconds, _sum(DaySums(hosting=wei)))


def read_hosting(connection: sqlite3.Connection) -> int:
    """Return the wei that hosting has ever paid, after the protocol fee."""
    return sum(_decode(text).hosting for (text,) in connection.execute("SELECT sums FROM day"))


def set_counted_height(height: int) -> Statement:
    """Store the height up to which blocks are counted."""
    return "INSERT OR REPLACE INTO about VALUES ('counted_height', ?)", (height,)


def counted_height(connection: sqlite3.Connection) -> int | None:
    """Return the height up to which blocks are counted, or None before the first count."""
    rows = connection.execute("SELECT value FROM about WHERE name = 'counted_height'").fetchall()
    return int(rows[0][0]) if rows else None


def read(
    connection: sqlite3.Connection, count: int, fee_basis_points: int
) -> tuple[dict[date, DaySums], int]:
    """Return the last `count` days, oldest first, and the unpaid wei; both after the protocol fee."""

    def net(wei: int) -> int:
        return split_price(1, wei, 0, fee_basis_points).miner

    today = date.fromisoformat(connection.execute(f"SELECT {_TODAY}").fetchall()[0][0])
    dates = [today - timedelta(back) for back in reversed(range(count))]
    stored = dict(connection.execute("SELECT date, sums FROM day WHERE date >= ?", (dates[0].isoformat(),)))
    found = {}
    for day in dates:
        sums = _decode(stored.get(day.isoformat()))
        found[day] = sums._replace(earned=net(sums.earned), paid=net(sums.paid), lost=net(sums.lost))
    rows = connection.execute(f"SELECT {', '.join(_COLUMNS)} FROM place WHERE state = 'open'")
    running = [_of_assignment(*row) for row in rows]
    return found, net(sum(max(sums.earned - sums.paid, 0) for sums in running))


def _of_assignment(
    price: str, royalty: str, state: str, earned: str, paid: str, gas: str, fuel: int, units: int
) -> DaySums:
    # The totals include the developer's royalty, so the miner's part is price / (price + royalty).
    whole = int(price) + int(royalty) or 1
    own_earned, own_paid = (int(wei) * int(price) // whole for wei in (earned, paid))
    lost = 0 if state == "open" else max(own_earned - own_paid, 0)
    return DaySums(own_earned, own_paid, lost, int(gas), fuel, units)


def _add_change(stored: str | None, *columns: Any) -> str:
    old = _of_assignment(*columns[: len(_COLUMNS)])
    new = _of_assignment(*columns[len(_COLUMNS) :])
    return _sum(_decode(stored), new, DaySums(*(-value for value in old)))


def _sum(*terms: DaySums) -> str:
    return " ".join(str(sum(values)) for values in zip(*terms, strict=True))


def _decode(text: str | None) -> DaySums:
    return DaySums(*map(int, (text or "").split()))
