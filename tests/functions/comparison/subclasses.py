"""Instances of a user's subclasses of the library's types, as class attributes."""

from typing import Final

from tests.functions.comparison.case import Case

KINDS: Final = (
    ("path", "class Own(pathlib.PurePosixPath): pass", "Own('a/b')", "Thing.it.name"),
    ("property", "class Own(property): pass", "Own(lambda self: 3)", "Thing().it"),
    (
        "classproperty",
        "class Own(property):\n    def __get__(self, one, kind=None): return self.fget(kind)",
        "Own(lambda cls: cls.__name__)",
        "Thing.it",
    ),
    ("staticmethod", "class Own(staticmethod): pass", "Own(lambda: 3)", "Thing.it()"),
    ("classmethod", "class Own(classmethod): pass", "Own(lambda cls: cls.__name__)", "Thing.it()"),
    (
        "cached property",
        "class Own(functools.cached_property): pass",
        "Own(lambda self: 3)",
        "Thing.it.func(1)",
    ),
    ("template", "class Own(string.Template):\n    delimiter = '%'", "Own('%a')", "Thing.it.substitute(a=1)"),
    ("log handler", "import logging\nclass Own(logging.Handler): pass", "Own()", "Thing.it.level"),
    ("thread", "class Own(threading.Thread): pass", "Own()", "Thing.it.is_alive()"),
    (
        "abstract property",
        "def own(self): return 3",
        "abc.abstractproperty(own) if hasattr(abc, 'abstractproperty') else property(own)",
        "Thing().it",
    ),
    ("partial", "class Own(functools.partial): pass", "Own(pow, 2)", "Thing.it(3)"),
    (
        "dict",
        "class Own(dict):\n    def __missing__(self, key): return 9",
        "Own(a=1)",
        "(Thing.it['a'], Thing.it['b'])",
    ),
    ("list", "class Own(list): pass", "Own([1])", "len(Thing.it)"),
    ("tuple", "class Own(tuple): pass", "Own([1])", "len(Thing.it)"),
    ("set", "class Own(set): pass", "Own([1])", "len(Thing.it)"),
    ("frozenset", "class Own(frozenset): pass", "Own([1])", "len(Thing.it)"),
    ("str", "class Own(str): pass", "Own('a')", "Thing.it + 'b'"),
    ("int", "class Own(int): pass", "Own(5)", "Thing.it + 1"),
    ("float", "class Own(float): pass", "Own(5)", "Thing.it + 1"),
    ("bytes", "class Own(bytes): pass", "Own(b'a')", "Thing.it + b'b'"),
    ("deque", "class Own(collections.deque): pass", "Own([1], 3)", "(len(Thing.it), Thing.it.maxlen)"),
    ("ordered dict", "class Own(collections.OrderedDict): pass", "Own(a=1)", "Thing.it['a']"),
    (
        "default dict",
        "class Own(collections.defaultdict): pass",
        "Own(list, a=1)",
        "(Thing.it['a'], Thing.it['b'])",
    ),
    ("counter", "class Own(collections.Counter): pass", "Own('aab')", "Thing.it['a']"),
    ("datetime", "class Own(datetime.datetime): pass", "Own(2024, 1, 2)", "Thing.it.year"),
    ("timedelta", "class Own(datetime.timedelta): pass", "Own(3)", "Thing.it.days"),
    (
        "tzinfo",
        "class Own(datetime.tzinfo):\n"
        "    def utcoffset(self, when): return datetime.timedelta(hours=1)\n"
        "    def dst(self, when): return None",
        "Own()",
        "datetime.datetime(2024,1,1,tzinfo=Thing.it).isoformat()",
    ),
    ("decimal", "class Own(decimal.Decimal): pass", "Own('1.5')", "str(Thing.it)"),
    ("fraction", "class Own(fractions.Fraction): pass", "Own(1, 3)", "str(Thing.it)"),
    ("random", "class Own(random.Random): pass", "Own(5)", "Thing.it.getstate()[1][:3]"),
    ("uuid", "class Own(uuid.UUID): pass", "Own(int=5)", "Thing.it.int"),
    ("name space", "class Own(types.SimpleNamespace): pass", "Own(a=1)", "Thing.it.a"),
    (
        "encoder",
        "class Own(json.JSONEncoder):\n    def default(self, value): return 'x'",
        "Own()",
        "Thing.it.encode(3j)",
    ),
    ("formatter", "class Own(string.Formatter): pass", "Own()", "Thing.it.format('{}', 1)"),
    ("exception", "class Own(ValueError): pass", "Own('a')", "Thing.it.args"),
    (
        "context",
        "class Own(contextlib.ContextDecorator):\n"
        "    def __enter__(self): return 5\n"
        "    def __exit__(self, *_): return False",
        "Own()",
        "Thing.it.__enter__()",
    ),
    ("exit stack", "class Own(contextlib.ExitStack): pass", "Own()", "len(Thing.it._exit_callbacks)"),
    ("new type", "Own = typing.NewType('Own', int)", "Own", "Thing.it(3)"),
    (
        "generic alias",
        "class Own(typing.Generic[typing.TypeVar('T')]): pass",
        "Own[int]",
        "Thing.it.__args__[0](3)",
    ),
    (
        "instance with slots and new",
        "class Own:\n"
        "    __slots__ = ('x',)\n"
        "    def __new__(cls, x):\n"
        "        one = super().__new__(cls)\n"
        "        one.x = x\n"
        "        return one",
        "Own(4)",
        "Thing.it.x",
    ),
    ("dynamic attribute", "def own(self): return 3", "types.DynamicClassAttribute(own)", "Thing().it"),
    (
        "single dispatch method",
        "def own(self, x): return 3",
        "functools.singledispatchmethod(own)",
        "Thing().it(1)",
    ),
)
"""Name, definition, instance, and the expression that the function returns."""

IMPORTS: Final = """
import abc, collections, contextlib, datetime, decimal, fractions, functools, json, pathlib, random
import string, threading, types, typing, uuid
"""


def subclass_case(name: str, definition: str, instance: str, look: str) -> Case:
    """A class with such an attribute."""
    source = f"{IMPORTS}{definition}\nclass Thing:\n    it = {instance}\ndef f(): return {look}\n"
    return Case(f"subclass of {name}", "f()", look, source)


CASES: Final = [subclass_case(*kind) for kind in KINDS]
