"""Objects of the standard library in classes, global variables, defaults and instances."""

from typing import Final

from tests.functions.comparison.case import Case

OBJECTS: Final = (
    ("lock", "threading.Lock()", "used(it)", "'used'"),
    ("reentrant lock", "threading.RLock()", "used(it)", "'used'"),
    ("event", "threading.Event()", "it.is_set()", "False"),
    ("condition", "threading.Condition()", "used(it)", "'used'"),
    ("semaphore", "threading.Semaphore(2)", "used(it)", "'used'"),
    ("thread local", "threading.local()", "hasattr(it, 'x')", "False"),
    ("counter of numbers", "itertools.count(3)", "[next(it), next(it)]", "[3, 4]"),
    ("counter that was used", "stepped(itertools.count(3))", "[next(it), next(it)]", "[4, 5]"),
    ("list iterator", "stepped(iter([1, 2, 3]))", "list(it)", "[2, 3]"),
    ("weak dictionary", "weakref.WeakValueDictionary()", "len(it)", "0"),
    ("weak set", "weakref.WeakSet()", "len(it)", "0"),
    ("marker", "object()", "it is it", "True"),
    ("pattern", "re.compile('b+')", "it.search('abb')[0]", "'bb'"),
    ("logger", "logging.getLogger('a.b')", "it.name", "'a.b'"),
    ("decimal context", "decimal.Context(prec=3)", "str(it.divide(decimal.Decimal(2), 3))", "'0.667'"),
    ("context variable", "contextvars.ContextVar('v', default=5)", "it.get()", "5"),
    ("system random", "random.SystemRandom()", "it.random() < 1", "True"),
    ("seeded random", "random.Random(5)", "it.random()", "random.Random(5).random()"),
    ("output", "sys.stderr", "it.write('')", "0"),
    ("environment", "os.environ", "it.get('NO_SUCH_NAME')", "None"),
    ("clock", "time.time", "it() > 0", "True"),
    ("builtin function", "len", "it('abc')", "3"),
    ("bound method of text", "'-'.join", "it('abc')", "'a-b-c'"),
    ("function of a module", "os.path.join", "it('a', 'b')", "'a/b'"),
    ("module", "math", "it.sqrt(9)", "3.0"),
    ("module of a package", "xml.etree.ElementTree", "it.fromstring('<a/>').tag", "'a'"),
    ("time zone", "datetime.timezone.utc", "str(it)", "'UTC'"),
    ("named time zone", "zoneinfo.ZoneInfo('Europe/Berlin')", "it.key", "'Europe/Berlin'"),
    ("optional type", "typing.Optional[int]", "it == typing.Union[int, None]", "True"),
    (
        "callable type",
        "typing.Callable[[int], str]",
        "[one.__name__ for one in it.__args__]",
        "['int', 'str']",
    ),
    ("list type", "list[int]", "it.__args__[0].__name__", "'int'"),
    ("struct", "struct.Struct('<H')", "it.pack(1)", "b'\\x01\\0'"),
    ("text template", "string.Template('$a!')", "it.substitute(a=1)", "'1!'"),
    ("name space", "types.SimpleNamespace(a=[1])", "it.a", "[1]"),
    ("read only mapping", "types.MappingProxyType({'a': 1})", "it['a']", "1"),
    ("chain map", "collections.ChainMap({'a': 1}, {'b': 2})", "it['b']", "2"),
    ("user dictionary", "collections.UserDict(a=1)", "it['a']", "1"),
    ("path", "pathlib.Path('a') / 'b.txt'", "it.name", "'b.txt'"),
    ("array", "array.array('d', [1, 2])", "sum(it)", "3.0"),
    ("address", "ipaddress.ip_address('10.0.0.1')", "str(it + 1)", "'10.0.0.2'"),
    ("text buffer", "io.StringIO('a')", "it.read()", "'a'"),
    ("byte buffer", "io.BytesIO(b'a')", "it.read()", "b'a'"),
    ("hash", "hashlib.sha256(b'a')", "it.hexdigest()[:4]", "'ca97'"),
    ("encoder", "json.JSONEncoder(sort_keys=True)", "it.encode({'b': 1, 'a': 2})", '\'{"a": 2, "b": 1}\''),
    ("getter", "operator.attrgetter('real')", "it(3)", "3"),
    ("cached function", "functools.lru_cache(len)", "it('abc')", "3"),
    ("wrapped function", "functools.partial(int, base=2)", "it('101')", "5"),
    ("not implemented", "NotImplemented", "it is NotImplemented", "True"),
    ("exception class", "ValueError", "it('a').args", "('a',)"),
    ("exception", "ValueError('a', 1)", "(type(it).__name__, it.args)", "('ValueError', ('a', 1))"),
    ("queue", "queue.Queue()", "it.empty()", "True"),
    ("date", "datetime.date(2024, 2, 29)", "it.year", "2024"),
    ("signature", "inspect.signature(lambda x: x)", "list(it.parameters)", "['x']"),
)
"""Name, expression, the function's use of it, and the expected result."""

HEAD: Final = """
import array, collections, contextvars, datetime, decimal, functools, hashlib, inspect, io, ipaddress
import itertools, json, logging, math, operator, os, pathlib, queue, random, re, string, struct, sys
import threading, time, types, typing, weakref, xml.etree.ElementTree, zoneinfo
def stepped(steps):
    next(steps)
    return steps
def used(lock):
    with lock:
        return "used"
"""

PLACES: Final = {
    "class attribute": "class Thing:\n    it = {}\ndef f():\n    it = Thing.it\n    return {}\n",
    "global": "IT = {}\ndef f():\n    it = IT\n    return {}\n",
    "default": "def f(it={}):\n    return {}\n",
    "attribute of an instance": (
        "class Thing:\n    def __init__(self): self.it = {}\nthing = Thing()\n"
        "def f():\n    it = thing.it\n    return {}\n"
    ),
}

LOCKS: Final = ("lock", "reentrant lock", "event", "condition", "semaphore", "queue")
"""Refused with a reason, but not in classes, whose other attributes a call may need."""

CASES: Final = [
    Case(
        f"{name} as {place}",
        "f()",
        want,
        HEAD + source.format(value, look),
        refusable=name == "hash" or (name in LOCKS and place != "class attribute"),
    )
    for place, source in PLACES.items()
    for name, value, look, want in OBJECTS
]
