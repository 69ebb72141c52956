"""Dataclasses, named tuples, typed dictionaries and classes that a call makes."""

from typing import Final

from tests.functions.comparison.case import Case

CASES: Final = (
    Case(
        "dataclass with a default worked out here",
        "made()",
        "(Job.seed, Job().seed, 5)",
        """
import os, random
from dataclasses import dataclass, field
os.environ["CASE_SIZE"] = "5"
@dataclass
class Job:
    seed: int = random.randrange(10**12)
    size: int = field(default=int(os.environ.get("CASE_SIZE", "1")))
def made():
    return Job.seed, Job().seed, Job().size
""",
    ),
    Case(
        "dataclass default changed after the statement",
        "made()",
        "(10, 3)",
        """
from dataclasses import dataclass
@dataclass
class Job:
    size: int = 10
Job.size = 3
def made():
    return Job().size, Job.size
""",
    ),
    Case(
        "dataclass ordered and frozen",
        "described(Version(2, 0), Version(1, 9))",
        "(False, [1, 2], 'frozen', 'Version(major=2, minor=0)', True)",
        """
from dataclasses import dataclass, FrozenInstanceError
@dataclass(order=True, frozen=True)
class Version:
    major: int
    minor: int = 0
def described(one, two):
    try:
        one.major = 3
    except FrozenInstanceError:
        kind = "frozen"
    return one < two, [each.major for each in sorted([one, two])], kind, repr(one), one in {Version(2)}
""",
    ),
    Case(
        "dataclass with slots as argument and result",
        "moved(Point(1, y=-0.0))",
        "Point(2, y=-0.0)",
        """
from dataclasses import dataclass
@dataclass(slots=True, kw_only=False)
class Point:
    x: int
    y: float = 0.0
def moved(point):
    return Point(point.x + 1, point.y)
""",
    ),
    Case(
        "dataclass with keywords only and factories",
        "made(Job(name='a'))",
        "([1], [], 'a', {'k': 1}, 2)",
        """
import itertools
from dataclasses import KW_ONLY, dataclass, field
NUMBERS = [2, 1]
@dataclass
class Job:
    parts: list = field(default_factory=list)
    _: KW_ONLY
    name: str
    table: dict = field(default_factory=lambda: {"k": 1})
    number: int = field(default_factory=NUMBERS.pop)
def made(job):
    job.parts.append(1)
    other = Job(name="b")
    return job.parts, other.parts, job.name, other.table, other.number
""",
    ),
    Case(
        "dataclass field options",
        "described(Item('a', 1, [2]))",
        "('Item(name=\\'a\\')', True, {'unit': 'kg'}, ['name', 'weight', 'parts'], 7)",
        """
from dataclasses import dataclass, field, fields
@dataclass
class Item:
    name: str
    weight: int = field(repr=False, compare=False, metadata={"unit": "kg"})
    parts: list = field(repr=False, hash=False, default_factory=list)
    made: int = field(init=False, repr=False, default=7)
def described(item):
    names = [each.name for each in fields(item) if each.init]
    return repr(item), item == Item("a", 9, [2]), dict(fields(Item)[1].metadata), names, item.made
""",
    ),
    Case(
        "dataclass with init variables class variables and post init",
        "described(Box(2, scale=3))",
        "(6, 5, 4, 1)",
        """
from dataclasses import InitVar, dataclass, field
from typing import ClassVar
@dataclass
class Box:
    made: ClassVar[int] = 0
    edge: int
    scale: InitVar[int] = 1
    size: int = field(init=False)
    def __post_init__(self, scale):
        Box.made += 1
        self.size = self.edge * scale
def described(box):
    return box.size, Box(5).size, Box(2, 2).size, Box.made - 2
""",
    ),
    Case(
        "dataclass inheritance",
        "described(Child(1, 2, 3))",
        "(3, Child(x=1, y=20, z=3), (1, 2, 3), ['x', 'y', 'z'])",
        """
import dataclasses
from dataclasses import dataclass
@dataclass
class Base:
    x: int
    y: int = 5
@dataclass
class Middle(Base):
    y: int = 6
@dataclass
class Child(Middle):
    z: int = 7
def described(child):
    names = [each.name for each in dataclasses.fields(Child)]
    return child.z, dataclasses.replace(child, y=20), dataclasses.astuple(child), names
""",
    ),
    Case(
        "dataclass with annotations as text",
        "described(Box(2))",
        "(2, 1, 6)",
        """
from __future__ import annotations
import dataclasses
from typing import ClassVar
@dataclasses.dataclass
class Box:
    edge: int
    made: ClassVar[int] = 1
    scale: dataclasses.InitVar[int] = 3
    def __post_init__(self, scale): self.size = self.edge * scale
def described(box):
    return box.edge, len(dataclasses.fields(Box)), Box(2).size
""",
    ),
    Case(
        "dataclass with own methods instead of made ones",
        "described(Item('a'), Item('A'))",
        "(True, 'item a', 1)",
        """
from dataclasses import dataclass
@dataclass(eq=False, repr=False)
class Item:
    name: str
    def __eq__(self, other): return self.name.lower() == other.name.lower()
    def __hash__(self): return hash(self.name.lower())
    def __repr__(self): return f"item {self.name}"
def described(one, two):
    return one == two, repr(one), len({one, two})
""",
    ),
    Case(
        "dataclass matched by its places",
        "described(Point(0, 3))",
        "('on the axis at 3', ('x', 'y'))",
        """
from dataclasses import dataclass
@dataclass
class Point:
    x: int
    y: int
def described(point):
    match point:
        case Point(0, y):
            return f"on the axis at {y}", Point.__match_args__
""",
    ),
    Case(
        "dataclass with an attribute beside its fields",
        "described(box)",
        "(2, 'more')",
        """
from dataclasses import dataclass
@dataclass
class Box:
    edge: int
box = Box(2)
box.more = "more"
def described(box):
    return box.edge, box.more
""",
        refusable=True,
    ),
    Case(
        "make dataclass",
        "described(Point(1))",
        "(Point(2, 7), 9)",
        """
from dataclasses import field, make_dataclass
FIELDS = [("x", int), ("y", int, field(default=7))]
Point = make_dataclass("Point", FIELDS, namespace={"sum": lambda self: self.x + self.y})
Point.__module__ = __name__
def described(point):
    return Point(point.x + 1), Point(2).sum()
""",
    ),
    Case(
        "named tuple with methods and defaults",
        "described(Point(1))",
        "(Point(1, 9), 10, Point(5, 7), ('x', 'y'), {'y': 7}, 'Point(x=1, y=7)')",
        """
from typing import NamedTuple
class Point(NamedTuple):
    x: int
    y: int = 7
    def total(self): return self.x + self.y
    @property
    def turned(self): return Point(self.y, self.x)
def described(point):
    new = point._replace(y=9)
    return new, new.total(), Point(5), Point._fields, Point._field_defaults, repr(point)
""",
    ),
    Case(
        "named tuple default worked out here and method replaced",
        "described(Point(1))",
        "(Point.START, 'replaced')",
        """
import time
from typing import NamedTuple
class Point(NamedTuple):
    x: int
    when: float = time.time()
    def name(self): return "first"
Point.START = Point(0).when
Point.name = lambda self: "replaced"
def described(point):
    return point.when, point.name()
""",
    ),
    Case(
        "subclass of a named tuple",
        "described(Point(1, 2))",
        "3",
        """
from collections import namedtuple
class Point(namedtuple("Point", "x y")):
    __slots__ = ()
    def total(self): return self.x + self.y
def described(point):
    return point.total()
""",
    ),
    Case(
        "named tuple from its function",
        "described(Point(1))",
        "(Point(1, 3), 'Point', 'def')",
        """
from collections import namedtuple
Point = namedtuple("Point", ["x", "def"], rename=True, defaults=[2])
Point = namedtuple("Point", "x y", defaults=[2])
Point.__doc__ = "def"
def described(point):
    return point._replace(y=3), Point.__name__, Point.__doc__
""",
    ),
    Case(
        "typed dictionary",
        "described(Movie(name='a', year=1999))",
        "({'name': 'a', 'year': 2000}, ['name', 'year'], ['name'])",
        """
from typing import NotRequired, TypedDict
class Movie(TypedDict):
    name: str
    year: NotRequired[int]
def described(movie):
    new = Movie(**{**movie, "year": movie["year"] + 1})
    return new, sorted(Movie.__annotations__), sorted(Movie.__required_keys__)
""",
    ),
    Case(
        "class made by type",
        "described(Point())",
        "(1, 'double 2', 'Point', 4)",
        """
def double(self): return f"double {2 * self.x}"
Base = type("Base", (), {"four": 4})
Point = type("Point", (Base,), {"x": 1, "double": double})
def described(point):
    return point.x, point.double(), type(point).__name__, point.four
""",
    ),
    Case(
        "class made by new class",
        "described(Point())",
        "(1, 2)",
        """
import types
Point = types.new_class("Point", (), {}, lambda members: members.update(x=1, y=lambda self: 2))
Point.__module__ = __name__
def described(point):
    return point.x, point.y()
""",
    ),
    Case(
        "class bound to another name",
        "described(Alias(1))",
        "(1, True, 'Point')",
        """
class Point:
    def __init__(self, x): self.x = x
Alias = Point
del Point
def described(point):
    return point.x, isinstance(point, Alias), Alias.__name__
""",
    ),
    Case(
        "dataclass defined again while older objects live",
        "x_of(old, new)",
        "(1, 3, ['x', 'y'], ['y', 'x'])",
        """
from dataclasses import dataclass, fields
@dataclass
class Point:
    x: int
    y: int
old = Point(x=1, y=2)
@dataclass
class Point:
    y: int
    x: int
new = Point(x=3, y=4)
def x_of(one, two):
    return one.x, two.x, [each.name for each in fields(one)], [each.name for each in fields(two)]
""",
        refusable=True,
    ),
    Case(
        "class defined again with other methods while older objects live",
        "names(old, new)",
        "('old 1', 'new 2', False)",
        """
class Thing:
    def __init__(self, size): self.size = size
    def name(self): return f"old {self.size}"
old = Thing(1)
class Thing:
    def __init__(self, size): self.size = size
    def name(self): return f"new {self.size}"
new = Thing(2)
def names(one, two):
    return one.name(), two.name(), type(one) is type(two)
""",
        refusable=True,
    ),
    Case(
        "enumeration defined again while older members live",
        "described(old)",
        "('RED', 1)",
        """
from enum import Enum
class Colour(Enum):
    RED = 1
old = Colour.RED
class Colour(Enum):
    RED = 2
def described(colour):
    return colour.name, colour.value
""",
        refusable=True,
    ),
    Case(
        "class defined again from the one before",
        "described(Thing())",
        "'first and second'",
        """
class Thing:
    def name(self): return "first"
class Thing(Thing):
    def name(self): return super().name() + " and second"
def described(thing):
    return thing.name()
""",
    ),
    Case(
        "classes under conditions",
        "described()",
        "('right', 'right too', 2)",
        """
import sys
if sys.platform == "nowhere":
    class Thing:
        name = "wrong"
else:
    class Thing:
        name = "right"
try:
    import no_such_module
    class Other:
        name = "wrong"
except ImportError:
    class Other:
        name = "right too"
for number in range(3):
    class Last:
        value = number
def described():
    return Thing.name, Other.name, Last.value
""",
    ),
    Case(
        "two classes of one name in two functions",
        "described(KINDS)",
        "['a', 'b']",
        """
def a():
    class Thing:
        def name(self): return "a"
    return Thing
def b():
    class Thing:
        def name(self): return "b"
    return Thing
KINDS = [a(), b()]
def described(kinds):
    return [kind().name() for kind in kinds]
""",
        refusable=True,
    ),
)
