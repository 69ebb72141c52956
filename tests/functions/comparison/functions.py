"""Functions: closures, defaults, decorators, caches, generators and introspection."""

from typing import Final

from tests.functions.comparison.case import Case

CASES: Final = (
    Case(
        "closures that share a variable",
        "both(2)",
        "(3, 3, 5)",
        """
def counter(start):
    count = start
    def add(number):
        nonlocal count
        count += number
        return count
    def read(): return count
    return add, read
ADD, READ = counter(1)
def both(number):
    return ADD(number), READ(), ADD(number)
""",
    ),
    Case(
        "closures of a loop",
        "all_of(1)",
        "([2, 2, 2], [1, 2, 3])",
        """
LATE = []
EARLY = []
def fill():
    for number in range(3):
        LATE.append(lambda: number)
        EARLY.append(lambda x, number=number: x + number)
fill()
def all_of(x):
    return [late() for late in LATE], [early(x) for early in EARLY]
""",
    ),
    Case(
        "defaults changed after the statement",
        "f(1)",
        "(1, 20, 30)",
        """
def f(x, y=2, *, z=3): return x, y, z
f.__defaults__ = (20,)
f.__kwdefaults__["z"] = 30
""",
    ),
    Case(
        "default that remembers",
        "twice(1)",
        "[1, 1]",
        """
def remember(x, seen=[]):
    seen.append(x)
    return seen
def twice(x):
    remember(x)
    return list(remember(x))
""",
    ),
    Case(
        "attributes of functions",
        "f(1)",
        "(4, 'text', ['a'], 'renamed')",
        """
def f(x):
    f.calls += x
    return f.calls, f.__doc__, f.names, f.__name__
f.calls = 3
f.names = ["a"]
f.__doc__ = "text"
f.__name__ = "renamed"
""",
    ),
    Case(
        "text and annotations that the function reads",
        "f()",
        "('What it does.', {'x': 'int', 'return': 'str'})",
        """
def g(x: int) -> str:
    '''What it does.'''
def f():
    return g.__doc__, {name: kind.__name__ for name, kind in g.__annotations__.items()}
""",
    ),
    Case(
        "globals changed after the function",
        "f()",
        "(5, 'new', 'no NONE')",
        """
SCALE, NONE = 1, 2
def helper(): return "old"
def f():
    try:
        return SCALE, helper(), NONE
    except NameError:
        return SCALE, helper(), "no NONE"
SCALE = 5
def helper(): return "new"
del NONE
""",
    ),
    Case(
        "global statement",
        "twice()",
        "(1, 2, 3)",
        """
count = 0
def count_up():
    global count, fresh
    count += 1
    fresh = count + 1
    return count
def twice():
    return count_up(), count_up(), fresh
""",
    ),
    Case(
        "decorators with arguments one on another",
        "f(1)",
        "('<<[2]>>', 'f', 'text')",
        """
import functools
def around(left, right):
    def decorate(function):
        @functools.wraps(function)
        def wrapper(*positional, **named):
            return f"{left}{function(*positional, **named)}{right}"
        return wrapper
    return decorate
@around("<<", ">>")
@around("[", "]")
def wrapped(x):
    '''text'''
    return x + 1
def f(x):
    return wrapped(x), "f", wrapped.__doc__
""",
    ),
    Case(
        "decorator that is a class",
        "f(2)",
        "(4, 1, 9, 2)",
        """
import functools
class Counted:
    def __init__(self, function):
        functools.update_wrapper(self, function)
        self.function, self.calls = function, 0
    def __call__(self, *positional):
        self.calls += 1
        return self.function(*positional)
@Counted
def square(x): return x * x
def f(x):
    return square(x), square.calls, square(x + 1), square.calls
""",
    ),
    Case(
        "cache that was used here",
        "f()",
        "(55, 3, 'fib')",
        """
import functools
CALLS = []
@functools.lru_cache(maxsize=32, typed=True)
def fib(n):
    return n if n < 2 else fib(n - 1) + fib(n - 2)
@functools.cache
def once(x):
    CALLS.append(x)
    return len(CALLS)
fib(10)
def f():
    once(1), once(1), once(2)
    return fib(10), once(3), fib.__name__
""",
    ),
    Case(
        "partials within partials",
        "g(3)",
        "(1, 2, 3, 5)",
        """
from functools import partial
def f(a, b, c, *, d=4): return a, b, c, d
g = partial(partial(f, 1), 2, d=5)
""",
    ),
    Case(
        "partial with an attribute",
        "f(3)",
        "(4, 'add one')",
        """
import operator
from functools import partial
add = partial(operator.add, 1)
add.title = "add one"
def f(x): return add(x), add.title
""",
    ),
    Case(
        "single dispatch",
        "f()",
        "['a number', 'a list', 'something', 'a number', 'a thing']",
        """
import functools
class Thing:
    pass
@functools.singledispatch
def show(value): return "something"
@show.register
def _(value: int): return "a number"
@show.register(list)
def _(value): return "a list"
show.register(Thing, lambda value: "a thing")
show("used before")
def f(): return [show(value) for value in (1, [], "", True, Thing())]
""",
    ),
    Case(
        "single dispatch method and partial method",
        "f(Shower())",
        "('number', 'other', 7)",
        """
import functools
class Shower:
    @functools.singledispatchmethod
    def show(self, value): return "other"
    @show.register
    def _(self, value: int): return "number"
    def add(self, x, y): return x + y
    add_two = functools.partialmethod(add, 2)
def f(shower): return shower.show(1), shower.show(""), shower.add_two(5)
""",
    ),
    Case(
        "generators and context managers inside",
        "f()",
        "([0, 1, 'end', 5], ['in', 'body', 'out'])",
        """
import contextlib
LOG = []
def inner():
    received = yield 0
    yield received
    return "end"
def outer():
    last = yield from inner()
    yield last
@contextlib.contextmanager
def logged():
    LOG.append("in")
    try:
        yield 5
    finally:
        LOG.append("out")
def f():
    steps = outer()
    seen = [next(steps), steps.send(1), next(steps)]
    with logged() as number:
        LOG.append("body")
    return [*seen, number], LOG
""",
    ),
    Case(
        "functions that call each other",
        "even(11)",
        "False",
        """
def even(n): return n == 0 or odd(n - 1)
def odd(n): return n != 0 and even(n - 1)
""",
    ),
    Case(
        "function that calls itself under another name",
        "depth(4)",
        "'....'",
        """
def dots(n): return "" if n == 0 else "." + dots(n - 1)
depth = dots
""",
    ),
    Case(
        "lambdas on one line and in a table",
        "f(3)",
        "(4, 6, 9, [4, 5])",
        """
one, two = lambda x: x + 1, lambda x: x * 2
TABLE = {"square": lambda x: x * x, "pair": lambda x: [(lambda y: y + 1)(x), x + 2]}
def f(x): return one(x), two(x), TABLE["square"](x), TABLE["pair"](x)
""",
    ),
    Case(
        "method of an instance as the function",
        "thing.add(2)",
        "(5, 5, 'Thing')",
        """
class Thing:
    def __init__(self, size): self.size = size
    def add(self, number):
        self.size += number
        return self.size, thing.size, type(self).__name__
thing = Thing(3)
""",
    ),
    Case(
        "instance that can be called as the function",
        "model(2)",
        "7",
        """
class Model:
    def __init__(self, slope): self.slope = slope
    def __call__(self, x): return self.slope * x + 1
model = Model(3)
""",
    ),
    Case(
        "class as the function",
        "Point(1, y=2)",
        "(1, 2)",
        """
class Point:
    def __init__(self, x, y): self.x, self.y = x, y
""",
        look="(result.x, result.y)",
    ),
    Case(
        "functions as arguments",
        "f(add, helper, str.upper, len, 'abc')",
        "(11, 'helped', 'ABC', 3)",
        """
K = 10
add = lambda x: x + K
def helper(): return "helped"
def f(one, two, three, four, text): return one(1), two(), three(text), four(text)
""",
    ),
    Case(
        "classes as arguments",
        "f(Ham, ValueError, int)",
        "(1, 'ValueError', 3)",
        """
class Ham:
    size = 0
Ham.size = 1
def f(kind, error, number): return kind.size, error.__name__, number("3")
""",
    ),
    Case(
        "dispatch table of methods",
        "f(Robot())",
        "['forward 1', 'back 2']",
        """
class Robot:
    def forward(self, n): return f"forward {n}"
    def back(self, n): return f"back {n}"
TABLE = {"f": Robot.forward, "b": Robot.back}
def f(robot): return [TABLE["f"](robot, 1), TABLE["b"](robot, 2)]
""",
    ),
    Case(
        "functions made of code with positions and stars",
        "f(1, 2, 3, z=4, w=5)",
        "(1, 2, (3,), 4, {'w': 5})",
        "def f(x, /, y, *rest, z, **more): return x, y, rest, z, more\n",
    ),
    Case(
        "import inside the function",
        "f()",
        "('3/4', 6)",
        """
def f():
    from fractions import Fraction
    import math as m
    return str(Fraction(6, 8)), m.prod([1, 2, 3])
""",
    ),
    Case(
        "name of the module and of the function",
        "f()",
        "(__name__, 'f', 'Thing.method', __name__)",
        """
class Thing:
    def method(self): pass
def f(): return __name__, f.__qualname__, Thing.method.__qualname__, Thing.__module__
""",
    ),
    Case(
        "global of the library changed here",
        "f()",
        "('1.333', 'kept')",
        """
import decimal
CONTEXT = decimal.Context(prec=4)
STATE = {"a": "kept"}
def f(): return str(CONTEXT.divide(decimal.Decimal(4), decimal.Decimal(3))), STATE["a"]
""",
        refusable=True,
    ),
    Case(
        "random generator that goes on",
        "f()",
        "STATE",
        """
import random
GENERATOR = random.Random(7)
GENERATOR.random()
copy = random.Random()
copy.setstate(GENERATOR.getstate())
STATE = [copy.random(), copy.randint(1, 100)]
def f(): return [GENERATOR.random(), GENERATOR.randint(1, 100)]
""",
    ),
)
