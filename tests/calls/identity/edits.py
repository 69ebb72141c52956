"""Programs with one edit each. ``<<old|new>>`` marks it. Each defines ``f``, and may define ``item``.

All are parts of one script, so a name that one defines may be left over from an earlier one.
"""

import re
from textwrap import dedent
from typing import NamedTuple

IMPORTS = """
import abc, argparse, collections, dataclasses, datetime, decimal, enum, fractions, functools, inspect
import logging, math, random, re, typing
import attrs, pydantic, numpy as np, pandas as pd, scipy.sparse
from sklearn.linear_model import Ridge
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer
from sklearn.tree import DecisionTreeRegressor
"""
KEY = "key"


class Edit(NamedTuple):
    """A program, and the only part of its identity that the edit changes, if both tiers agree on one."""

    text: str
    part: str = ""
    options: str = ""
    files: tuple[tuple[str, str], ...] = ()
    tiers: tuple[str, ...] = ("sandbox", "native")
    reads_layout: bool = False


def version(text, *, is_edited):
    return re.sub(r"<<(.*?)\|(.*?)>>", r"\2" if is_edited else r"\1", dedent(text), flags=re.DOTALL)


VALUES = {
    "float": "<<1|1.0>>",
    "truth": "<<1|True>>",
    "zero": "<<0.0|-0.0>>",
    "bytes": "<<b'a'|bytearray(b'a')>>",
    "sequence": "<<[1]|(1,)>>",
    "dict order": "<<{'a': 1, 'b': 2}|{'b': 2, 'a': 1}>>",
    "set": "{'alpha', 'beta', 'gamma', ('x', None), frozenset('abc'), <<1|2>>}",
    "counter": "collections.Counter('<<aab|abb>>')",
    "deque": "collections.deque([1], <<2|3>>)",
    "defaultdict": "collections.defaultdict(<<int|list>>)",
    "decimal": "decimal.Decimal('<<1.0|1.00>>')",
    "date": "datetime.datetime(2020, 1, 1, fold=<<0|1>>), fractions.Fraction(1, 3), 1j, range(3)",
    "pattern": "re.compile('a', <<0|re.I>>)",
    "namespace": "argparse.Namespace(rate=<<1|2>>, tags={'a', 'b', 'c'})",
    "library function": "math.<<sin|cos>>",
    "scalar": "np.<<int64|float64>>(0)",
    "scalar or bytes": "[<<np.int64(0), bytes(8)|bytes(8), np.int64(0)>>]",
    "odd scalars": "np.str_('R'), np.str_(''), np.datetime64('2020'), np.float16(<<1|2>>)",
    "dtype": "np.zeros(3, '<<i4|f4>>')",
    "shape": "np.zeros(<<(2, 3)|(3, 2)>>)",
    "large array": "np.append(np.arange(200000.0), <<1|2>>)",
    "large bytes": "bytes(2**20) + b'<<a|b>>'",
    "large list": "['R' * 70000, abs, <<1|2>>][::-1]",
    "mask": "np.ma.array([1, 2], mask=[0, <<0|1>>])",
    "records": "np.array([(1, 2.0)], [('<<R|B>>', 'i1'), ('b', 'f8')])",
    "sparse": "scipy.sparse.<<csr|csc>>_array(np.eye(2))",
    "table": "pd.DataFrame({'R': [1, 2], 'b': ['x', '<<y|z>>']}, pd.date_range('2020', periods=2, tz='UTC'))",
    "large table": "pd.DataFrame({'<<a|b>>': np.arange(20000)})",
    "categories": "pd.Series(pd.Categorical(['a', 'b'], ordered=<<False|True>>))",
    "estimator": "make_pipeline(Ridge(alpha=<<1|2>>))",
}
CODE = {
    "constant": Edit("def f(x):\n    return x in {'a', 'b', 'c'}, <<1|1.0>>", "the function f"),
    "inner code": Edit("def f(x):\n    return [(lambda: n <<+|->> 1)() for n in (1, 2)]", "the function f"),
    "indentation": Edit(
        "def f(x):\n    for n in (1, 2):\n        x += n\n<<    |>>    x *= 2\n    return x", "the function f"
    ),
    "default": Edit("def f(x, k=[<<1|2>>]):\n    return k", "the function f"),
    "keyword default": Edit("def f(x, *, k=<<1|2>>):\n    return k", "the function f"),
    "closure": Edit(
        "def make(k):\n    return lambda x: k\nf = make(<<1|2>>)", "the function make.<locals>.<lambda>"
    ),
    "helper": Edit("def g():\n    return <<1|2>>\ndef f(x):\n    return g()", "the function g"),
    "swapped lambdas": Edit("<<a, b|b, a>> = (lambda: 1), (lambda: 2)\ndef f(x):\n    return a() - b()"),
    "one of its lambdas": Edit(
        "gs = [lambda: 1, lambda: 2]\ndef f(x):\n    return x(), len(gs)\nitem = gs[<<0|1>>]"
    ),
    "decorator": Edit(
        """
        def scaled(k):
            return lambda g: functools.wraps(g)(lambda x: k * g(x))
        @scaled(<<1|2>>)
        def f(x):
            return 3
        """,
        "the function f",
    ),
    "partial": Edit("def g(k, x):\n    return k\nf = functools.partial(g, <<1|2>>)", KEY),
    "bound method": Edit(
        "class C:\n    def m(self, x):\n        return self.k\nc = C()\nc.k = <<1|2>>\nf = c.m", KEY
    ),
    "method of an argument": Edit(
        "class C:\n    def m(self):\n        return <<1|2>>\ndef f(x):\n    return x.m()\nitem = C()",
        "the function C.m",
    ),
    "global of an argument": Edit(
        "K = <<1|2>>\ndef g():\n    return K\ndef f(x):\n    return x()\nitem = g", "the global K"
    ),
    "class attribute": Edit(
        "class C(abc.ABC):\n    k = [<<1|2>>]\ndef f(x):\n    return x.k\nitem = C", "the class C"
    ),
    "bases": Edit(
        """
        class A:
            k = 1
        class B:
            k = 2
        class C(<<A, B|B, A>>):
            pass
        def f(x):
            return C.k
        """,
    ),
    "subclass order": Edit(
        """
        class A: pass
        class <<B|C>>(A): pass
        class <<C|B>>(A): pass
        def f(x):
            return [one.__name__ for one in A.__subclasses__()]
        """
    ),
    "dataclass": Edit(
        """
        def g():
            return 1
        @dataclasses.dataclass(frozen=True)
        class C:
            k: int
            tags: frozenset = frozenset('abcd')
            loss: typing.Callable = g
        def f(x):
            return sum(one.k for one in x)
        item = {C(1), C(2), C(<<3|4>>)}
        """,
        KEY,
    ),
    "attrs": Edit(
        "@attrs.frozen\nclass C:\n    k: int\ndef f(x):\n    return x.k\nitem = C(<<1|2>>)",
        KEY,
        tiers=("native",),
    ),
    "pydantic": Edit(
        """
        class B(pydantic.BaseModel):
            k: int = <<1|2>>
        class C(pydantic.BaseModel):
            one: B = B()
            two: B = B()
        def f(x):
            return C().one.k
        item = C(one=B(k=0), two=B(k=0))
        """,
        tiers=("native",),
    ),
    "enum": Edit(
        """
        class E(enum.Enum):
            A = <<1|5>>
            B = 2
            C = 3
        ALL = set(E)
        def f(x):
            return sum(one.value for one in ALL & x)
        item = {E.A, E.B}
        """
    ),
    "set of functions": Edit(
        """
        def g():
            return <<1|3>>
        def h():
            return 2
        S = {g, h}
        def f(x):
            return sum(one() for one in S)
        item = {h, g}
        """,
        "the function g",
    ),
    "aliased arguments": Edit(
        "a = []\nitem = (a,), (<<a|[]>>,)\ndef f(x):\n    return x[0][0] is x[1][0]", KEY
    ),
    "aliased globals": Edit("a = []\nb = <<a|[]>>\ndef f(x):\n    return a is b"),
    "argument that is a global": Edit(
        "a = []\nitem = <<a|[]>>\ndef f(x):\n    return a is x", tiers=("sandbox",)
    ),
    "sentinel": Edit("a = object()\nitem = <<a|object()>>\ndef f(x):\n    return a is x"),
    "cycle": Edit("item = [[]]\nitem[0].append(<<item|item[0]>>)\ndef f(x):\n    return x[0][0] is x", KEY),
    "view": Edit(
        "a = np.zeros(4)\nb = a[:2]<<|.copy()>>\ndef f(x):\n    a[0] = 1\n    return b", tiers=("native",)
    ),
    "order of a set": Edit(
        "item = set(<<[0, 8]|[8, 0]>>)\ndef f(x):\n    return list(x)", KEY, tiers=("native",)
    ),
    "cache": Edit(
        "K = <<1|2>>\n@functools.lru_cache\ndef g():\n    return K\ng()\nK = 3\ndef f(x):\n    return g()"
    ),
    "logger": Edit(
        "log = logging.getLogger('lab')\nlog.setLevel(<<10|20>>)\ndef f(x):\n    return log.level"
    ),
    "precision": Edit("decimal.getcontext().prec = <<3|4>>\ndef f(x):\n    return decimal.Decimal(1) / 3"),
    "generator": Edit(
        "item = np.random.default_rng(<<1|2>>), random.Random(1)\ndef f(x):\n    return x[0].random()", KEY
    ),
    "fitted tree": Edit(
        """
        item = DecisionTreeRegressor(random_state=0).fit([[0], [1]], [0, <<1|2>>])
        def f(x):
            return x.predict([[1]])
        """,
        KEY,
    ),
    "code in an estimator": Edit(
        """
        def g(x):
            return <<x|-x>>
        item = FunctionTransformer(g)
        def f(x):
            return x.fit_transform(np.eye(1))
        """,
        "the function g",
    ),
    "docstring": Edit("def f(x):\n    '<<a|b>>'\n    return f.__doc__", "the function f"),
    "annotation": Edit("def f(x: <<int|str>>):\n    return typing.get_type_hints(f)"),
    "read comment": Edit("def f(x):\n    return inspect.getsource(f)  # <<a|b>>", reads_layout=True),
    "env": Edit("def f(x):\n    return os.environ['MODE']", "env", "env={'MODE': '<<a|b>>'}"),
    "initargs": Edit(
        "K = 0\ndef g(k):\n    global K\n    K = k\ndef f(x):\n    return K",
        "the initializer",
        "initializer=g, initargs=(<<1|2>>,)",
    ),
    "initializer": Edit(
        "K = 0\ndef g():\n    global K\n    K = <<1|2>>\ndef f(x):\n    return K",
        "the function g",
        "initializer=g",
    ),
    "module": Edit(
        "import tools\ndef f(x):\n    return tools.g()",
        "the global tools.K",
        files=(("tools.py", "K = <<1|2>>\ndef g():\n    return K\n"),),
    ),
    "fresh module": Edit(
        "import anew\ndef f(x):\n    return anew.K",
        options="fresh=['anew']",
        files=(("anew.py", "K = <<1|2>>\n"),),
    ),
    "named module": Edit(
        "import plugin\nitem = 'plugin'\ndef f(x):\n    return importlib.import_module(x).K",
        files=(("plugin.py", "K = <<1|2>>\n"),),
    ),
    "data file": Edit(
        """
        import importlib.resources
        def f(x):
            return (importlib.resources.files('lab') / 'k.txt').read_text()
        """,
        "the file lab/k.txt",
        "packages=['lab']",
        (("lab/__init__.py", "def g():\n    return 1\n"), ("lab/k.txt", "<<1|2>>")),
    ),
}
EDITS = (
    {
        f"argument: {name}": Edit(f"item = {value}\ndef f(x):\n    return x", KEY)
        for name, value in VALUES.items()
    }
    | {
        f"global: {name}": Edit(f"K = {value}\ndef f(x):\n    return K", "the global K")
        for name, value in VALUES.items()
    }
    | CODE
)
