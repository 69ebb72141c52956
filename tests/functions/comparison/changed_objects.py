"""Functions, classes and instances that were modified in unusual ways or resist introspection."""

from typing import Final

from tests.functions.comparison.case import Case

SHAPES: Final = """
class Shape:
    size = 1
    def name(self): return "shape"
class Box(Shape):
    pass
BOX = Box()
"""

CASES: Final = (
    Case(
        "code of a function replaced",
        "f(2)",
        "(6, 'doubled')",
        """
def triple(x): return 3 * x
def doubled(x): return 2 * x
doubled.__code__ = triple.__code__
def f(x): return doubled(x), doubled.__name__
""",
    ),
    Case(
        "variable of a closure changed from outside",
        "f()",
        "7",
        """
def outer():
    x = 1
    def inner(): return x
    return inner
f = outer()
f.__closure__[0].cell_contents = 7
""",
    ),
    Case(
        "method with attributes and changed defaults",
        "f()",
        "(9, 'tag')",
        """
class Thing:
    def get(self, x=1): return x
    get.tag = "tag"
Thing.get.__defaults__ = (9,)
def f(): return Thing().get(), Thing.get.tag
""",
    ),
    Case(
        "class of an instance changed",
        "f(thing)",
        "('other', 1)",
        """
class Thing:
    def name(self): return "thing"
class Other:
    def name(self): return "other"
thing = Thing()
thing.x = 1
thing.__class__ = Other
def f(thing): return thing.name(), thing.x
""",
    ),
    Case(
        "bases of a class changed",
        "f()",
        "('new', 'First')",
        """
class Old:
    def name(self): return "old"
class New:
    def name(self): return "new"
class First(Old):
    pass
First.__bases__ = (New,)
def f(): return First().name(), First.__name__
""",
    ),
    Case(
        "instance with a method of its own",
        "f(thing)",
        "('own 3', 'class')",
        """
class Thing:
    size = 3
    def name(self): return "class"
thing = Thing()
thing.name = lambda: f"own {thing.size}"
def f(one): return one.name(), Thing().name()
""",
    ),
    Case(
        "instances that are equal to everything",
        "f(ONE, TWO)",
        "(1, 2, 1, 2, False)",
        """
class Equal:
    def __init__(self, size): self.size = size
    def __eq__(self, other): return True
    def __hash__(self): return 1
ONE, TWO = Equal(1), Equal(2)
def f(one, two): return one.size, two.size, ONE.size, TWO.size, ONE is TWO
""",
    ),
    Case(
        "instances that cannot be compared or asked for truth",
        "f(VALUE)",
        "(1, [1], 1)",
        """
class Odd:
    def __init__(self): self.size = 1
    def __eq__(self, other): raise RuntimeError("not to be compared")
    def __bool__(self): raise RuntimeError("neither true nor false")
    def __hash__(self): raise RuntimeError("no hash")
    def __repr__(self): raise RuntimeError("no text")
    def __len__(self): raise RuntimeError("no length")
VALUE, TABLE = Odd(), {"a": Odd()}
def f(value, default=Odd()): return value.size, [TABLE["a"].size], default.size
""",
    ),
    Case(
        "empty containers of a users class",
        "f(EMPTY)",
        "(0, 0, 0, 0)",
        """
class Bag:
    def __init__(self): self.items = []
    def __len__(self): return len(self.items)
EMPTY = Bag()
def close(bag): return lambda: len(bag)
CLOSED = close(Bag())
def f(bag, default=Bag()): return len(bag), len(default), len(EMPTY), CLOSED()
""",
    ),
    Case(
        "class that forbids attributes to be set",
        "f(POINT)",
        "(1, 'fixed')",
        """
class Point:
    def __init__(self, x): object.__setattr__(self, "x", x)
    def __setattr__(self, name, value): raise AttributeError("fixed")
    __delattr__ = __setattr__
POINT = Point(1)
def f(point):
    try:
        point.x = 2
    except AttributeError as error:
        return point.x, str(error)
""",
    ),
    Case(
        "class that answers for every attribute",
        "f(ANY)",
        "('a', 'size', 3)",
        """
class Any:
    def __init__(self): self.real = 3
    def __getattr__(self, name): return name
ANY = Any()
def f(value): return value.a, ANY.size, value.real
""",
    ),
    Case(
        "class that looks up attributes itself",
        "f(LOUD)",
        "('X', 'x')",
        """
class Loud:
    def __init__(self): self.x = "x"
    def __getattribute__(self, name):
        value = object.__getattribute__(self, name)
        return value.upper() if isinstance(value, str) else value
LOUD = Loud()
def f(value): return value.x, vars(value)["x"]
""",
    ),
    Case(
        "descriptor that counts its names",
        "f()",
        "(['a', 'b'], 'a')",
        """
NAMES = []
class Named:
    def __set_name__(self, owner, name):
        NAMES.append(name)
        self.name = name
class Thing:
    a = Named()
    b = Named()
def f(): return NAMES, Thing.a.name
""",
    ),
    Case(
        "class that is cached when called",
        "f()",
        "(True, 2)",
        """
import functools
@functools.lru_cache(maxsize=None)
class Point:
    def __init__(self, x): self.x = x
def f(): return Point(2) is Point(2), Point(2).x
""",
    ),
    Case(
        "signature and origin of a wrapped function",
        "f()",
        "(['x', 'y'], 3, 'inner')",
        """
import functools, inspect
def logged(function):
    @functools.wraps(function)
    def wrapper(*given): return function(*given) * 10
    return wrapper
@logged
def inner(x, y=2): return x + y
def f(): return list(inspect.signature(inner).parameters), inner.__wrapped__(1), inner.__name__
""",
    ),
    Case(
        "types of dataclass fields",
        "f()",
        "['int', 'Other', 'str']",
        """
from dataclasses import dataclass, fields
class Other:
    pass
@dataclass
class Item:
    x: int
    other: Other
    name: str = "a"
def f(): return [each.type.__name__ for each in fields(Item)]
""",
    ),
    Case(
        "builtin names bound by the module",
        "f([3, 1])",
        "('own', 5, 3)",
        """
def sorted(items): return "own"
len = lambda items: 5
def f(items): return sorted(items), len(items), max(items)
""",
    ),
    Case(
        "setting of another module changed here",
        "f()",
        "(5, 'new', 5)",
        """
import case_settings
case_settings.LEVEL = 5
case_settings.added = "new"
def f(): return case_settings.LEVEL, case_settings.added, case_settings.level()
""",
        others={"case_settings": "LEVEL = 1\ndef level():\n    return LEVEL\n"},
    ),
    Case(
        "classes of another module changed here",
        "f()",
        "(5, 'patched', True)",
        """
from case_shapes import BOX, Box, Shape
Shape.size = 5
Box.name = lambda self: "patched"
def f(): return Box.size, BOX.name(), isinstance(BOX, Shape)
""",
        others={"case_shapes": SHAPES},
    ),
    Case(
        "dictionary that grows by itself",
        "f()",
        "({'a': {'b': 1}}, 1)",
        """
from collections import defaultdict
def tree(): return defaultdict(tree)
ROOT = tree()
ROOT["a"]["b"] = 1
def f():
    ROOT["new"]["c"] = 2
    return {"a": dict(ROOT["a"])}, len(ROOT["new"])
""",
    ),
    Case(
        "classes and functions as keys",
        "f(3, 'a')",
        "('number', 'text', 'f')",
        """
class Own: pass
def helper(): pass
TABLE = {int: "number", str: "text", Own: "own", helper: "f", len: "len"}
def f(x, y): return TABLE[type(x)], TABLE[type(y)], TABLE[helper]
""",
    ),
    Case(
        "set of classes and members",
        "f(3)",
        "(True, False, True)",
        """
import enum
class Colour(enum.Enum):
    RED = 1
    GREEN = 2
KINDS, COLOURS = {int, float}, frozenset({Colour.RED})
def f(x): return type(x) in KINDS, Colour.GREEN in COLOURS, Colour.RED in COLOURS
""",
    ),
    Case(
        "traceback with the lines of methods that follow each other",
        "f()",
        "True",
        """
class Thing:
    size = 0
    def first(self):
        return 1 // self.size  # the line
    def second(self): return 2
    @property
    def third(self): return 3
def f(): return Thing().first()
""",
        look="error.__cause__ is None or 'return 1 // self.size  # the line' in str(error.__cause__)",
        is_partial=True,
    ),
    Case(
        "constructor that needs what its instances are kept in",
        "f()",
        "(2, [1, 2], True)",
        """
class Net:
    cache = {}
    def __init__(self, x):
        self.x = x
        if x not in self.cache: self.cache[x] = self
    def __reduce__(self): return Net, (self.x,)
Net(1)
def f(): return Net(2).x, list(Net.cache), Net.cache[1] is not Net.cache[2]
""",
    ),
    Case(
        "named tuple defined again while older ones live",
        "f(old, new)",
        "(1, 4, ('x',), ('x', 'y'))",
        """
from typing import NamedTuple
class Point(NamedTuple):
    x: int
old = Point(1)
class Point(NamedTuple):
    x: int
    y: int
new = Point(3, 4)
def f(one, two): return one.x, two.y, one._fields, two._fields
""",
        refusable=True,
    ),
)
