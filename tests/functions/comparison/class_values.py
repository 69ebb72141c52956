"""Classes with attributes that the class body computed or the program changed later."""

from typing import Final

from tests.functions.comparison.case import Case

CASES: Final = (
    Case(
        "attribute from the environment",
        "scaled(2)",
        "10",
        """
import os
os.environ["CASE_SCALE"] = "5"
class Settings:
    scale = int(os.environ.get("CASE_SCALE", "1"))
def scaled(number):
    return number * Settings.scale
""",
    ),
    Case(
        "attribute from the clock",
        "started()",
        "(Run.started, Run.day)",
        """
import datetime, time
class Run:
    started = time.time()
    day = datetime.datetime.now()
def started():
    return Run.started, Run.day
""",
    ),
    Case(
        "attribute from random numbers",
        "seed()",
        "(Run.seed, Run.order, Run.token)",
        """
import random, uuid
class Run:
    seed = random.randrange(10**12)
    order = random.sample(range(100), 100)
    token = uuid.uuid4()
def seed():
    return Run.seed, Run.order, Run.token
""",
    ),
    Case(
        "attribute from the command line and a file",
        "given()",
        "(Options.arguments, Options.text)",
        """
import os, pathlib, sys
class Options:
    arguments = list(sys.argv)
    text = pathlib.Path(os.__file__).read_text()[:30]
def given():
    return Options.arguments, Options.text
""",
    ),
    Case(
        "attributes set added changed and deleted after the statement",
        "described()",
        "(3, ['a'], 'new', False)",
        """
class Config:
    steps = 10
    names = []
    old = 1
Config.steps = 3
Config.names.append("a")
Config.added = "new"
del Config.old
def described():
    return Config.steps, Config.names, Config.added, hasattr(Config, "old")
""",
    ),
    Case(
        "attribute changed in a base class only",
        "described()",
        "(3, 2, 3)",
        """
class Base:
    steps = 10
class Left(Base):
    pass
class Right(Base):
    steps = 2
Base.steps = 3
def described():
    return Left.steps, Right.steps, Left().steps
""",
    ),
    Case(
        "method replaced by a lambda a function and another method",
        "described(Thing())",
        "('lambda', 'outside', 'other', 'static', 'class Thing')",
        """
class Thing:
    def a(self): return "a"
    def b(self): return "b"
    def c(self): return "c"
    def other(self): return "other"
    @staticmethod
    def d(): return "d"
    @classmethod
    def e(cls): return "e"
def outside(self):
    return "outside"
Thing.a = lambda self: "lambda"
Thing.b = outside
Thing.c = Thing.other
Thing.d = staticmethod(lambda: "static")
Thing.e = classmethod(lambda cls: "class " + cls.__name__)
def described(thing):
    return thing.a(), thing.b(), thing.c(), thing.d(), thing.e()
""",
    ),
    Case(
        "method deleted after the statement",
        "described(Thing())",
        "('base', False)",
        """
class Base:
    def a(self): return "base"
class Thing(Base):
    def a(self): return "thing"
    def b(self): return "b"
del Thing.a, Thing.b
def described(thing):
    return thing.a(), hasattr(thing, "b")
""",
    ),
    Case(
        "method wrapped after the statement",
        "described(Thing())",
        "(20, 'a')",
        """
import functools
class Thing:
    def a(self): return 2
def tenfold(method):
    @functools.wraps(method)
    def wrapper(self):
        return 10 * method(self)
    return wrapper
Thing.a = tenfold(Thing.a)
def described(thing):
    return thing.a(), Thing.a.__name__
""",
    ),
    Case(
        "method with a default that a global gave",
        "described(Thing())",
        "(1, 2)",
        """
STEP = 1
class Thing:
    def a(self, step=STEP, *, named=STEP + 1): return step, named
STEP = 5
def described(thing):
    return thing.a()
""",
    ),
    Case(
        "property replaced after the statement",
        "described(Thing())",
        "(7, 4)",
        """
class Thing:
    size = 3
    @property
    def area(self): return self.size ** 2
    @property
    def edge(self): return self.size
Thing.area = 7
Thing.edge = property(lambda self: self.size + 1)
def described(thing):
    return thing.area, thing.edge
""",
    ),
    Case(
        "registry that a decorator fills",
        "described()",
        "(['circle', 'square'], 4, 3)",
        """
SHAPES = {}
def register(name):
    def enter(kind):
        SHAPES[name] = kind
        return kind
    return enter
@register("circle")
class Circle:
    def area(self, size): return 3
@register("square")
class Square:
    def area(self, size): return size * size
def described():
    return list(SHAPES), SHAPES["square"]().area(2), SHAPES["circle"]().area(2)
""",
    ),
    Case(
        "registry that init subclass fills",
        "described()",
        "(['Ham', 'Eggs'], 'eggs', 2)",
        """
class Plugin:
    known = {}
    def __init_subclass__(cls, **options):
        super().__init_subclass__(**options)
        Plugin.known[cls.__name__] = cls
class Ham(Plugin):
    def name(self): return "ham"
class Eggs(Plugin):
    def name(self): return "eggs"
def described():
    return list(Plugin.known), Plugin.known["Eggs"]().name(), len(Plugin.__subclasses__())
""",
    ),
    Case(
        "registry that a metaclass fills",
        "described()",
        "(['Base', 'Ham', 'Eggs'], 'eggs')",
        """
class Registry(type):
    kinds = []
    def __new__(meta, name, bases, members, **options):
        kind = super().__new__(meta, name, bases, members, **options)
        meta.kinds.append(kind)
        return kind
class Base(metaclass=Registry):
    pass
class Ham(Base):
    pass
class Eggs(Base):
    def name(self): return "eggs"
def described():
    return [kind.__name__ for kind in Registry.kinds], Registry.kinds[2]().name()
""",
    ),
    Case(
        "registry emptied after the classes entered it",
        "described()",
        "({}, 1)",
        """
KNOWN = {}
def known(kind):
    KNOWN[kind.__name__] = kind
    return kind
@known
class Ham:
    size = 1
KNOWN.clear()
def described():
    return KNOWN, Ham.size
""",
    ),
    Case(
        "count that the class statement and instances raise",
        "described()",
        "(3, 2, 4)",
        """
made = 0
def number():
    global made
    made += 1
    return made
class First:
    number = number()
class Thing:
    number = number()
    count = 0
    def __init__(self):
        Thing.count += 1
        number()
things = [Thing()]
def described():
    before = made
    Thing()
    return before, Thing.count, made
""",
    ),
    Case(
        "class statement that prints and would fail now",
        "described()",
        "5",
        """
import os
os.environ["CASE_ONCE"] = "5"
class Once:
    value = int(os.environ.pop("CASE_ONCE"))
def described():
    return Once.value
""",
    ),
    Case(
        "base class with keywords for init subclass",
        "described()",
        "('m', 2, 'm')",
        """
class Unit:
    def __init_subclass__(cls, /, unit, factor=1, **options):
        super().__init_subclass__(**options)
        cls.unit, cls.factor = unit, factor
class Length(Unit, unit="m", factor=2):
    pass
def described():
    return Length.unit, Length.factor, Length().unit
""",
    ),
    Case(
        "attribute that is an instance of the class",
        "described()",
        "(0, True, 'origin')",
        """
class Point:
    def __init__(self, x, name): self.x, self.name = x, name
Point.ORIGIN = Point(0, "origin")
Point.SAME = Point.ORIGIN
def described():
    return Point.ORIGIN.x, Point.SAME is Point.ORIGIN, Point.ORIGIN.ORIGIN.name
""",
    ),
    Case(
        "classes that hold each other",
        "described()",
        "('Egg', 'Hen', True)",
        """
class Hen:
    pass
class Egg:
    comes_from = Hen
Hen.comes_from = Egg
def described():
    return Hen.comes_from.__name__, Egg.comes_from.__name__, Hen().comes_from.comes_from is Hen
""",
    ),
    Case(
        "class decorated with a change",
        "described()",
        "('added', 'Thing', 6)",
        """
def changed(kind):
    kind.extra = lambda self: "added"
    kind.size *= 2
    return kind
@changed
class Thing:
    size = 3
def described():
    return Thing().extra(), Thing.__name__, Thing.size
""",
    ),
    Case(
        "class decorated into a subclass",
        "described()",
        "('loud quiet', True)",
        """
def loud(kind):
    class Loud(kind):
        def say(self): return "loud " + super().say()
    Loud.__name__, Loud.__qualname__ = kind.__name__, kind.__qualname__
    return Loud
@loud
class Thing:
    def say(self): return "quiet"
def described():
    return Thing().say(), len(Thing.__mro__) == 3
""",
    ),
    Case(
        "class decorated into a single instance",
        "described()",
        "(1, 'Settings')",
        """
def single(kind):
    return kind()
@single
class settings:
    level = 1
def described():
    return settings.level, type(settings).__name__.capitalize()
""",
    ),
    Case(
        "class renamed after the statement",
        "described()",
        "('Better', 1)",
        """
class Thing:
    size = 1
Thing.__name__ = Thing.__qualname__ = "Better"
def described():
    return Thing.__name__, Thing().size
""",
    ),
    Case(
        "class text and annotations that the function reads",
        "described()",
        "('What it is.', {'x': 'int', 'y': 'str'})",
        """
class Thing:
    '''What it is.'''
    x: int
    y: str = "a"
def described():
    return Thing.__doc__, {name: kind.__name__ for name, kind in Thing.__annotations__.items()}
""",
    ),
    Case(
        "attributes in their order",
        "described()",
        "['b', 'a', 'c', 'later']",
        """
class Thing:
    b = 1
    a = 2
    def c(self): pass
Thing.later = 3
def described():
    return [name for name in vars(Thing) if not name.startswith("__")]
""",
    ),
)
