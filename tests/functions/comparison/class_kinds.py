"""Class features: descriptors, slots, private names, generics, protocols and so on."""

from typing import Final

from tests.functions.comparison.case import Case

CASES: Final = (
    Case(
        "property static and class methods",
        "described(Thing(3))",
        "(9, 4, 5, 'Thing', 8)",
        """
class Thing:
    step = 1
    def __init__(self, size): self._size = size
    @property
    def area(self): return self._size ** 2
    @property
    def size(self): return self._size
    @size.setter
    def size(self, value): self._size = 2 * value
    @size.deleter
    def size(self): self._size = 0
    @staticmethod
    def added(value): return value + 1
    @classmethod
    def stepped(cls, value): return value + cls.step
    @classmethod
    def name(cls): return cls.__name__
def described(thing):
    area = thing.area
    thing.size = 4
    return area, Thing.added(3), Thing.stepped(4), thing.name(), thing.size
""",
    ),
    Case(
        "cached property before and after its first use",
        "described(fresh, used)",
        "(9, 100, 9, ['size', 'area'])",
        """
import functools
class Thing:
    def __init__(self, size): self.size = size
    @functools.cached_property
    def area(self): return self.size ** 2
fresh, used = Thing(3), Thing(10)
used.area
used.size = 1
def described(fresh, used):
    return fresh.area, used.area, fresh.area, list(vars(used))
""",
    ),
    Case(
        "cached methods",
        "described(Thing(3))",
        "(6, 6, [2], 5)",
        """
import functools
CALLS = []
class Thing:
    def __init__(self, size): self.size = size
    @functools.lru_cache(maxsize=None)
    def times(self, number):
        CALLS.append(number)
        return self.size * number
    @staticmethod
    @functools.cache
    def five(): return 5
def described(thing):
    return thing.times(2), thing.times(2), CALLS, thing.five()
""",
    ),
    Case(
        "descriptor with set name",
        "described()",
        "('width', 3, 'height must be positive', ['width'])",
        """
class Positive:
    def __set_name__(self, owner, name): self.name = name
    def __get__(self, instance, owner=None):
        return self if instance is None else instance.__dict__[self.name]
    def __set__(self, instance, value):
        if value <= 0:
            raise ValueError(f"{self.name} must be positive")
        instance.__dict__[self.name] = value
class Box:
    width = Positive()
    height = Positive()
    def __init__(self, width): self.width = width
def described():
    box = Box(3)
    try:
        box.height = -1
    except ValueError as error:
        return Box.width.name, box.width, str(error), list(vars(box))
""",
    ),
    Case(
        "descriptor that counts in itself",
        "described()",
        "(3, 4)",
        """
class Counted:
    def __init__(self): self.count = 0
    def __get__(self, instance, owner=None):
        self.count += 1
        return self.count
class Thing:
    number = Counted()
Thing.number, Thing.number
def described():
    return Thing.number, Thing().number
""",
    ),
    Case(
        "slots",
        "described(Point(1, -0.0))",
        "(1, -0.0, False, 'no z', ('x', 'y'))",
        """
class Point:
    __slots__ = ("x", "y")
    def __init__(self, x, y): self.x, self.y = x, y
def described(point):
    try:
        point.z = 1
    except AttributeError:
        return point.x, point.y, hasattr(point, "__dict__"), "no z", Point.__slots__
""",
    ),
    Case(
        "slots of a subclass with a dictionary",
        "moved(Named(1, 'a'))",
        "(2, 'a', 'free')",
        """
class Point:
    __slots__ = ("x",)
    def __init__(self, x): self.x = x
class Named(Point):
    def __init__(self, x, name):
        super().__init__(x)
        self.name = name
        self.more = "free"
def moved(point):
    point.x += 1
    return point.x, point.name, point.more
""",
    ),
    Case(
        "instance with slots as a result",
        "moved(Point(1))",
        "2",
        """
class Point:
    __slots__ = ("x",)
    def __init__(self, x): self.x = x
def moved(point):
    return Point(point.x + 1)
""",
        look="result.x",
    ),
    Case(
        "private names",
        "described(Safe(3))",
        "(3, 4, 5, 6)",
        """
class Safe:
    __shared = 4
    def __init__(self, code): self.__code = code
    def __secret(self): return 5
    @property
    def code(self): return self.__code
    def all(self): return self.code, self.__shared, self.__secret(), self._Safe__last
Safe._Safe__last = 6
def described(safe):
    return safe.all()
""",
    ),
    Case(
        "private name in a lambda within a method",
        "described(Safe(3))",
        "[4, 5]",
        """
class Safe:
    def __init__(self, code): self.__code = code
    def adder(self): return lambda number: number + self.__code
ADD = Safe(3).adder()
def described(safe):
    return [ADD(1), safe.adder()(2)]
""",
    ),
    Case(
        "super and the class cell",
        "described(Bottom())",
        "(['bottom', 'left', 'right', 'top'], 'Bottom', 'top')",
        """
class Top:
    def names(self): return ["top"]
    @classmethod
    def made(cls): return "top"
class Left(Top):
    def names(self): return ["left", *super().names()]
class Right(Top):
    def names(self): return ["right", *super().names()]
class Bottom(Left, Right):
    def names(self): return ["bottom", *super(Bottom, self).names()]
    def own(self): return __class__.__name__
    @classmethod
    def made(cls): return super().made()
def described(thing):
    return thing.names(), thing.own(), thing.made()
""",
    ),
    Case(
        "nested classes",
        "described(Outer.Inner(2))",
        "(2, 'Outer.Inner', 'deepest')",
        """
class Outer:
    class Inner:
        class Deepest:
            name = "deepest"
        def __init__(self, size): self.size = size
    class Other(Inner):
        pass
def described(inner):
    return Outer.Other(inner.size).size, type(inner).__qualname__, Outer.Other.Deepest.name
""",
    ),
    Case(
        "nested class taken out of its class",
        "described(Free(2))",
        "(2, False)",
        """
class Outer:
    class Inner:
        def __init__(self, size): self.size = size
Free = Outer.Inner
del Outer.Inner
def described(inner):
    return inner.size, hasattr(Outer, "Inner")
""",
    ),
    Case(
        "total ordering",
        "described(Version(1), Version(2))",
        "(True, True, False, [1, 2])",
        """
import functools
@functools.total_ordering
class Version:
    def __init__(self, number): self.number = number
    def __eq__(self, other): return self.number == other.number
    def __lt__(self, other): return self.number < other.number
    def __hash__(self): return hash(self.number)
def described(one, two):
    return one < two, two >= one, one > two, [each.number for each in sorted([two, one])]
""",
    ),
    Case(
        "special methods",
        "described(Number(3))",
        "(7, 3, [0, 1, 2], 'Number(3)', 'missing', True, 'in')",
        """
class Number:
    def __init__(self, value): self.value = value
    def __add__(self, other): return self.value + other
    def __len__(self): return self.value
    def __iter__(self): return iter(range(self.value))
    def __repr__(self): return f"Number({self.value})"
    def __getattr__(self, name):
        if name.startswith("__"):
            raise AttributeError(name)
        return name
    def __call__(self): return True
    def __enter__(self): return "in"
    def __exit__(self, *_): return False
def described(number):
    with number as inside:
        return number + 4, len(number), list(number), repr(number), number.missing, number(), inside
""",
    ),
    Case(
        "instances as keys and in sets",
        "described({Key('a'): 1}, {Key('a'), Key('b')})",
        "(1, True, 2)",
        """
class Key:
    def __init__(self, name): self.name = name
    def __eq__(self, other): return self.name == other.name
    def __hash__(self): return hash(self.name)
def described(table, keys):
    return table[Key("a")], Key("b") in keys, len(keys)
""",
        refusable=True,
    ),
    Case(
        "methods made in a loop",
        "described(Thing())",
        "('a', 'b', 'c')",
        """
class Thing:
    for _name in "abc":
        locals()[_name] = (lambda name: lambda self: name)(_name)
    del _name
def described(thing):
    return thing.a(), thing.b(), thing.c()
""",
    ),
    Case(
        "statement with conditions loops and comprehensions",
        "described()",
        "([0, 1, 4], 'posix', {'a': 1, 'b': 2}, 3)",
        """
import os
class Table:
    squares = [number * number for number in range(3)]
    if os.name == "posix":
        system = "posix"
    else:
        system = "other"
    names = {}
    for place, letter in enumerate("ab", 1):
        names[letter] = place
    with open(os.__file__) as file:
        size = len("abc")
    del file
def described():
    return Table.squares, Table.system, Table.names, Table.size
""",
    ),
    Case(
        "instance made without its constructor",
        "described(thing)",
        "(1, False)",
        """
class Thing:
    def __init__(self): raise RuntimeError("must not run again")
thing = Thing.__new__(Thing)
thing.size = 1
def described(thing):
    return thing.size, hasattr(thing, "other")
""",
    ),
    Case(
        "own new that keeps one instance",
        "described()",
        "(True, 3)",
        """
class Single:
    _one = None
    def __new__(cls):
        if cls._one is None:
            cls._one = super().__new__(cls)
            cls._one.size = 3
        return cls._one
Single()
def described():
    return Single() is Single(), Single().size
""",
    ),
    Case(
        "subclasses of builtin types used inside",
        "described()",
        "(21.5, 'ABC', [1, 2, 3], 0, 6)",
        """
class Celsius(float):
    def warmer(self): return Celsius(self + 1)
class Word(str):
    def loud(self): return self.upper()
class Stack(list):
    def push(self, item): self.append(item)
class Counts(dict):
    def __missing__(self, key): return 0
class Total(int):
    def __new__(cls, *numbers): return super().__new__(cls, sum(numbers))
def described():
    stack = Stack([1, 2])
    stack.push(3)
    return float(Celsius(20.5).warmer()), Word("abc").loud(), list(stack), Counts()["a"], int(Total(1, 2, 3))
""",
    ),
    Case(
        "subclasses of builtin types as globals",
        "described()",
        "(21.5, 'ABC', [1, 2, 3], 1, 0, 'x')",
        """
class Celsius(float):
    def warmer(self): return float(self + 1)
class Word(str):
    def loud(self): return self.upper()
class Stack(list):
    name = ""
class Counts(dict):
    def __missing__(self, key): return 0
WARM, WORD, STACK, COUNTS = Celsius(20.5), Word("abc"), Stack([1, 2]), Counts(a=1)
STACK.name = "x"
def described():
    STACK.append(3)
    return WARM.warmer(), WORD.loud(), list(STACK), COUNTS["a"], COUNTS["b"], STACK.name
""",
        refusable=True,
    ),
    Case(
        "class made by a function",
        "described(Pair(1))",
        "(1, 'sized 2')",
        """
def sized(count):
    class Sized:
        def __init__(self, first): self.first = first
        def size(self): return f"sized {count}"
    return Sized
Pair = sized(2)
def described(pair):
    return pair.first, pair.size()
""",
        refusable=True,
    ),
    Case(
        "class used only inside a function",
        "described(3)",
        "(3, 4)",
        """
def described(number):
    class Local:
        extra = number + 1
        def __init__(self): self.size = number
    return Local().size, Local.extra
""",
    ),
)
