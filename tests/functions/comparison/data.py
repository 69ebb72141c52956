"""Data as arguments, globals and results."""

from typing import Final

from tests.functions.comparison.case import Case

CASES: Final = (
    Case(
        "every plain kind as argument and result",
        "f(VALUES)",
        "VALUES",
        """
NUMBERS = [0, -1, 2**70, 0.0, -0.0, 1e-320, float("inf"), float("nan"), 1 - 2j, complex(-0.0, 0.0)]
CONTAINERS = [[], (), {}, {"b": 1, "a": 2, 1: 3, (1, 2): 4}, frozenset({1, "a"}), {1, 2}]
VALUES = [None, True, "ä\\ud800\\0", b"\\xff", range(1, 9, 3), ..., bytearray(b"a"), NUMBERS, CONTAINERS]
def f(values): return values
""",
    ),
    Case(
        "numbers that are equal but not the same",
        "f([1, 1.0, True, 0.0, -0.0, 1 + 0j])",
        "['int', 'float', 'bool', 'float', 'float', 'complex']",
        """
import math
def f(values): return [type(value).__name__ for value in values]
""",
    ),
    Case(
        "order of dictionaries",
        "f({3: 1, 1: 2, 2: 3})",
        "([3, 1, 2], [1, 2, 3, 0])",
        """
TABLE = {2: 0, 1: 0, 3: 0}
TABLE[2] = TABLE.pop(2)
TABLE[0] = 0
def f(table): return list(table), [each for each in (1, 2, 3, 0) if each in TABLE]
""",
    ),
    Case(
        "containers of the library",
        "f(COUNTER, ORDERED, DEFAULT, LINE)",
        "(3, ['b', 'a'], [], [2, 3, 4], 3)",
        """
from collections import Counter, OrderedDict, defaultdict, deque
COUNTER, ORDERED, DEFAULT = Counter("aaab"), OrderedDict(b=1, a=2), defaultdict(list)
LINE = deque([1, 2, 3], maxlen=3)
def f(counter, ordered, default, line):
    line.append(4)
    return counter["a"], list(ordered), default["new"], list(line), line.maxlen
""",
    ),
    Case(
        "chain map and simple namespace",
        "f()",
        "(1, 2, 3)",
        """
import types
from collections import ChainMap
MAPS = ChainMap({"a": 1}, {"a": 5, "b": 2})
SPACE = types.SimpleNamespace(c=3)
def f(): return MAPS["a"], MAPS["b"], SPACE.c
""",
        refusable=True,
    ),
    Case(
        "dates times and zones",
        "f(WHEN, DAY, STEP, LATE)",
        "(WHEN + STEP, DAY, LATE, '2024-03-31T03:30:00+02:00')",
        """
import datetime, zoneinfo
WHEN = datetime.datetime(2024, 3, 31, 1, 30, tzinfo=zoneinfo.ZoneInfo("Europe/Berlin"))
DAY, STEP = datetime.date(2024, 2, 29), datetime.timedelta(days=1, microseconds=3)
LATE = datetime.time(1, 30, fold=1)
def f(when, day, step, late):
    later = (when.astimezone(datetime.timezone.utc) + datetime.timedelta(hours=1)).astimezone(when.tzinfo)
    return when + step, day, late, later.isoformat()
""",
    ),
    Case(
        "decimals fractions and identifiers",
        "f(Decimal('1.10'), Fraction(3, 9), ID)",
        "(Decimal('2.20'), Fraction(2, 3), ID, '1.10')",
        """
import uuid
from decimal import Decimal
from fractions import Fraction
ID = uuid.UUID(int=5)
def f(one, two, three): return one * 2, two + two, three, str(one)
""",
    ),
    Case(
        "paths and arrays",
        "f()",
        "('a/b.txt', '.txt', [1, 2])",
        """
import array, pathlib
PATH = pathlib.PurePosixPath("a") / "b.txt"
NUMBERS = array.array("i", [1, 2])
def f(): return str(PATH), PATH.suffix, list(NUMBERS)
""",
        refusable=True,
    ),
    Case(
        "instances of each kind as results",
        "f()",
        "[Plain, Data, Pair, Colour]",
        """
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple
class Plain:
    def __init__(self): self.parts = [Data(-0.0), (Pair(1),)]
@dataclass
class Data:
    x: float
class Pair(NamedTuple):
    x: int
class Colour(Enum):
    RED = 1
def f(): return [Plain(), Data(1), Pair(2), Colour.RED]
""",
        look="[type(each) for each in result]",
    ),
    Case(
        "instances of a subclass found only in the data",
        "f([Base(), Child()])",
        "['base', 'child']",
        """
class Base:
    def name(self): return "base"
class Child(Base):
    def name(self): return "child"
def f(items): return [each.name() for each in items]
""",
    ),
    Case(
        "instance with own copying rules",
        "f(Handle(3))",
        "(3, 'lock')",
        """
import threading
class Handle:
    def __init__(self, number): self.number, self.lock = number, threading.Lock()
    def __getstate__(self): return {"number": self.number}
    def __setstate__(self, state): self.__init__(state["number"])
def f(handle): return handle.number, type(handle.lock).__name__
""",
        refusable=True,
    ),
    Case(
        "pattern logger and other made objects",
        "f('ab12')",
        "('12', 'case.log', 2, 3, 'b')",
        """
import logging, operator, re, struct
DIGITS, LOG = re.compile(r"\\d+", re.I), logging.getLogger("case.log")
PAIR, SECOND = struct.Struct("<H"), operator.itemgetter(1)
LENGTH = operator.methodcaller("count", "a")
def f(text): return DIGITS.search(text)[0], LOG.name, PAIR.size, LENGTH("banana"), SECOND(text)
""",
    ),
    Case(
        "cycle that was used",
        "f()",
        "['b', 'c', 'a']",
        """
import itertools
CYCLE = itertools.cycle("abc")
next(CYCLE)
def f(): return [next(CYCLE) for _ in range(3)]
""",
        refusable=True,
    ),
)
