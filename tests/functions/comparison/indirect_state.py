"""State that is easy to miss: optional imports, computed names, metadata and added attributes."""

from typing import Final

from tests.functions.comparison.case import Case

MODULES: Final = {
    "site_settings": "RATE = 5\nLIMIT = 9\n",
    "site_facade": """
import site_settings
def __getattr__(name):
    if name == "lazy_value": return 4
    raise AttributeError(name)
""",
}

CASES: Final = (
    Case(
        "optional import of a project module",
        "f()",
        "5",
        """
def f():
    try:
        from site_settings import RATE
    except ImportError:
        RATE = 1
    return RATE
""",
        others=MODULES,
    ),
    Case(
        "optional import of a module that does not exist",
        "f()",
        "1",
        """
def f():
    try:
        from no_such_settings import RATE
    except ImportError:
        RATE = 1
    return RATE
""",
    ),
    Case(
        "module imported under an alias in a function",
        "f()",
        "(5, 9)",
        """
def f():
    from site_facade import site_settings as settings
    return getattr(settings, "RATE", 1), settings.LIMIT
""",
        others=MODULES,
    ),
    Case(
        "bound method of a seeded generator",
        "f()",
        "0.6229016948897019",
        """
import random
draw = random.Random(5).random
def f(): return draw()
""",
    ),
    Case(
        "handler looked up by a computed name",
        "f()",
        "-4",
        """
def on_add(x): return x + 1
def f(kind="add"): return globals().get("on_" + kind, abs)(-5)
""",
        refusable=True,
    ),
    Case(
        "global named by an argument",
        'f("double")',
        "-10",
        """
def double(x): return 2 * x
def f(name): return globals().get(name, abs)(-5)
""",
        refusable=True,
    ),
    Case(
        "module attribute named by an argument",
        'f("RATE")',
        "5",
        """
import site_settings
def f(name): return getattr(site_settings, name, None)
""",
        refusable=True,
        others=MODULES,
    ),
    Case(
        "module attributes named in a tuple",
        "f()",
        "[5, 9]",
        """
import site_settings
def f(): return [getattr(site_settings, name, None) for name in ("RATE", "LIMIT")]
""",
        refusable=True,
        others=MODULES,
    ),
    Case(
        "module attribute tested with hasattr",
        "f()",
        "True",
        """
import site_settings
def f(): return hasattr(site_settings, "RATE")
""",
        others=MODULES,
    ),
    Case(
        "globals scanned for a prefix",
        "f()",
        "3",
        """
def check_a(): return 1
def check_b(): return 2
def f(): return sum(rule() for name, rule in globals().items() if name.startswith("check_"))
""",
        refusable=True,
    ),
    Case(
        "module with __getattr__",
        "f()",
        "4",
        """
import site_facade
def f(): return site_facade.lazy_value
""",
        others=MODULES,
    ),
    Case(
        "named tuple with defaults set on __new__",
        "f()",
        "(0, 8)",
        """
from collections import namedtuple
P = namedtuple("P", "x y", defaults=[1])
P.__new__.__defaults__ = (7, 8)
def f(): return tuple(P(0))
""",
    ),
    Case(
        "named tuple with renamed fields",
        "f()",
        "{'id': 1, '_1': 2}",
        """
from collections import namedtuple
Row = namedtuple("Row", ["id", "class"], rename=True)
def f(): return Row(1, 2)._asdict()
""",
    ),
    Case(
        "attribute of a cached function",
        "f()",
        "3",
        """
import functools
@functools.cache
def cost(x): return x
cost.weight = 3
def f(): return getattr(cost, "weight", 1)
""",
    ),
    Case(
        "attribute of a singledispatch function",
        "f()",
        "3",
        """
import functools
@functools.singledispatch
def cost(x): return x
cost.weight = 3
def f(): return getattr(cost, "weight", 1)
""",
    ),
    Case(
        "exception with a cause as data",
        "f()",
        "\"KeyError('inner')\"",
        """
ERROR = ValueError("outer")
ERROR.__cause__ = KeyError("inner")
def f(): return repr(ERROR.__cause__)
""",
    ),
    Case(
        "subclass of OrderedDict as a result",
        "f()",
        "Cache(b=2, a=1)",
        """
from collections import OrderedDict
class Cache(OrderedDict): pass
def f():
    cache = Cache(a=1, b=2)
    cache.move_to_end("a")
    return cache
""",
        refusable=True,
    ),
    Case(
        "subclass of deque as a result",
        "f()",
        "Window([1, 2], maxlen=3)",
        """
from collections import deque
class Window(deque): pass
def f(): return Window([1, 2], 3)
""",
        refusable=True,
    ),
    Case(
        "subclass of defaultdict as a result",
        "f()",
        "Index(list, a=[1])",
        """
from collections import defaultdict
class Index(defaultdict): pass
def f(): return Index(list, a=[1])
""",
        refusable=True,
    ),
    Case(
        "subclass of OrderedDict that transforms values",
        "f()",
        "2",
        """
from collections import OrderedDict
class Doubling(OrderedDict):
    def __setitem__(self, key, value): super().__setitem__(key, 2 * value)
D = Doubling(a=1)
def f(): return D["a"]
""",
    ),
    Case(
        "subclass of Counter with an attribute",
        "f()",
        "('letters', 2)",
        """
from collections import Counter
class Bag(Counter):
    label = "none"
B = Bag("aab")
B.label = "letters"
def f(): return B.label, B["a"]
""",
    ),
    Case(
        "subclass of defaultdict with an attribute",
        "f()",
        "('letters', [1], [])",
        """
from collections import defaultdict
class Index(defaultdict):
    label = "none"
B = Index(list, a=[1])
B.label = "letters"
def f(): return B.label, B["a"], B["b"]
""",
    ),
    Case(
        "subclass of a named tuple with an attribute",
        "f()",
        "'start'",
        """
from collections import namedtuple
class P(namedtuple("P", "x")):
    label = "none"
A = P(1)
A.label = "start"
def f(): return A.label
""",
    ),
    Case(
        "subclass of Random with an attribute",
        "f()",
        "(20, 0.13436424411240122)",
        """
import random
class Dice(random.Random):
    sides = 6
D = Dice(1)
D.sides = 20
def f(): return D.sides, D.random()
""",
    ),
    Case(
        "dataclass with its own __match_args__",
        "f()",
        "2",
        """
from dataclasses import dataclass
@dataclass
class P:
    x: int
    y: int
    __match_args__ = ("y", "x")
def f():
    match P(1, 2):
        case P(first, _): return first
""",
    ),
    Case(
        "docstring read by a function among the arguments",
        "f(describe)",
        "'Linear.'",
        """
class Model:
    "Linear."
def describe(kind): return kind.__doc__
def f(how): return how(Model)
""",
    ),
    Case(
        "subclasses listed by a function among the arguments",
        "f(count)",
        "1",
        """
class Base: pass
class Child(Base): pass
def count(kind): return len(kind.__subclasses__())
def f(how): return how(Base)
""",
    ),
    Case(
        "field types read from __dataclass_fields__",
        "f()",
        "True",
        """
from dataclasses import dataclass
@dataclass
class P:
    x: int
def f(): return P.__dataclass_fields__["x"].type is int
""",
    ),
    Case(
        "annotations of a named tuple",
        "f()",
        "[3]",
        """
from typing import NamedTuple, get_type_hints
class P(NamedTuple):
    x: int
def f(): return [kind("3") for kind in get_type_hints(P).values()]
""",
    ),
    Case(
        "annotations of a TypedDict",
        "f()",
        "True",
        """
from typing import TypedDict
class P(TypedDict):
    x: int
def f(): return P.__annotations__["x"] is int
""",
    ),
    Case(
        "named tuple with a class attribute of None",
        "f()",
        "True",
        """
from collections import namedtuple
P = namedtuple("P", "x")
P.unit = None
def f(): return hasattr(P, "unit")
""",
    ),
    Case(
        "class body that shadows a global",
        "f()",
        "6",
        """
SCALE = 3
def f():
    class Local:
        SCALE = SCALE * 2
    return Local.SCALE
""",
    ),
    Case(
        "enumeration with a class attribute of None",
        "f()",
        "True",
        """
import enum
class Colour(enum.Enum):
    RED = 1
Colour.default = None
def f(): return hasattr(Colour, "default")
""",
    ),
    Case(
        "field types read by a function among the arguments",
        "f(parse)",
        "[3]",
        """
import dataclasses
@dataclasses.dataclass
class Row:
    x: int
def parse(kind): return [field.type("3") for field in dataclasses.fields(kind)]
def f(how): return how(Row)
""",
    ),
)
