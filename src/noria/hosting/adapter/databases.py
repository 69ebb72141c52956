"""SQLite's connections: their random numbers, their local time, and the tables that they use."""

import os
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Final
from weakref import WeakSet

from . import local_time, sql_time

CHANGES: Final = (sqlite3.SQLITE_INSERT, sqlite3.SQLITE_UPDATE, sqlite3.SQLITE_DELETE)

read: Final[set[str]] = set()
"""The tables that the start-up has read."""
changed: Final[set[str]] = set()
"""The tables that this run may have changed. A request notes them only if the start-up has read any."""
read_after_change: Final[set[str]] = set()
dropped: Final[set[str]] = set()
"""The tables that a request has dropped since `note_drops`."""

PlainConnection: Final = sqlite3.Connection
_connections: Final = WeakSet["Connection"]()
_is_starting = True
_is_query = False
_notes_drops = False


class Connection(sqlite3.Connection):
    """Every connection of the application."""

    _authorize: Callable[..., int] | None = None

    def __init__(self, *positional: Any, **named: Any) -> None:
        super().__init__(*positional, **named)
        # SQLite seeds its own generator once, and Python cannot reset it.
        self.create_function("random", 0, lambda: max(int.from_bytes(os.urandom(8), signed=True), 1 - 2**63))
        self.create_function("randomblob", 1, lambda size: os.urandom(max(int(size or 0), 1)))
        if local_time.zone is not None:
            sql_time.follow_zone(self)
        if _is_starting or read or _notes_drops:
            self.set_authorizer(None)
        if _is_starting:
            _connections.add(self)

    def set_authorizer(self, callback: Callable[..., int] | None, /) -> None:
        """Call the application's authorizer after the one that notes tables."""
        self._authorize = callback
        super().set_authorizer(partial(_note, callback))


def install() -> None:
    """Put the class in place, before the application is imported."""
    connect = partial(sqlite3.connect, factory=Connection)
    for module in (sqlite3, sqlite3.dbapi2):
        vars(module).update(Connection=Connection, connect=connect)
    local_time.on_change.append(lambda: _for_each(sql_time.follow_zone))


@contextmanager
def unnoted() -> Iterator[None]:
    """Disregard the statements of a block, which loads nothing into memory."""
    before = [(tables, set(tables)) for tables in (read, changed, read_after_change)]
    yield
    for tables, old in before:
        tables &= old


def end_start_up() -> None:
    """Prepare to note the changes of a request."""
    global _is_starting
    _is_starting = False
    changed.clear()
    if read:
        # The authorizer sees only new statements, and setting it discards the prepared ones.
        _for_each(lambda connection: connection.set_authorizer(connection._authorize))


def note_drops(*, is_on: bool) -> None:
    """Begin or cease to fill `dropped` from new connections, which slows their statements."""
    global _notes_drops
    _notes_drops = is_on
    dropped.clear()


def drop_cached_pages() -> None:
    """Let each connection see that its file has gone back to an earlier content."""

    def look(connection: Connection) -> None:
        if paths(connection):
            sqlite3.Cursor(connection).execute("select count(*) from sqlite_master").fetchall()
            connection.rollback()

    _for_each(look)


def paths(connection: sqlite3.Connection) -> list[str]:
    """Return a connection's files. A database in memory has none."""
    # A cursor from the connection itself would use the application's row factory.
    return [path for *_, path in sqlite3.Cursor(connection).execute("pragma database_list") if path]


def _for_each(call: Callable[[Connection], object]) -> None:
    for connection in list(_connections):
        with suppress(sqlite3.ProgrammingError):
            call(connection)


def _note(authorize: Callable[..., int] | None, action: int, table: str, *details: Any) -> int:
    global _is_query
    is_own = bool(table) and not table.startswith("sqlite_")
    if action == sqlite3.SQLITE_SELECT:
        _is_query = True
    elif action == sqlite3.SQLITE_DROP_TABLE:
        dropped.add(table)
    elif action in CHANGES:
        _is_query = False
        if is_own:
            changed.add(table)
    elif action == sqlite3.SQLITE_READ and _is_starting and _is_query and is_own:
        read.add(table)
        if table in changed:
            read_after_change.add(table)
    return sqlite3.SQLITE_OK if authorize is None else authorize(action, table, *details)
