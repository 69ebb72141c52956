"""The places in which programs keep state.

In each text, ``_N`` stands for the case's number, ``OLD`` for the value in the file, ``NEW`` for the value
of a change, and ``HOME.`` for the way from the script to the module that has the definition.
``CALLEE`` is one of the names in `tests.calls.callees`.
"""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Holder:
    """A definition, the expression that reads its state, and the statements that change it.

    Attributes
    ----------
    word
        What a message may name instead of a name with the case's number.
    only
        A pattern for the names of the cases in which the holder makes sense.
    python
        The oldest Python that has its syntax.
    is_random
        Whether each reading must give another number.
    """

    definition: str
    reading: str
    assignment: str = ""
    mutation: str = ""
    word: str = ""
    only: str = ""
    python: tuple[int, int] = (3, 11)
    is_random: bool = False

    @property
    def change(self) -> str:
        """One of the two changes. A mutation is the harder to notice."""
        return self.mutation or self.assignment


VARIABLES = {
    "global": Holder("x_N = OLD", "x_N", assignment="HOME.x_N = NEW"),
    "new_global": Holder("", "globals().get('x_N', OLD)", assignment="HOME.x_N = NEW"),
    "computed_name": Holder("x_N = OLD", "globals()['X_N'.lower()]", assignment="HOME.x_N = NEW"),
    "lazy_global": Holder(
        """
        x_N = None
        def load_N(size=OLD):
            global x_N
            if x_N is None:
                x_N = [size]
            return x_N
        """,
        "load_N()",
        assignment="HOME.x_N = [NEW]",
        mutation="HOME.load_N(NEW)",
    ),
    "module_getattr": Holder(
        """
        import sys
        x_N = {'lazy_N': OLD}
        def __getattr__(name):
            if name in x_N:
                return x_N[name]
            raise AttributeError(name)
        """,
        "sys.modules[__name__].lazy_N",
        assignment="HOME.lazy_N = NEW",
        mutation="HOME.x_N['lazy_N'] = NEW",
        only="^(?!script)",
    ),
    "context_variable": Holder(
        "import contextvars\nx_N = contextvars.ContextVar('x_N', default=OLD)",
        "x_N.get()",
        mutation="HOME.x_N.set(NEW)",
    ),
    "thread_local": Holder(
        "import threading\nx_N = threading.local()",
        "getattr(x_N, 'k', OLD)",
        mutation="HOME.x_N.k = NEW",
    ),
}

CONTAINERS = {
    "dict": Holder(
        "x_N = {'k': OLD}", "x_N['k']", assignment="HOME.x_N = {'k': NEW}", mutation="HOME.x_N['k'] = NEW"
    ),
    "alias": Holder(
        "x_N = [OLD]\ny_N = x_N",
        "x_N[0], x_N is y_N",
        assignment="HOME.x_N = [NEW]",
        mutation="HOME.y_N[0] = NEW",
    ),
    "set": Holder(
        "x_N = {'a', str(OLD)}",
        "sorted(x_N)",
        assignment="HOME.x_N = frozenset([NEW])",
        mutation="HOME.x_N.add(str(NEW))",
    ),
    "defaultdict": Holder(
        "import collections\nx_N = collections.defaultdict(lambda: OLD)",
        "x_N['k']",
        assignment="HOME.x_N.default_factory = lambda: NEW",
        mutation="HOME.x_N['k'] += NEW",
    ),
    "mapping_proxy": Holder(
        "import types\ny_N = {'k': OLD}\nx_N = types.MappingProxyType(y_N)",
        "x_N['k']",
        mutation="HOME.y_N['k'] = NEW",
    ),
    "weak_values": Holder(
        """
        import weakref
        class C_N:
            k = OLD
        y_N = C_N()
        x_N = weakref.WeakValueDictionary(a=y_N)
        """,
        "x_N['a'].k",
        mutation="HOME.y_N.k = NEW",
    ),
    "with_lambda": Holder(
        "x_N = {'k': OLD, 'f': lambda: 0}",
        "x_N['k']",
        assignment="HOME.x_N = {'k': NEW, 'f': abs}",
        mutation="HOME.x_N['k'] = NEW",
    ),
    "with_lock": Holder(
        "import threading\nx_N = {'k': OLD, 'lock': threading.Lock()}",
        "x_N['k']",
        mutation="HOME.x_N['k'] = NEW",
    ),
    "hashed_key": Holder(
        """
        import dataclasses
        @dataclasses.dataclass(frozen=True)
        class C_N:
            n: int
            def look_up(self):
                return x_N.get(self)
        x_N = {C_N(0): OLD}
        """,
        "C_N(0).look_up()",
        mutation="HOME.x_N[HOME.C_N(0)] = NEW",
    ),
    "registry": Holder(
        "x_N = {'a': lambda: OLD}",
        "[f() for f in x_N.values()]",
        mutation="def g_N():\n    return NEW\nHOME.x_N['b'] = g_N",
    ),
    "array": Holder(
        "import numpy\nx_N = numpy.full(2, OLD)",
        "x_N.tolist()",
        assignment="HOME.x_N = HOME.x_N * NEW",
        mutation="HOME.x_N[0] = NEW",
    ),
}

CLASSES = {
    "object": Holder("class C_N:\n    pass\nx_N = C_N()\nx_N.k = OLD", "x_N.k", mutation="HOME.x_N.k = NEW"),
    "class_attribute": Holder(
        "class C_N:\n    k = [OLD]",
        "C_N.k",
        assignment="HOME.C_N.k = [NEW]",
        mutation="HOME.C_N.k.append(NEW)",
    ),
    "method": Holder(
        "class C_N:\n    def k(self):\n        return OLD",
        "C_N().k()",
        assignment="HOME.C_N.k = lambda self: NEW",
    ),
    "inherited": Holder(
        """
        import abc
        class B_N(abc.ABC):
            k = OLD
            @classmethod
            def get(cls):
                return cls.k
        class C_N(B_N):
            @property
            def twice(self):
                return 2 * super().get()
        """,
        "C_N().twice",
        assignment="HOME.B_N.k = NEW",
    ),
    "slots": Holder(
        "class C_N:\n    __slots__ = ('k', 'unset')\nx_N = C_N()\nx_N.k = OLD",
        "x_N.k, hasattr(x_N, 'unset')",
        mutation="HOME.x_N.k = NEW",
    ),
    "cached_property": Holder(
        """
        import functools
        class C_N:
            k = OLD
            @functools.cached_property
            def first(self):
                return self.k
        x_N = C_N()
        """,
        "x_N.first",
        assignment="HOME.x_N.k = NEW",
        mutation="HOME.x_N.first\nHOME.x_N.k = NEW",
    ),
    "attribute_dict": Holder(
        """
        class C_N(dict):
            def __getattr__(self, name):
                if name in self:
                    return self[name]
                raise AttributeError(name)
        x_N = C_N(k=OLD)
        """,
        "x_N.k",
        mutation="HOME.x_N['k'] = NEW",
    ),
    "dataclass": Holder(
        """
        import dataclasses
        x_N = [OLD]
        @dataclasses.dataclass
        class C_N:
            a: int = OLD
            b: list = dataclasses.field(default_factory=x_N.copy)
        """,
        "dataclasses.astuple(C_N())",
        mutation="HOME.x_N[0] = NEW",
    ),
    "named_tuple": Holder(
        "import typing\nclass C_N(typing.NamedTuple):\n    k: int = OLD\nx_N = C_N()",
        "x_N.k, C_N().k, isinstance(x_N, C_N)",
        assignment="HOME.x_N = HOME.x_N._replace(k=NEW)",
    ),
    "typed_dict": Holder(
        "import typing\nclass C_N(typing.TypedDict):\n    k: int\nx_N = C_N(k=OLD)",
        "C_N(**x_N), sorted(C_N.__required_keys__)",
        mutation="HOME.x_N['k'] = NEW",
    ),
    "annotations": Holder(
        "import typing\nclass C_N:\n    k: typing.Literal[OLD]",
        "typing.get_args(typing.get_type_hints(C_N)['k'])",
        mutation="HOME.C_N.__annotations__['k'] = HOME.typing.Literal[NEW]",
    ),
    "generic": Holder(
        """
        type A_N[T] = list[T]
        class C_N[T]:
            k = OLD
            def pair[U](self, other: U) -> A_N[U]:
                return [self.k, other]
        """,
        "C_N[int]().pair(0), C_N.__type_params__[0].__name__, A_N.__name__",
        assignment="HOME.C_N.k = NEW",
        python=(3, 12),
    ),
    "attrs": Holder(
        "import attrs\n@attrs.define\nclass C_N:\n    k: int = OLD\nx_N = C_N()",
        "x_N.k, C_N().k, x_N == C_N()",
        assignment="HOME.x_N = HOME.C_N(NEW)",
        mutation="HOME.x_N.k = NEW",
    ),
    "pydantic": Holder(
        "import pydantic\nclass C_N(pydantic.BaseModel):\n    k: int = OLD\nx_N = C_N()",
        "x_N.model_dump(), C_N(k='2').k",
        assignment="HOME.x_N = HOME.C_N(k=NEW)",
        mutation="HOME.x_N.k = NEW",
        word="pydantic",
    ),
    "enum": Holder(
        "import enum\nclass C_N(enum.Enum):\n    A = OLD\n    B = 9\nx_N = C_N.A",
        "x_N.value, x_N is C_N.B",
        assignment="HOME.x_N = HOME.C_N.B",
    ),
    "subclass_hook": Holder(
        """
        x_N = [OLD]
        class C_N:
            def __init_subclass__(cls):
                x_N.append(cls.__name__)
        class D_N(C_N):
            pass
        """,
        "x_N, len(C_N.__subclasses__())",
        mutation="class E_N(HOME.C_N):\n    pass",
    ),
    "singleton": Holder(
        """
        class M_N(type):
            made = {}
            def __call__(cls):
                if cls not in M_N.made:
                    M_N.made[cls] = super().__call__()
                return M_N.made[cls]
        class C_N(metaclass=M_N):
            k = OLD
        """,
        "C_N().k",
        mutation="HOME.C_N().k = NEW",
    ),
}

FUNCTIONS = {
    "function_attribute": Holder("def f_N():\n    pass\nf_N.k = OLD", "f_N.k", assignment="HOME.f_N.k = NEW"),
    "default": Holder(
        "x_N = [OLD]\ndef f_N(a=x_N):\n    return a",
        "f_N()",
        assignment="HOME.f_N.__defaults__ = (NEW,)",
        mutation="HOME.x_N[0] = NEW",
    ),
    "closure": Holder(
        """
        def make_N(k):
            def put(value):
                nonlocal k
                k = value
            return (lambda: k), put
        f_N, put_N = make_N(OLD)
        """,
        "f_N()",
        assignment="HOME.f_N = HOME.make_N(NEW)[0]",
        mutation="HOME.put_N(NEW)",
    ),
    "decorator": Holder(
        """
        import functools
        def scaled_N(function):
            @functools.wraps(function)
            def wrapper():
                return wrapper.factor * function()
            wrapper.factor = OLD
            return wrapper
        @scaled_N
        def f_N():
            return 2
        """,
        "f_N(), f_N.__name__",
        assignment="HOME.f_N = HOME.scaled_N(lambda: NEW)",
        mutation="HOME.f_N.factor = NEW",
    ),
    "partial": Holder(
        "import functools\nf_N = functools.partial(dict, k=OLD)",
        "f_N()",
        assignment="HOME.f_N = HOME.functools.partial(HOME.f_N, k=NEW)",
        mutation="HOME.f_N.keywords['k'] = NEW",
    ),
    "bound_method": Holder(
        "x_N = {'k': OLD}\nf_N = x_N.get", "f_N('k'), f_N.__self__ is x_N", mutation="HOME.x_N['k'] = NEW"
    ),
    "dispatch": Holder(
        "import functools\nf_N = functools.singledispatch(lambda a: OLD)",
        "f_N(0)",
        mutation="HOME.f_N.register(int, lambda a: NEW)",
    ),
    "cache": Holder(
        "import functools\nx_N = OLD\n@functools.lru_cache\ndef f_N(a):\n    return x_N",
        "f_N(0)",
        assignment="HOME.x_N = NEW",
        mutation="HOME.f_N(0)\nHOME.x_N = NEW",
    ),
}

STREAMS = {
    "random": Holder(
        "import random\nx_N = random.Random(OLD)",
        "x_N.random()",
        assignment="HOME.x_N = HOME.random.Random(NEW)",
        mutation="HOME.x_N.seed(NEW)",
        is_random=True,
    ),
    "numpy_random": Holder(
        "import numpy\nx_N = numpy.random.default_rng(OLD)",
        "float(x_N.random())",
        assignment="HOME.x_N = HOME.numpy.random.default_rng(NEW)",
        mutation="HOME.x_N.random(NEW)",
        is_random=True,
    ),
    "generator": Holder(
        "x_N = (n for n in range(OLD, 99))",
        "next(x_N)",
        assignment="HOME.x_N = iter(range(NEW, 99))",
        mutation="next(HOME.x_N)",
    ),
    "counter": Holder("import itertools\nx_N = itertools.count(OLD)", "next(x_N)", mutation="next(HOME.x_N)"),
    "connection": Holder(
        "import sqlite3\nx_N = sqlite3.connect(':memory:')\nx_N.execute('pragma user_version=%d' % OLD)",
        "x_N.execute('pragma user_version').fetchone()",
        mutation="HOME.x_N.execute('pragma user_version=%d' % NEW)",
    ),
}

SETTINGS = {
    "logger": Holder(
        "import logging\nx_N = logging.getLogger('l_N')\nx_N.setLevel(OLD)",
        "x_N.level",
        mutation="HOME.x_N.setLevel(NEW)",
    ),
    "logger_by_name": Holder(
        "import logging\nlogging.getLogger('l_N').setLevel(OLD)",
        "logging.getLogger('l_N.child').getEffectiveLevel()",
        mutation="HOME.logging.getLogger('l_N').setLevel(NEW)",
    ),
    "environment_early": Holder(
        "import os\nx_N = os.environ.get('SET_N', str(OLD))", "x_N", assignment="HOME.x_N = str(NEW)"
    ),
    "environment_late": Holder(
        "import os", "os.environ.get('VAR_N', str(OLD))", assignment="os.environ['VAR_N'] = str(NEW)"
    ),
    "environment_computed": Holder(
        "import os", "os.getenv('var_N'.upper(), str(OLD))", assignment="os.environ['VAR_N'] = str(NEW)"
    ),
    "argv_early": Holder("import sys\ndef f_N(a=sys.argv[1:]):\n    return a, OLD", "f_N()", word="argv"),
    "argv_late": Holder(
        "import sys",
        "sys.argv[1:], OLD",
        assignment="sys.argv = ['script.py', str(NEW)]",
        mutation="sys.argv.append(str(NEW))",
        word="argv",
    ),
    "argparse_early": Holder(
        """
        import argparse
        parser_N = argparse.ArgumentParser()
        parser_N.add_argument('--rate', type=int, default=0)
        parser_N.add_argument('--size', type=int, default=OLD)
        x_N = parser_N.parse_args()
        def f_N(rate=x_N.rate):
            return rate, x_N.size
        """,
        "f_N()",
        assignment="HOME.x_N = HOME.parser_N.parse_args(['--size', str(NEW)])",
        mutation="HOME.x_N.size = NEW",
        word="argv",
    ),
    "argparse_late": Holder(
        """
        import argparse
        def parse_N():
            parser = argparse.ArgumentParser()
            parser.add_argument('--rate', type=int, default=0)
            parser.add_argument('--size', type=int, default=OLD)
            return parser.parse_args()
        """,
        "vars(parse_N())",
        mutation="sys.argv += ['--size', str(NEW)]",
        word="argv",
    ),
    "decimal_context": Holder(
        "import decimal\ndecimal.getcontext().prec = OLD",
        "str(decimal.Decimal(1) / 3)",
        assignment="HOME.decimal.getcontext().prec = NEW",
        word="decimal",
    ),
    "numpy_setting": Holder(
        "import numpy\nnumpy.set_printoptions(precision=OLD)",
        "numpy.get_printoptions()['precision']",
        assignment="HOME.numpy.set_printoptions(precision=NEW)",
        word="set_printoptions",
    ),
    "library_attribute": Holder(
        "import string\nstring.x_N = OLD", "getattr(string, 'x_N', None)", assignment="HOME.string.x_N = NEW"
    ),
    "library_call": Holder(
        "import ledger_N\nledger_N.CALLEE(OLD)", "ledger_N.read()", assignment="HOME.ledger_N.CALLEE(NEW)"
    ),
    # No search finds what a function has done to a library. The remedy is an initializer.
    "library_hidden": Holder(
        "import string\ndef put_N(value):\n    setattr(string, 'x_N', value)",
        "getattr(string, 'x_N', None)",
        mutation="HOME.put_N(NEW)",
        only="/initializer/",
    ),
}

HOLDERS = VARIABLES | CONTAINERS | CLASSES | FUNCTIONS | STREAMS | SETTINGS
