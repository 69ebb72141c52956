"""What a native call sees of the user's modules. Most tests are scripts that use this machine's jail."""

import pickle
from functools import lru_cache
from random import Random

import pytest

from noria import CannotTravel, NativeExecutor
from noria.native.bootstrap.misses import MISSED
from noria.native.image.reducers import cache_entries
from noria.native.reports import CallReport
from noria.primitives.errors import InvalidOption
from tests.native.image_fixtures import script as script

MODEL = """
import os
_model = None
def model():
    global _model
    _model = _model or os.urandom(8)
    return _model
def other(): return model()
"""


@pytest.mark.long
def test_no_loaded_module_runs_again(script):
    options = """
        import argparse, pathlib
        parser = argparse.ArgumentParser()
        parser.add_argument("--rate", type=int, required=True)
        args = parser.parse_args()
        table = pathlib.Path("table.txt").read_text()
        def train(rate=args.rate): return rate, table
    """
    text = """
        import options
        run = runner()
        pathlib.Path("options.py").write_text("def train(): return 'edited'")
        assert run(options.train) == run(lambda: options.train()) == (5, "7")
        assert b"--rate" not in payload(options.train)
    """
    script(text, "--rate", "5", options=options, **{"table.txt": "7"})


@pytest.mark.long
def test_every_change_between_equal_submits_arrives(script):
    lab = """
        import functools
        N, TABLE = 1, {"k": [1]}
        class C:
            k = 1
        def closure(k=1):
            def put(v):
                nonlocal k
                k = v
            return (lambda: k), put
        get, put = closure()
        @functools.cache
        def cached(x): return N
        def read(a=1):
            return repr((N, TABLE, C.k, get(), a, read.__dict__, cached(0), max(1, 2), C.__subclasses__()))
    """
    text = """
        import lab
        changes = [
            "lab.N = 2", "lab.TABLE['k'].append(2)", "lab.C.k = 2", "lab.put(2)",
            "lab.read.__defaults__ = (2,)",
            "lab.read.note = 2", "lab.cached.cache_clear()", "lab.max = min", "del lab.max",
            "class D(lab.C): pass", "lab.get.__code__ = (lambda k: lambda: -k)(0).__code__",
        ]
        run = runner()
        for change in changes:
            before = [lab.read(), run(lab.read), run(lab.read), run(lab.read)]
            exec(change)
            assert len(set(before)) == 1 and run(lab.read) == lab.read() != before[0], change
    """
    script(text, lab=lab)


@pytest.mark.long
def test_modules_stay_warm_and_the_scripts_variables_do_not(script):
    text = """
        import lab
        seen = []
        def use(n):
            seen.append(n)
            return lab.model(), seen
        run = runner(seed=1)
        first = run(lab.model)
        for offset in range(3):
            assert run(lab.other) == run(lambda: (lab.model(), offset)[0]) == first
            assert run(use, offset) == (first, [offset])
        lab._model = b"the script's"
        assert run(lab.other) == b"the script's"
    """
    script(text, lab=MODEL)


@pytest.mark.long
def test_the_later_items_of_a_map_see_the_state_at_its_start(script):
    text = """
        import noria.native.backend
        # Only the first item is then encoded before `map` returns.
        noria.native.backend.WINDOW = 1
        A = B = C = D = E = 1
        def plain(): return A
        def wrapped(_): return B
        @functools.cache
        def cached(): return C
        class Model:
            def __call__(self): return D
        models = [int, plain, functools.partial(wrapped, 0), cached, Model(), lambda: E]
        with NativeExecutor.local(1) as executor:
            results = executor.map(lambda item: item["f"](), [{"f": one} for one in models], chunksize=1)
            A = B = C = D = E = 2
            assert list(results) == [0, 1, 1, 1, 1, 1]
    """
    script(text)


@pytest.mark.long
def test_an_initializer_runs_once_and_its_changes_stay(script):
    text = """
        import decimal, sqlite3, string, lab
        database = sqlite3.connect(":memory:")
        def prepare(version):
            global database, token
            database = sqlite3.connect(":memory:")
            database.execute(f"pragma user_version={version}")
            token = os.urandom(8)
            string.runs = getattr(string, "runs", 0) + 1
            decimal.getcontext().prec = 3
        def first(): return token, database.execute("pragma user_version").fetchone()[0], os.environ["MODE"]
        def second(): return token, string.runs, str(decimal.Decimal(1) / 3), bool(lab.model())
        run = runner(initializer=prepare, initargs=(4,), env={"MODE": "fast"})
        token_there, *rest = run(first)
        assert rest == [4, "fast"]
        assert run(second) == run(second) == (token_there, 1, "0.333", True)
        assert run(lambda: functools.partial(first))()[1:] == (4, "fast")
        with pytest.raises(ZeroDivisionError, match="initializer raised"):
            runner(initializer=lambda: 1 / 0)(len, "")
    """
    script(text, lab=MODEL)


@pytest.mark.long
def test_what_stays_loaded_hides_no_later_change(script):
    lab = """
        MODEL, RATE, X = None, 1, 0
        class Base: pass
        def scaled(): return MODEL, RATE
    """
    text = """
        import lab
        class A(lab.Base): pass
        def prepare():
            import late
            lab.MODEL = "loaded"
            late.READY = True
        def read():
            import late
            return *lab.scaled(), late.READY
        def write(): lab.X = 5
        run = runner(initializer=prepare)
        for lab.RATE in (1, 2):
            assert run(read) == ("loaded", lab.RATE, True)
        run = runner()
        run(write)
        for lab.X in (7, 8):
            assert run(lambda: (lab.X, len(lab.Base.__subclasses__()))) == (lab.X, 1)
            assert run(lambda: len(lab.Base.__subclasses__())) == 1
    """
    script(text, lab=lab, late="READY = False")


@pytest.mark.long
def test_a_repeated_statement_has_its_first_effect(script):
    looping = """
        import mimetypes
        for suffix in ("one", "two"):
            kind = "text/" + suffix
            mimetypes.add_type(kind, "." + suffix)
        def read(): return mimetypes.guess_type("a.one")
    """
    lab = """
        import csv, os, numpy as np, data
        NAME = "first"
        dialect = csv.register_dialect(NAME, delimiter=";")
        np.random.shuffle(data.ORDER)
        os.makedirs("out", exist_ok=True)
        os.environ["LEVEL"] = "a"
        WHOLE = np.zeros(4)
        PART = WHOLE[1:3]
        def read():
            WHOLE[:] = 3
            return csv.get_dialect("first").delimiter, data.ORDER, bool(os.statvfs("out")), PART.sum()
    """
    text = """
        import lab, looping
        lab.NAME = "second"
        run = runner(env={"LEVEL": "given"})
        assert run(lambda: lab.read()) == run(lambda: lab.read()) == lab.read()
        assert run(lambda: lab.os.environ["LEVEL"]) == "given"
        with pytest.warns(SandboxWarning, match="earlier value of kind"):
            assert run(lambda: looping.read()) == looping.read()
    """
    script(text, lab=lab, looping=looping, data="ORDER = list(range(20))")


@pytest.mark.long
def test_only_what_code_names_is_sent(script):
    lab = """
        import os
        BIG = bytes(80 << 20)
        TOKEN = os.environ["API_TOKEN"]
        RATE = 2
        def total(): return len(BIG)
        def small(x): return RATE * x
    """
    text = """
        os.environ["API_TOKEN"] = secret = os.urandom(8).hex()
        import lab
        LARGE = bytes(3 << 30)
        for function in (lab.small, lambda x: lab.small(x), lambda x: getattr(lab, "rate".upper()) * x):
            with warnings.catch_warnings(action="ignore"):
                sent = payload(function, 1)
            assert len(sent) < 100_000 and secret.encode() not in sent
        with pytest.raises(noria.ArchiveTooLarge, match="__main__.LARGE"):
            payload(lambda: len(LARGE))
    """
    script(text, lab=lab)


@pytest.mark.long
def test_a_module_that_cannot_be_copied_is_imported_again_with_one_warning(script):
    store = """
        import sqlite3, settings
        connection = sqlite3.connect(":memory:")
        OFFSET = 0
        def query(): return connection.execute("select ?", [settings.rate() + OFFSET]).fetchone()[0]
    """
    text = """
        import settings, store
        settings.rate.__defaults__ = (5,)
        store.OFFSET = 10
        run = runner()
        with pytest.warns(SandboxWarning, match=r"store\\.connection.*fresh=\\['store'\\]") as caught:
            assert run(store.query) == run(lambda: store.query()) == 15
        assert len(caught) == 1
        with NativeExecutor.local(1) as executor, pytest.warns(SandboxWarning, match="store.connection"):
            tasks = [lambda: store.OFFSET, lambda: store.query()]
            assert list(executor.map(lambda task: task(), tasks, chunksize=1)) == [10, 15]
        assert runner(fresh=["store"])(store.query) == 5
        pathlib.Path("store.py").write_text("raise SystemExit")
        assert run(store.query) == 15
    """
    script(text, store=store, settings="def rate(value=1): return value")


@pytest.mark.long
def test_a_miss_is_loud_even_if_the_call_hides_it(script):
    text = """
        import pickle, sqlite3, lab
        state = {"rate": 5, "database": sqlite3.connect(":memory:")}
        def careless():
            try:
                return state["database"].total_changes
            except BaseException:
                return 0
        class Saved: pass
        run = runner()
        assert run(lambda: state["rate"]) == 5
        with pytest.raises(CannotTravel, match="__main__.state"):
            run(careless)
        with pytest.raises(CannotTravel, match="__main__.Saved"):
            run(pickle.loads, pickle.dumps(Saved()))
        with pytest.warns(SandboxWarning, match=r"lab\\.Net.*packages=\\['lab'\\]"):
            assert run(lambda data: lab.SIZE * pickle.loads(data).size(), pickle.dumps(lab.Net())) == 4
        os.environ["SCALE"] = "2"
        with pytest.raises(SandboxWarning, match=r"\\$SCALE"):
            run(lambda: os.getenv("scale".upper()))
    """
    script(text, lab="SIZE = 2\nclass Net:\n    def size(self): return SIZE")


@pytest.mark.long
def test_a_package_brings_the_data_that_it_names(script):
    tables = """
        import importlib.resources, os, pathlib
        FOLDERS = {"rates": os.path.join(os.path.dirname(__file__), "rates")}
        def read():
            here = pathlib.Path(__file__).parent
            return (here / "one.txt").read_text(), [path.name for path in (here / "rates").glob("*.csv")]
        def resource(name): return importlib.resources.files("lab").joinpath(name).read_text()
        def exists(name): return os.path.exists(os.path.join(FOLDERS["rates"], name))
    """
    text = """
        from lab import tables
        assert runner()(tables.read) == ("1", ["a.csv"])
        assert b"private" not in payload(tables.read)
        run = runner(packages=["lab"])
        assert run(tables.resource, "other.txt") == "private" and run(tables.exists, "a.csv")
        with pytest.raises(FileNotSent, match=r"\\.env"):
            run(tables.exists, ".env")
    """
    files = {"lab/one.txt": "1", "lab/other.txt": "private", "lab/rates/a.csv": "", "lab/rates/.env.txt": ""}
    script(text.replace(".env", ".env.txt"), lab__init="", lab__tables=tables, **files)


@pytest.mark.long
def test_a_setting_may_name_a_class_or_a_module(script):
    text = """
        import lab.nets
        lab.nets.WIDTH = 5
        def build(config):
            module, _, name = config["target"].rpartition(".")
            return getattr(importlib.import_module(module), name)().width()
        def plugin(name): return importlib.import_module("lab.plugins." + name).NAME
        run = runner()
        assert run(build, {"target": "lab.nets.Net"}) == 5
        assert run(plugin, "late") == "late"
    """
    nets = "WIDTH = 1\nclass Net:\n    def width(self): return WIDTH"
    script(text, lab__init="", lab__nets=nets, lab__plugins__late="NAME = 'late'")


@pytest.mark.long
def test_changes_to_libraries_arrive_or_are_named(script):
    setup = """
        import mimetypes, os, string, warnings
        import numpy as np
        os.environ["MODE"] = "exact"
        warnings.simplefilter("error", FutureWarning)
        for suffix in (".one", ".two"):
            mimetypes.add_type("text/lab", suffix)
        np.seterr(divide="raise")
        string.width = 1
        def read():
            is_strict = ("error", None, FutureWarning, None, 0) in warnings.filters
            return os.environ["MODE"], is_strict, mimetypes.guess_type("a.two")[0], np.geterr(), string.width
    """
    text = """
        import mimetypes, numpy, string, setup
        numpy.seterr(over="ignore")
        string.width = 2
        run = runner()
        assert run(lambda: setup.read()) == setup.read()
        import statistics, unittest.mock
        def mean(): return statistics.mean([1, 3])
        for _ in range(3):
            assert run(mean) == 2
        with unittest.mock.patch("statistics.mean", lambda values: 7):
            assert run(mean) == 7
        assert run(mean) == 2
        WORDS = set("abcdefgh")
        assert run(lambda: list(WORDS)) == list(WORDS)
        mimetypes.add_type("text/late", ".late")
        with pytest.warns(SandboxWarning, match=r"add_type.*script\\.py.*initializer="):
            run(lambda: mimetypes.guess_type("a.late"))
    """
    script(text, setup=setup)


@pytest.mark.soak
def test_the_processes_of_a_call_find_the_users_functions(script):
    text = """
        import multiprocessing, joblib, lab
        lab.SCALE = 3
        def shifted(x): return lab.scaled(x) + 1
        def pool(method):
            with multiprocessing.get_context(method).Pool(1) as workers:
                return workers.map(shifted, [1, 2])
        def loky(): return joblib.Parallel(2)(joblib.delayed(lab.scaled)(x) for x in (1, 2))
        # On a busy machine, the fork server outlives the call.
        warnings.simplefilter("ignore", noria.FileNotWritten)
        run = runner(time_limit=100)
        assert [run(pool, method) for method in ("fork", "spawn", "forkserver")] == [[4, 7]] * 3
        assert run(loky) == [3, 6]
    """
    script(text, lab="SCALE = 1\ndef scaled(x): return SCALE * x")


@pytest.mark.long
def test_objects_arrive_without_their_constructors(script):
    lab = """
        import collections, enum, threading
        MADE = []
        class Once(type):
            def __call__(kind):
                MADE.append(kind.__name__)
                return vars(kind).get("only") or super().__call__()
        class Zone(metaclass=Once):
            def __reduce__(self): return Zone, ()
        Zone.only = Zone()
        class Settings(dict):
            def __init__(self, **values):
                super().__init__(values)
                self.__dict__ = self
        class Counted(collections.OrderedDict):
            def __setitem__(self, key, value): super().__setitem__(key, value + 1)
        class Guarded:
            def __init__(self): self.lock, self.rows = threading.Lock(), (n for n in [1])
            def __reduce__(self): return Guarded, ()
        class Unit(str, enum.Enum):
            def __new__(kind, text, size):
                member = str.__new__(kind, text)
                member._value_, member.size = text, size
                return member
            KILO = "k", 1000
        class Refused(ValueError):
            def __init__(self, code, text): super().__init__(text)
        error = Refused(1, "no")
        settings, counted, guarded = Settings(rate=1), Counted(a=1), Guarded()
        def read():
            settings.depth = 2
            tables = dict(settings), dict(counted), repr(error)
            return list(MADE), Zone() is Zone.only, tables, next(guarded.rows), Unit("k").size
    """
    script("import lab\nassert runner()(lab.read) == lab.read()", lab=lab)


@pytest.mark.parametrize("maxsize", [None, 3])
@pytest.mark.parametrize("typed", [False, True])
def test_a_caches_entries_rebuild_it(maxsize, typed):
    draw = Random(0)
    cached = lru_cache(maxsize, typed)(lambda *positional, **named: {"given": (positional, named)})
    for _ in range(40):
        positional = draw.choices([1, "a", 2.5, (1, 2), int], k=draw.randrange(3))
        cached(*positional, **dict.fromkeys(draw.sample("xyz", draw.randrange(3)), draw.random()))
        entries = cache_entries(cached)
        assert len(entries) == cached.cache_info().currsize
        assert all(answer == {"given": (tuple(given), named)} for given, named, answer in entries)


@pytest.mark.parametrize("seed", range(4))
def test_a_miners_list_of_misses_is_bounded_and_printable(seed):
    draw = Random(seed)
    words = [
        "[",
        "]",
        ",",
        '"hole"',
        '"\\u001b[2J"',
        '"' + "x" * 500 + '"',
        "1",
        "null",
        '["a", "b", "c"]',
        "{}",
    ]
    for _ in range(500):
        line = "[" + "".join(draw.choices(words, k=draw.randrange(9))) + "]"
        for miss in CallReport.parse(f"\n{MISSED}{line}\n".encode()).misses:
            assert all(text.isprintable() and len(text) <= 200 for text in miss)
    escaped = CallReport.parse(f'\n{MISSED}[["hole", "\\u001b[2J", ""]]\n'.encode())
    assert escaped.misses == (("hole", "\\x1b[2J", ""),)
    assert CallReport.parse(f"\n{MISSED}{'[' * 5000}]\n".encode() + pickle.dumps(1)).misses == ()


@pytest.mark.parametrize("fresh", [["no_such_module"], ["__main__"], [1], ["a b"], ["json.absent"]])
def test_fresh_names_modules(fresh):
    with pytest.raises(InvalidOption, match="fresh"):
        NativeExecutor.local(fresh=fresh)


@pytest.mark.parametrize(
    "options",
    [
        {"fresh": True},
        {"packages": {"numpy": "1.0"}},
        {"initializer": print, "initargs": {"a": 1}},
        {"initializer": lambda: (yield)},
    ],
)
def test_options_that_would_do_something_else_are_refused(options):
    with pytest.raises(TypeError, match=list(options)[-1]):
        NativeExecutor.local(**options)


def test_a_package_has_one_version():
    with pytest.raises(CannotTravel, match="another version"):
        NativeExecutor.local(packages=["numpy==1.0", "numpy==2.0"])


@pytest.mark.long
def test_a_package_from_a_target_folder_works_without_warnings(script, tmp_path):
    for folder in (tmp_path / "vendor", tmp_path):
        (info := folder / "gauge-1.0.dist-info").mkdir(parents=True)
        (info / "METADATA").write_text("Name: gauge\nVersion: 1.0\n")
        (info / "RECORD").write_text("gauge/units.py,,\n")
    text = """
        sys.path.append("vendor")
        import gauge
        def read(): return gauge.units.scales, list(map(os.listdir, pathlib.Path("/packages").iterdir()))
        scales, folders = runner()(read)
        assert scales == [3]
        assert not any("script.py" in names for names in folders)
    """
    units = "scales = []\ndef register(scale): scales.append(scale)"
    script(text, vendor__gauge__init="from gauge import units\nunits.register(3)", vendor__gauge__units=units)


@pytest.mark.long
def test_only_a_fixed_seed_of_the_initializer_warns(script):
    text = """
        import random
        own = random.Random()
        def draw(): return random.random()
        def fixed(number):
            random.seed(number + 1)
        def varied(number):
            random.seed()
            random.seed(None)
            random.seed(number + os.getpid())
            worker = os.getpid()
            random.seed(worker)
            own.seed(number)
        for initializer in (fixed, random.seed, functools.partial(fixed)):
            with pytest.raises(SandboxWarning, match="seed for random.seed has no effect"):
                runner(initializer=initializer, initargs=(1,))(draw)
        runner(initializer=varied, initargs=(1,))(draw)
        runner(initializer=random.seed)(draw)
        runner(initializer=fixed, initargs=(1,), seed=1)(draw)
    """
    script(text)


@pytest.mark.long
def test_a_call_fails_if_a_new_run_of_a_module_gives_it_another_value(script):
    text = """
        import pkgutil, lab
        warnings.simplefilter("always", SandboxWarning)
        lab.RATES["a"] = 5
        HIDDEN = [1]
        def read(name): return lab.size() and pkgutil.resolve_name(name[::-1])
        def optional(name):
            try: return read(name)
            except AttributeError: return 0
        run = runner()
        with warnings.catch_warnings(action="error", category=SandboxWarning):
            assert run(read, "lab:LIMITS"[::-1]) == (1, 2)
        with pytest.raises(SandboxWarning, match="looked for __main__.HIDDEN.*allow="):
            run(optional, "__main__:HIDDEN"[::-1])
        for _ in range(2):
            with pytest.raises(SandboxWarning, match="lab.RATES.*another value.*allow="):
                run(read, "lab:RATES"[::-1])
        assert runner(allow=[SandboxWarning])(read, "lab:RATES"[::-1]) == {"a": 1}
    """
    script(text, lab="RATES, LIMITS = {'a': 1}, (1, 2)\ndef size(): return 1")
