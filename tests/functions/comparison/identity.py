"""Programs that depend on object identity: sentinels, views, and arguments inside captured data."""

from typing import Final

from tests.functions.comparison.case import Case

CASES: Final = (
    Case(
        "frozen dataclass as a sentinel",
        "f()",
        "[False, True]",
        """
from dataclasses import dataclass
@dataclass(frozen=True)
class Token:
    name: str
END = Token("end")
STREAM = [Token("a"), END]
def f(): return [token is END for token in STREAM]
""",
    ),
    Case(
        "frozen dataclass that compares by identity",
        "f()",
        "3",
        """
from dataclasses import dataclass
@dataclass(frozen=True, eq=False)
class Node:
    name: str
A = Node("a")
COST = {A: 3}
def f(): return COST.get(A, 0)
""",
    ),
    Case(
        "named tuple as a sentinel",
        "f()",
        "True",
        """
from collections import namedtuple
Cell = namedtuple("Cell", "kind")
EMPTY = Cell("empty")
def f(cell=EMPTY): return cell is EMPTY
""",
    ),
    Case(
        "read-only view of a registry",
        "f()",
        "{'a': 1}",
        """
from types import MappingProxyType
TABLE = {}
VIEW = MappingProxyType(TABLE)
def f():
    TABLE["a"] = 1
    return dict(VIEW)
""",
    ),
    Case(
        "read-only view of a counter",
        "f()",
        "(2, 0)",
        """
from collections import Counter
from types import MappingProxyType
VIEW = MappingProxyType(Counter("aa"))
def f(): return VIEW["a"], VIEW["b"]
""",
    ),
    Case(
        "argument that is an element of a global",
        "f(NODES[1])",
        "[False, True]",
        """
class Node: pass
NODES = [Node(), Node()]
def f(node): return [other is node for other in NODES]
""",
    ),
    Case(
        "argument that is a key of a closure variable",
        "f(A)",
        "3",
        """
class Node: pass
def make(cost): return lambda node: cost.get(node, 0)
A = Node()
f = make({A: 3})
""",
    ),
    Case(
        "argument that is part of the method's instance",
        "G.has(G.nodes[0])",
        "True",
        """
class Node: pass
class Graph:
    def __init__(self): self.nodes = [Node(), Node()]
    def has(self, node): return node in self.nodes
G = Graph()
""",
    ),
    Case(
        "chain map over a global",
        "f()",
        "2",
        """
from collections import ChainMap
BASE = {"a": 1}
ALL = ChainMap({}, BASE)
def f():
    BASE["a"] = 2
    return ALL["a"]
""",
    ),
    Case(
        "bytearray under two names",
        "f()",
        "1",
        """
A = bytearray(2)
B = [A]
def f():
    A[0] = 1
    return B[0][0]
""",
    ),
    Case(
        "instances that share one __dict__",
        "f()",
        "1",
        """
class Borg:
    state = {}
    def __init__(self): self.__dict__ = self.state
A, B = Borg(), Borg()
def f():
    A.x = 1
    return getattr(B, "x", None)
""",
    ),
    Case(
        "dictionary that is its own __dict__",
        "f()",
        "2",
        """
class Config(dict):
    def __init__(self, **given):
        super().__init__(**given)
        self.__dict__ = self
C = Config(a=1)
def f():
    C.a = 2
    return C["a"]
""",
    ),
    Case(
        "argument that is a member of a global set",
        "f(A)",
        "True",
        """
class Node:
    def __init__(self, n): self.n = n
A = Node(1)
WALLS = {A, Node(2)}
def f(node): return node in WALLS
""",
    ),
    Case(
        "argument that is a node of a cyclic graph",
        "f(B, C)",
        "(1, 3)",
        """
class Node:
    def __init__(self): self.edges = {}
A, B, C = Node(), Node(), Node()
A.edges[B], B.edges[A], B.edges[C] = 1, 2, 3
def f(one, other): return A.edges.get(one), one.edges.get(other)
""",
    ),
    Case(
        "argument that is part of a callable instance",
        'f(f.nodes["b"])',
        "1",
        """
class Node: pass
class Rank:
    def __init__(self): self.nodes = {"a": Node(), "b": Node()}
    def __call__(self, node): return list(self.nodes.values()).index(node)
f = Rank()
""",
    ),
    Case(
        "argument skipped with is in a partial",
        "f(BODIES[0])",
        "2",
        """
import dataclasses, functools
@dataclasses.dataclass
class Body:
    mass: int
def pull(body, bodies): return sum(other.mass for other in bodies if other is not body)
BODIES = [Body(1), Body(2)]
f = functools.partial(pull, bodies=BODIES)
""",
    ),
)
