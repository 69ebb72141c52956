"""Find code whose result depends on today's date or on this machine's time zone.

The sandbox's clock starts at a fixed moment, in UTC. That harms neither a difference of two readings nor a
line in the log, so such uses do not count.
"""

from __future__ import annotations

import ast
import time
from collections.abc import Collection, Iterator
from typing import Final

CLASSES: Final = frozenset({"date", "datetime", "Timestamp", "Period", "arrow", "pendulum"})
PRESENT: Final = frozenset({"now", "utcnow", "today"})
CALENDARS: Final = frozenset({"localtime", "gmtime", "ctime", "asctime"})
"""The functions of `time` that read the clock if they get no argument."""
PARSERS: Final = frozenset({"Timestamp", "to_datetime", "datetime64", "Period", "date_range"})
"""The functions that take the text "now" or "today"."""
SECONDS: Final = frozenset({"time", "time_ns"})
CONVERTERS: Final = CALENDARS | PARSERS | {"fromtimestamp", "utcfromtimestamp"}
ZONED: Final = frozenset({"fromtimestamp", "astimezone", "timestamp", "localtime", "mktime", "ctime"})
ZONE_NAMES: Final = frozenset({"tz", "tzinfo", "utc", "UTC", "timezone", "ZoneInfo", "Timestamp"})
NAMES: Final = PRESENT | CALENDARS | PARSERS | SECONDS | ZONED | {"strftime", "tzname"}
"""Code that has none of these names needs no search."""
LOGGERS: Final = frozenset({"print", "debug", "info", "warning", "error", "exception", "critical", "warn"})
EPOCH_SECONDS_MIN: Final = 10**9
"""A larger number beside `time.time()` is a moment, and not a duration."""


def reads_date(tree: ast.AST, classes: Collection[str] = (), moments: Collection[str] = ()) -> bool:
    """Return whether the clock's absolute value may reach a result.

    `classes` are further names of date classes, and `moments` the globals that hold seconds since 1970.
    """
    flow = _Flow(tree, classes, moments)
    return any(flow.matters(node, is_date=flow.is_date(node)) for node in flow.parents if flow.reads(node))


def uses_local_zone(tree: ast.AST) -> bool:
    """Return whether code converts times with this machine's zone, and that is not the sandbox's."""
    if not (time.timezone or time.daylight):
        return False
    nodes = list(ast.walk(tree))
    names_zone = any(_name(node) in ZONE_NAMES or getattr(node, "arg", "") in ZONE_NAMES for node in nodes)
    for node in nodes:
        match node:
            case ast.Attribute(ast.Name("time"), "tzname" | "timezone" | "altzone" | "daylight"):
                return True
            case ast.Call(ast.Attribute(owner, "fromtimestamp"), [_], []) if _name(owner) != "Timestamp":
                return True
            case ast.Call(ast.Attribute(_, "astimezone"), [], []):
                return True
            case ast.Call(ast.Attribute(_, "timestamp"), [], []) if not names_zone:
                return True
            case ast.Call(function, [_]) if _is_of_time(function, ("localtime", "mktime", "ctime")):
                return True
    return False


class _Flow:
    """Follows the clock's readings through one function or file."""

    def __init__(self, tree: ast.AST, classes: Collection[str], moments: Collection[str]) -> None:
        self.parents = {child: node for node in ast.walk(tree) for child in ast.iter_child_nodes(node)}
        aliases = (node for node in self.parents if isinstance(node, ast.alias) and node.name in CLASSES)
        self.classes = {*CLASSES, *classes, *(alias.asname for alias in aliases if alias.asname)}
        self.moments = moments
        self.variables: set[str | None] = set()
        """The variables that hold a reading."""
        self.followed: set[tuple[str | None, bool]] = set()
        for node in self.parents:
            if isinstance(node, ast.Assign) and self.is_reading(node.value):
                self.variables.update(filter(None, map(_name, node.targets)))

    def is_date(self, node: ast.AST) -> bool:
        match node:
            case ast.Attribute(owner, name) if name in PRESENT:
                return _name(owner) in self.classes
            case ast.Call(function, []):
                return _is_of_time(function, CALENDARS)
            case ast.Call(function, [_]) if _is_of_time(function, ("strftime",)):
                return True
            case ast.Call(function, given, named) if _name(function) in PARSERS:
                values = (*given, *(one.value for one in named))
                return any(isinstance(one, ast.Constant) and one.value in PRESENT for one in values)
        return False

    def reads(self, node: ast.AST) -> bool:
        return self.is_date(node) or (isinstance(node, ast.Call) and _is_of_time(node.func, SECONDS))

    def is_reading(self, value: ast.AST) -> bool:
        return any(self.reads(node) or _name(node) in self.variables for node in ast.walk(value))

    def matters(self, node: ast.AST, *, is_date: bool) -> bool:
        """Whether a reading leaves the function as a date. Bare seconds usually serve to measure time."""
        while isinstance(user := self.parents[node], ast.expr | ast.keyword | ast.comprehension):
            if isinstance(user, ast.Call) and node is not user.func:
                if _name(user.func) in LOGGERS:
                    return False
                is_date |= _name(user.func) in CONVERTERS
            for other in self.others(user, node):
                if self.is_reading(other):
                    return False
                is_date |= any(map(self.is_moment, ast.walk(other)))
            node = user
        if isinstance(user, ast.Assign) and all(isinstance(target, ast.Name) for target in user.targets):
            uses = self.uses({_name(target) for target in user.targets}, is_date=is_date)
            return any(self.matters(use, is_date=is_date) for use in uses)
        return is_date

    def others(self, user: ast.AST, node: ast.AST) -> list[ast.expr]:
        """Return what a node is subtracted from or compared with."""
        match user:
            case ast.BinOp(left, ast.Sub(), right):
                return [right if node is left else left]
            case ast.Compare(left, _, rest):
                return [one for one in (left, *rest) if one is not node]
        return []

    def is_moment(self, node: ast.AST) -> bool:
        if isinstance(node, ast.Constant):
            return isinstance(node.value, int | float) and node.value >= EPOCH_SECONDS_MIN
        return _name(node) in ("timestamp", "mktime", "timegm") or _name(node) in self.moments

    def uses(self, names: set[str | None], *, is_date: bool) -> Iterator[ast.AST]:
        """Yield the places that read these variables, unless they have been followed."""
        new = {name for name in names if (name, is_date) not in self.followed}
        self.followed.update((name, is_date) for name in new)
        for node in self.parents:
            if isinstance(node, ast.Name) and node.id in new and isinstance(node.ctx, ast.Load):
                yield node


def _is_of_time(function: ast.AST, names: Collection[str]) -> bool:
    """Whether an expression is one of these functions of the module `time`."""
    owner = _name(function.value) if isinstance(function, ast.Attribute) else "time"
    return _name(function) in names and owner in ("time", "_time")


def _name(node: ast.AST) -> str | None:
    return node.id if isinstance(node, ast.Name) else node.attr if isinstance(node, ast.Attribute) else None
