"""Find code whose result depends on today's date or on this machine's time zone.

The sandbox's clock starts at a fixed moment, in UTC. That harms neither a difference of two readings nor a
line in the log, so such uses do not count.
"""

from __future__ import annotations

import ast
import re
import time
from collections.abc import Collection, Iterator
from typing import Final

CLASSES: Final = frozenset({"date", "datetime", "Timestamp", "Period", "arrow", "pendulum"})
PRESENT: Final = frozenset({"now", "utcnow", "today"})
CALENDARS: Final = frozenset({"localtime", "gmtime", "ctime", "asctime"})
"""The functions of `time` that read the clock if they get no argument."""
PARSERS: Final = frozenset({"Timestamp", "to_datetime", "datetime64", "Period", "date_range"})
"""The functions that take the string "now" or "today"."""
SECONDS: Final = frozenset({"time", "time_ns", "clock_gettime", "clock_gettime_ns"})
CONVERTERS: Final = CALENDARS | PARSERS | {"fromtimestamp", "utcfromtimestamp"}
ZONED: Final = frozenset({"fromtimestamp", "astimezone", "timestamp", "localtime", "mktime", "ctime"})
ZONE_NAMES: Final = frozenset({"tz", "tzinfo", "utc", "UTC", "timezone", "ZoneInfo", "Timestamp"})
NAMES: Final = PRESENT | CALENDARS | PARSERS | SECONDS | ZONED | {"strftime", "tzname"}
"""Code that has none of these names needs no search."""
LOGGERS: Final = frozenset({"print", "debug", "info", "warning", "error", "exception", "critical", "warn"})
EPOCH_SECONDS_MIN: Final = 10**9
"""A larger number beside `time.time()` is a moment, and not a duration."""
DURATIONS: Final = frozenset({"timedelta", "Timedelta", "timedelta64", "relativedelta", "DateOffset"})
TEXT_READERS: Final = re.compile(
    r"datetime64|to_datetime|Timestamp|Period|_range|parse_dates|Index|M8|sqlite3"
)
"""Code that has one of these words can take the string "now" or "today" for a date."""
QUOTED_PRESENT: Final = re.compile(
    r"""['"](now|today)\\?['"]|\bcurrent_(date|time|timestamp)\b""", re.IGNORECASE
)
"""Finds a word for the present time inside a query of SQLite or pandas, or inside JSON."""


def reads_date(tree: ast.AST, classes: Collection[str] = (), moments: Collection[str] = ()) -> bool:
    """Return whether the clock's absolute value may reach a result.

    `classes` are further names of date classes, and `moments` the globals that hold seconds since 1970.
    """
    flow = _ClockFlow(tree, classes, moments)
    return any(flow.matters(node, is_date=flow.is_date(node)) for node in flow.parents if flow.reads(node))


def reads_date_of_records(tree: ast.AST, arguments: str) -> bool:
    """Return whether the clock may reach the result of a script that nobody can check against its data.

    This suspects more than `reads_date`: the records may hold seconds since 1970, and any object may be a
    date. `arguments` is the JSON of the script's values, without their names.
    """
    flow = _ClockFlow(tree, (), ())
    own = {node.name for node in flow.parents if isinstance(node, ast.FunctionDef)}
    words = (word for node in flow.parents for _, word in ast.iter_fields(node) if isinstance(word, str))
    reads_texts = any(map(TEXT_READERS.search, words))

    def reads(node: ast.AST) -> bool:
        user = flow.parents[node]
        if text := _text(node):
            is_key = isinstance(user, ast.Subscript) or (isinstance(user, ast.Dict) and node in user.keys)
            if isinstance(user, ast.Expr) or is_key:
                return False
            if isinstance(user, ast.Call) and flow.name(user.func) == "getattr":
                return text in PRESENT | SECONDS
            return reads_texts and (text.strip().lower() in PRESENT or bool(QUOTED_PRESENT.search(text)))
        if isinstance(node, ast.Call) and flow.name(node.func) in PRESENT - own:
            return True
        return flow.reads(node)

    if reads_texts and QUOTED_PRESENT.search(arguments):
        return True
    return any(flow.matters(node, is_date=True) for node in flow.parents if reads(node))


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


class _ClockFlow:
    """A data-flow analysis that follows the clock's readings through one function or file."""

    def __init__(self, tree: ast.AST, classes: Collection[str], moments: Collection[str]) -> None:
        self.parents = {child: node for node in ast.walk(tree) for child in ast.iter_child_nodes(node)}
        self.aliases: dict[str, str] = {}
        """The original names of the classes, functions and modules that the code has renamed."""
        self.classes = {*CLASSES, *classes}
        self.moments = moments
        self.variables: set[str | None] = set()
        """The variables that hold a reading."""
        self.followed: set[tuple[str | None, bool]] = set()
        for node in self.parents:
            self.note_alias(node)
        others: set[str | None] = set()
        for node in self.parents:
            if isinstance(node, ast.Assign) and not isinstance(node.value, ast.Constant):
                holders = self.variables if self.is_reading(node.value) else others
                holders.update(filter(None, map(_name, node.targets)))
        self.variables -= others

    def note_alias(self, node: ast.AST) -> None:
        match node:
            case ast.alias(name, str(new)) if name in CLASSES | NAMES:
                self.aliases[new] = name
            case ast.Assign([ast.Name(new)], value) if self.is_of_time(value, NAMES) or (
                self.name(value) in CLASSES | PARSERS
            ):
                self.aliases[new] = self.name(value) or new
            case ast.ClassDef(new, bases) if not self.classes.isdisjoint(map(self.name, bases)):
                self.classes.add(new)

    def name(self, node: ast.AST) -> str | None:
        return self.aliases.get(node.id, node.id) if isinstance(node, ast.Name) else _name(node)

    def is_of_time(self, function: ast.AST, names: Collection[str]) -> bool:
        """Whether an expression is one of these functions of the module `time`, under any name."""
        owner = self.name(function.value) if isinstance(function, ast.Attribute) else "time"
        return self.name(function) in names and owner in ("time", "_time")

    def is_date(self, node: ast.AST) -> bool:
        match node:
            case ast.Attribute(owner, name) if name in PRESENT:
                return not self.classes.isdisjoint((_name(owner), self.name(owner)))
            case ast.Call(function, []):
                return self.is_of_time(function, CALENDARS)
            case ast.Call(function, [_]) if self.is_of_time(function, ("strftime",)):
                return True
            case ast.Call(function, given, named) if self.name(function) in PARSERS:
                values = (*given, *(one.value for one in named))
                return any(isinstance(one, ast.Constant) and one.value in PRESENT for one in values)
        return False

    def reads(self, node: ast.AST) -> bool:
        return self.is_date(node) or (isinstance(node, ast.Call) and self.is_of_time(node.func, SECONDS))

    def is_reading(self, value: ast.AST) -> bool:
        """Whether an expression is the clock's value, at most rounded, scaled or moved by a duration."""
        match value:
            case _ if self.reads(value) or _name(value) in self.variables:
                return True
            case ast.Call(ast.Name("int" | "float" | "round"), [inner, *_]):
                return self.is_reading(inner)
            case ast.Call(ast.Attribute(inner, "timestamp")) | ast.List([inner]) | ast.Subscript(inner):
                return self.is_reading(inner)
            case ast.Call(ast.Attribute(inner, "replace"), [], [ast.keyword("microsecond" | "tzinfo")]):
                return self.is_reading(inner)
            case ast.BinOp(inner, _, ast.Constant()) | ast.BinOp(ast.Constant(), ast.Mult(), inner):
                return self.is_reading(inner)
            case ast.Call(function):
                return self.is_date(function)
            case ast.BinOp(left, ast.Add(), right):
                return self.is_reading(left) or self.is_reading(right)
            case ast.BinOp(left, ast.Sub(), ast.Call(function)) if self.name(function) in DURATIONS:
                return self.is_reading(left)
        return False

    def matters(self, node: ast.AST, *, is_date: bool) -> bool:
        """Whether a reading leaves the function as a date. Bare seconds usually serve to measure time."""
        while isinstance(user := self.parents[node], ast.expr | ast.keyword | ast.comprehension):
            if isinstance(user, ast.Call) and node is not user.func:
                if _name(user.func) in LOGGERS:
                    return False
                is_date |= self.name(user.func) in CONVERTERS
            for other in self.others(user, node):
                # Two readings that are subtracted or compared give a duration, which the fixed start does not
                # affect.
                if self.is_reading(node) and self.is_reading(other):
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


def _text(node: ast.AST) -> str:
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else ""
