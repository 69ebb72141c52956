"""One object under several names, which a function changes under one and reads under another."""

from typing import Final

from tests.functions.comparison.case import Case

CASES: Final = (
    Case(
        "two globals for one list",
        "f(1)",
        "([1], True)",
        """
FIRST = SECOND = []
def f(x):
    FIRST.append(x)
    return list(SECOND), FIRST is SECOND
""",
    ),
    Case(
        "default and global for one dictionary",
        "f('a')",
        "({'a': 1}, {'a': 1})",
        """
CACHE = {}
def f(key, cache=CACHE):
    cache[key] = 1
    return dict(cache), dict(CACHE)
""",
    ),
    Case(
        "closure and global for one list",
        "f(1)",
        "[1]",
        """
ITEMS = []
def adder(items):
    def add(x): items.append(x)
    return add
ADD = adder(ITEMS)
def f(x):
    ADD(x)
    return list(ITEMS)
""",
    ),
    Case(
        "instance and global for one list",
        "f(1)",
        "([1], [1])",
        """
ITEMS = []
class Bag:
    def __init__(self, items): self.items = items
    def add(self, x): self.items.append(x)
BAG, OTHER = Bag(ITEMS), Bag(ITEMS)
def f(x):
    BAG.add(x)
    return list(ITEMS), list(OTHER.items)
""",
    ),
    Case(
        "class attribute and global for one list",
        "f(1)",
        "([1], True)",
        """
ITEMS = []
class Bag:
    items = ITEMS
class Other(Bag):
    same = Bag.items
def f(x):
    Bag.items.append(x)
    return list(ITEMS), Other.same is ITEMS
""",
    ),
    Case(
        "one instance under two globals and in a list",
        "f()",
        "(5, 5, True)",
        """
class Thing:
    size = 1
one = Thing()
two, things = one, [one, one]
def f():
    one.size = 5
    return two.size, things[1].size, things[0] is one
""",
    ),
    Case(
        "one row in a table several times",
        "f()",
        "[[1, 0], [1, 0], [0, 0]]",
        """
row = [0, 0]
TABLE = [row, row, [0, 0]]
def f():
    TABLE[0][0] = 1
    return [list(each) for each in TABLE]
""",
    ),
    Case(
        "one argument twice",
        "f(ITEMS, ITEMS, {'in': ITEMS}, more=ITEMS)",
        "([1], True, True)",
        """
ITEMS = []
def f(one, two, table, more):
    one.append(1)
    return list(two), table["in"] is one, more is two
""",
    ),
    Case(
        "modules that share a list",
        "f()",
        "([1], 1)",
        """
import sys, types
LOG = []
def add(): LOG.append(1)
def f():
    add()
    log = LOG
    return log, len(LOG)
""",
    ),
    Case(
        "parent and children that know each other",
        "f(tree)",
        "('root', 2, True)",
        """
class Node:
    def __init__(self, name, parent=None):
        self.name, self.parent, self.children = name, parent, []
        if parent is not None:
            parent.children.append(self)
tree = Node("root")
Node("a", tree), Node("b", tree)
def f(node):
    return node.children[0].parent.name, len(node.children), node.children[1].parent is node
""",
        refusable=True,
    ),
    Case(
        "list that holds itself",
        "f()",
        "(True, 2)",
        """
LOOP = [1]
LOOP.append(LOOP)
def f(): return LOOP[1] is LOOP, len(LOOP[1][1])
""",
        refusable=True,
    ),
    Case(
        "marker object compared by identity",
        "(f)(MISSING)",
        "(True, True, 'nothing')",
        """
MISSING = object()
class Marker:
    pass
NONE = Marker()
def default(value=MISSING): return "nothing" if value is MISSING else value
def f(value, none=NONE): return value is MISSING, none is NONE, default()
""",
        refusable=True,
    ),
    Case(
        "marker object of a module",
        "f()",
        "('nothing', 3)",
        """
MISSING = object()
def get(table, key, default=MISSING):
    if key in table: return table[key]
    return "nothing" if default is MISSING else default
def f(): return get({}, "a"), get({}, "a", 3)
""",
        refusable=True,
    ),
)
