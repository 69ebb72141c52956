"""The later calls of a map or of joblib, which other threads encode, see the caller's state."""

import sys
import time
import warnings
from concurrent.futures import ThreadPoolExecutor

import joblib
import numpy as np
import pytest

import noria.joblib  # noqa: F401
from noria import LocalExecutor, NativeExecutor, SandboxWarning
from noria.client.calls import PreparedFunction
from noria.client.maps.item_copies import BYTES_MAX, copied_items
from noria.client.runtime_choice import RuntimeChoice
from noria.functions.capture.state.callers import in_this_context
from noria.functions.captured import capture
from noria.native.functions import NativeFunction

pytestmark = pytest.mark.slow

STUDY = """
import contextvars, threading
VARIABLE, LOCAL, RATE = contextvars.ContextVar("variable", default=1), threading.local(), 1
VARIABLE.set(5)
LOCAL.rate = 5
def settings(): return VARIABLE.get(), getattr(LOCAL, "rate", 1)
def rate(): return RATE
def call(item): return item[0]()
"""


@pytest.mark.long
@pytest.mark.parametrize("chunksize", [1, 2])
def test_only_the_last_items_read_the_callers_thread(chunksize, executor, load):
    study = load(STUDY)
    items = [[int]] * 20 + [[study.settings]] * 2
    assert list(executor.map(study.call, items, chunksize=chunksize))[20:] == [(5, 5)] * 2


def test_joblibs_tasks_read_the_callers_thread(executor, load):
    study = load(STUDY)
    with joblib.parallel_config(backend="noria", executor=executor):
        results = joblib.Parallel(pre_dispatch=1)(joblib.delayed(study.settings)() for _ in range(5))
    assert results == [(5, 5)] * 5


def test_values_that_only_another_thread_could_read_warn(load):
    with ThreadPoolExecutor(1) as pool, pytest.warns(SandboxWarning, match="arrives empty.*settings"):
        pool.submit(in_this_context(capture), load(STUDY).settings).result()


MODELS = """
RATE, WEIGHTS = 1, [1]
def linear(): return RATE
def optional(): return globals().get("LATER", 1)
"""
OR_DEFAULT = """
import models
NAME = "LATER"
def lookup():
    try: return getattr(models, NAME)
    except AttributeError: return 1
"""
BY_NAME = "import models\ndef call(item): return getattr(models, item['model'])"


KINDS = """
import random, time, models
RATE = 1
def rate(): return RATE
SCALE = 1
def wrap(function): return lambda: function() * SCALE
class Item:
    limit = 1
    def __call__(self): return RATE * self.limit
class Noisy:
    def __call__(self): return random.random()
class Dated:
    def __call__(self): return time.time()
def by_call(item): return item()
def by_name(name): return getattr(models, name)()
"""


@pytest.mark.parametrize(
    ("function", "items", "change"),
    [
        ("by_call", "[int] * 9 + [rate]", "RATE = 5"),
        ("by_call", "[int] * 9 + [rate]", "del RATE"),
        ("by_call", "[int] * 9 + [Item()]", "RATE = Item.limit = 5"),
        ("by_call", "[int] * 9 + [wrap(rate)]", "RATE = SCALE = 5"),
        ("by_name", "['optional'] * 9 + ['linear']", "models.RATE = 5"),
    ],
)
def test_a_maps_late_items_see_the_globals_of_its_start(function, items, change, executor, load, monkeypatch):
    study = load(KINDS, {"models.py": MODELS})
    # With a window of one unit, the last item is encoded only after the change.
    calls = executor._dispatcher.calls
    changes = [change]

    def window(_wanted):
        if changes and calls.counter.ended > ended:
            exec(changes.pop(), vars(study))
        return 1

    ended = calls.counter.ended
    monkeypatch.setattr(calls, "window", window)
    results = list(executor.map(getattr(study, function), eval(items, vars(study)), chunksize=1))
    assert (results[-1], changes) == (1, [])


@pytest.mark.long
@pytest.mark.parametrize("value", ["self", "np.array([self.size])"])
def test_a_resumed_map_reuses_the_results_of_other_items(value, load, tmp_path, science):
    text = f"""
    import dataclasses, numpy as np
    @dataclasses.dataclass
    class Box:
        size: int
        def read(self): return {value}
    class Other:
        def read(self): return 0
    def call(item): return item.read()
    """
    study = load(text)
    for items in [study.Other(), study.Box(1), study.Box(2)], [study.Box(2)]:
        with LocalExecutor(1, resume=tmp_path / "saved") as executor:
            assert list(executor.map(study.call, items, chunksize=3)) == list(map(study.call, items))
    with LocalExecutor(1, resume=tmp_path / "saved") as executor:
        again = executor.submit(study.call, study.Box(1))
    assert (again.is_reused, again.result()) == (True, study.Box(1).read())


RECORDS = """
import dataclasses
@dataclasses.dataclass
class Run:
    rates: list
SHARED = [1]
def first(item): return item["run"].rates[0], item["run"].rates is item["rates"]
def is_shared(item): return item is SHARED
"""


def test_a_map_has_its_items_as_they_were(executor, load):
    study = load(RECORDS)
    rates = [1]
    items = [{"run": study.Run(rates), "rates": rates} for _ in range(12)]
    results = executor.map(study.first, items, chunksize=1)
    rates[0] = 5
    assert list(results) == [(1, True)] * 12


def test_only_plain_and_small_items_are_copied(load, sandbox):
    array = np.ones((2, 3), order="F")
    [(copy, again)] = copied_items([(array, array)], list)
    array[0] = 5
    assert (copy.sum(), copy.flags.f_contiguous, copy is again) == (6, True, True)
    for other in {"a"}, sys, np.zeros(BYTES_MAX + 1, "u1"):
        assert copied_items([([], other), (array,)], list)[1][0] is array
    study = load(RECORDS)
    assert list(sandbox.map(study.is_shared, [study.SHARED, [1]])) == [True, False]


def test_the_code_of_items_reads_the_real_time(sandbox, load):
    study = load(KINDS, {"models.py": MODELS})
    assert next(sandbox.map(study.by_call, [study.Dated()])) == pytest.approx(time.time(), abs=86_400)


def test_a_calls_seeded_numbers_do_not_depend_on_the_other_items(load):
    study = load(KINDS, {"models.py": MODELS})

    def first_two(other, **options):
        with LocalExecutor(1, seed=7) as executor:
            return list(executor.map(study.by_call, [study.Noisy(), study.Noisy(), other], **options))[:2]

    numbers = first_two(study.Item())
    assert len(set(numbers)) == 2
    assert first_two(int, buffersize=3) == numbers


def assert_only_the_change_warns(call, items, module, change):
    function = PreparedFunction(call, RuntimeChoice(None, []))
    function.begin_map()
    function.call(items[-1], index=1)
    exec(change, vars(module))
    with pytest.warns(SandboxWarning, match="may have changed while a map"):
        function.call(items[-1], index=2)


def assert_only_the_change_warns_natively(call, items, module, change):
    function = NativeFunction(call)
    function.expect([])
    function.call(items[0])
    function.call(items[-1])
    exec(change, vars(module))
    with pytest.warns(SandboxWarning, match="may have changed while a map"):
        function.call(items[-1])


on_both_tiers = pytest.mark.parametrize(
    "check", [assert_only_the_change_warns, assert_only_the_change_warns_natively], ids=["sandbox", "native"]
)


def test_a_named_global_that_can_no_longer_be_sent_is_kept_or_fails(executor, load):
    text = """
    import models
    def call(name):
        try: return getattr(models, name)
        except AttributeError: return 0
    """
    study = load(text, {"models.py": MODELS})
    results = executor.map(study.call, ["RATE"] * 3, buffersize=1)
    study.models.RATE = (each for each in ())
    if isinstance(executor, NativeExecutor):
        assert list(results) == [1, 1, 1]
        return
    with pytest.raises(SandboxWarning, match="RATE cannot be sent"):
        list(results)


def test_a_change_before_a_lazy_item_names_the_global_warns(load):
    study = load(BY_NAME, {"models.py": MODELS})
    assert_only_the_change_warns(study.call, [({"model": "RATE"},)], study.models, "RATE = 5")


@pytest.mark.parametrize(
    "lookup",
    ["getattr(models, 'OPTIONAL'.lower())()", "lookup()"],
)
def test_a_global_that_appears_during_a_map_stays_absent(lookup, executor, load):
    study = load(f"{OR_DEFAULT}def call(_): return {lookup}", {"models.py": MODELS})
    results = executor.map(study.call, range(3), buffersize=1)
    study.models.LATER = 5
    assert list(results) == [1, 1, 1]


def test_a_submodule_that_an_argument_imports_is_not_absent(executor, load):
    text = """
    import plugins
    NAME = "extra"
    def prepare(): import plugins.extra
    def call(first): return first() or getattr(plugins, NAME).run()
    """
    study = load(text, {"plugins/__init__.py": "", "plugins/extra.py": "def run(): return 7"})
    assert executor.submit(study.call, study.prepare).result() == 7


LATE = """
import abc, argparse, collections, dataclasses, enum, functools, logging, math, pathlib, re
from math import sin
import numpy as np
RATE, STEP, NESTED, OPTIONS = 1, sin, {"a": [[1], [2]]}, argparse.Namespace(rate=1)
ARRAY = np.zeros(3)
LOG, WORD, HERE = logging.getLogger("study"), re.compile("a"), pathlib.PurePosixPath("a")
class Colour(enum.Enum): RED = [1]
Pair = collections.namedtuple("Pair", "left right")
PAIR = Pair([1], Colour.RED)
class Base(abc.ABC): limit = 1
@dataclasses.dataclass
class Config(Base):
    sizes: list = dataclasses.field(default_factory=list)
    @property
    def total(self): return sum(self.sizes)
    def __call__(self): return self.limit
CONFIG = Config()
def counter():
    count = 1
    def read(): return count
    def write(value):
        nonlocal count
        count = value
    return read, write
read, write = counter()
@functools.cache
def helper(extra=[1]): return extra[0]
def much(): return RATE, STEP, NESTED, OPTIONS, LOG, WORD, HERE, PAIR, CONFIG, read(), helper(), ARRAY
def call(item): return item
"""


@pytest.mark.parametrize(
    "change",
    [
        "RATE = 5",
        "STEP = math.cos",
        "NESTED['a'][1][0] = 5",
        "NESTED['a'][0].append(NESTED['a'][1].pop())",
        "ARRAY[1] = 5",
        "OPTIONS.rate = 5",
        "PAIR.left.append(5)",
        "CONFIG.sizes.append(5)",
        "Base.limit = 5",
        "Config.limit = 5",
        "write(5)",
        "helper = read",
    ],
)
@on_both_tiers
def test_a_change_before_a_lazy_item_reaches_it_warns(change, check, load):
    study = load(LATE)
    check(study.call, [(0,), (study.much,)], study, change)


def test_globals_that_the_search_of_the_items_has_missed_are_never_silent(executor, load):
    study = load("DEEP = 1\ndef rate(): return DEEP\ndef deep(n): return [deep(n - 1)] if n else rate")
    with pytest.warns(SandboxWarning, match="may have changed while a map"):
        assert list(executor.map(len, [[], study.deep(20)], chunksize=1)) == [0, 1]


def test_a_lazy_map_warns_of_the_value_that_its_later_call_returns(executor, load):
    study = load(STUDY.replace("RATE", "LAZY"))
    results = executor.map(study.call, [[int], [study.rate]], chunksize=1, buffersize=1)
    study.LAZY = 5
    with pytest.warns(SandboxWarning, match="LAZY may have changed while a map"):
        assert list(results) == [0, 5]


def test_globals_that_no_item_uses_neither_fail_nor_warn(load, monkeypatch):
    odd = """
class Unhashable(type):
    def __eq__(self, other): return self is other
class Odd(metaclass=Unhashable): pass
class Slotted: __slots__ = ("a",)
class Borrower: a = Slotted.a
ODD, BORROWER, temporary = Odd(), Borrower(), [1]
"""
    study = load(BY_NAME + odd, {"models.py": MODELS})
    monkeypatch.setitem(sys.modules, "second_name", study)
    function = PreparedFunction(study.call, RuntimeChoice(None, []))
    with warnings.catch_warnings(action="error"):
        function.begin_map()
        del study.temporary
        assert ("models", "linear") in function.call([{"model": "linear"}], index=1).bound
