"""The later calls of a map or of joblib, which other threads encode, see the caller's state."""

import copy
import sys
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import joblib
import pytest

import noria.joblib  # noqa: F401
from noria import NativeExecutor, SandboxWarning
from noria.client.calls import PreparedFunction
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
    # A jail imports the module again instead, and says so.
    is_native = isinstance(executor, NativeExecutor)
    warns = pytest.warns(SandboxWarning, match="another thread submits") if is_native else nullcontext()
    with warns, joblib.parallel_config(backend="noria", executor=executor):
        results = joblib.Parallel(pre_dispatch=1)(joblib.delayed(study.settings)() for _ in range(5))
    assert results == [(5, 5)] * 5


def test_values_that_only_another_thread_could_read_warn(load):
    with ThreadPoolExecutor(1) as pool, pytest.warns(SandboxWarning, match="arrives empty.*settings"):
        pool.submit(in_this_context(capture), load(STUDY).settings).result()


def test_a_change_before_the_first_item_that_reads_it_warns(load):
    study = load(STUDY)
    function = PreparedFunction(study.call, RuntimeChoice(None, []))
    function.begin_map([([study.settings],), ([study.rate],)])
    function.call([[study.settings]])
    study.RATE = 5
    with pytest.warns(SandboxWarning, match="while the map ran.*rate"):
        function.call([[study.rate]], index=1)


def test_to_copy_an_item_changes_no_state(load):
    study = load("class Item: pass")
    item = study.Item()
    function = PreparedFunction(id, RuntimeChoice(None, []))
    function.begin_map([(item,)])
    assert "study:Item" in function.call([copy.copy(item)]).classes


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


@pytest.mark.parametrize("is_known", [True, False])
@pytest.mark.parametrize(
    ("name", "change"),
    [
        ("linear", "RATE = 5"),
        ("Linear", "RATE = 5"),
        ("RATE", "RATE = 5"),
        ("WEIGHTS", "WEIGHTS.append(5)"),
        ("WEIGHTS", "del WEIGHTS"),
        ("LATER", "LATER = 5"),
        ("LATER", "import math as LATER"),
        ("linear", "linear = optional"),
    ],
)
def test_a_change_to_what_an_item_names_warns(name, change, is_known, load):
    study = load(BY_NAME, {"models.py": MODELS})
    function = PreparedFunction(study.call, RuntimeChoice(None, []))
    other, item = ({"model": "other"},), ({"model": name} if is_known else {name: 1},)
    function.begin_map([other, item] if is_known else [])
    with warnings.catch_warnings(action="error"):
        function.call(other if is_known else item)
        exec(change, vars(study.models))
        if not change.startswith("del"):
            function.call(other, index=1)
    with pytest.warns(SandboxWarning, match=f"while the map ran.*(?i:{name})"):
        function.group([other, item], first=2)


def assert_only_the_change_warns(call, items, module, change, *, is_known=True):
    function = PreparedFunction(call, RuntimeChoice(None, []))
    unchanged = PreparedFunction(call, RuntimeChoice(None, []))
    with warnings.catch_warnings(action="error"):
        function.begin_map(items if is_known else [])
        unchanged.begin_map(items if is_known else [])
        function.call(items[0])
        unchanged.call(items[0])
        unchanged.call(items[-1])
    exec(change, vars(module))
    with pytest.warns(SandboxWarning, match="while the map ran"):
        function.call(items[-1], index=len(items) - 1)


def assert_only_the_change_warns_natively(call, items, module, change, *, is_known=True):
    function = NativeFunction(call)
    with warnings.catch_warnings(action="error"):
        function.expect(items if is_known else [])
        function.call(items[0])
        function.call(items[-1])
    exec(change, vars(module))
    with pytest.warns(SandboxWarning, match="while the map ran"):
        function.call(items[-1])


on_both_tiers = pytest.mark.parametrize(
    "check", [assert_only_the_change_warns, assert_only_the_change_warns_natively], ids=["sandbox", "native"]
)


@on_both_tiers
def test_a_module_that_a_later_item_names_is_watched(check, load):
    text = "import importlib, models\ndef call(name): return importlib.import_module(name).linear()"
    study = load(text, {"models.py": MODELS})
    check(study.call, [("",), ("models",)], study.models, "RATE = 5")


def test_a_name_is_watched_behind_any_number_of_strings(load):
    names = [f"W{number}" for number in range(300)]
    study = load(BY_NAME, {"models.py": "".join(f"{name} = [1]\n" for name in names)})
    labels = [f"label{number}".ljust(127, "x") for number in range(3000)]
    items = [({"model": name},) for name in labels + names]
    assert_only_the_change_warns(study.call, items, study.models, "W299.append(5)")


def test_a_function_is_watched_behind_any_number_of_others(load):
    study = load(STUDY + "".join(f"def f{number}(): pass\n" for number in range(300)))
    items = [([getattr(study, f"f{number}")],) for number in range(300)]
    assert_only_the_change_warns(study.call, [*items, ([study.rate],)], study, "RATE = 5")


@pytest.mark.parametrize(
    ("lookup", "strings", "change"),
    [
        ("getattr(models, a + b)", ("lin", "ear"), "RATE = 5"),
        ("getattr(import_module(a), b)", ("models", "WEIGHTS"), "WEIGHTS.append(5)"),
        ("getattr(import_module(a), b, 1)", ("models", "LATER"), "LATER = 5"),
        ("import_module(a).linear()", ("models", ""), "RATE = 5"),
    ],
)
def test_a_name_from_several_strings_is_watched(lookup, strings, change, load):
    text = f"import models\nfrom importlib import import_module\ndef call(a, b): return {lookup}"
    study = load(text, {"models.py": MODELS})
    others = [(strings[0], f"label{number}") for number in range(1100)]
    assert_only_the_change_warns(study.call, [("", ""), *others, strings], study.models, change)


@pytest.mark.parametrize("item", ["(lookup, 'WEIGHTS')", "(models, None)"])
def test_an_items_module_or_own_lookup_is_watched(item, load):
    text = f"""
    import models
    def lookup(name): return getattr(models, name)
    def call(first, name): return first(name) if name else first.WEIGHTS
    ITEMS = [(len, "other"), {item}]
    """
    study = load(text, {"models.py": MODELS})
    assert_only_the_change_warns(study.call, study.ITEMS, study.models, "WEIGHTS.append(5)")


def test_a_named_global_that_can_no_longer_be_sent_is_kept_or_warns(executor, load):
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
    with pytest.warns(SandboxWarning, match="models.RATE cannot be sent"):
        list(results)


@on_both_tiers
def test_each_function_of_one_decorator_is_watched(check, load):
    study = load(STUDY + "def wrap(function): return lambda: function()")
    items = [([study.wrap(study.settings)],), ([study.wrap(study.rate)],)]
    check(study.call, items, study, "RATE = 5")


@pytest.mark.parametrize("change", ["RATE = 5", "del RATE"])
def test_a_change_before_a_lazy_item_names_the_global_warns(change, load):
    study = load(BY_NAME, {"models.py": MODELS})
    items = [({"model": "other"},), ({"model": "RATE"},)]
    assert_only_the_change_warns(study.call, items, study.models, change, is_known=False)


@pytest.mark.parametrize(
    "lookup",
    ["getattr(models, 'OPTIONAL'.lower())()", "lookup()"],
)
@pytest.mark.filterwarnings("ignore:models.LATER cannot be sent")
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
import abc, argparse, collections, contextlib, dataclasses, enum, functools, logging, math, pathlib, re
from math import sin
import numpy as np
RATE, STEP, NESTED, OPTIONS = 1, sin, {"a": [[1], [2]]}, argparse.Namespace(rate=1)
ARRAY, LONG = np.zeros(3), list(range(5000))
LOG, WORD, HERE = logging.getLogger("study"), re.compile("a"), pathlib.PurePosixPath("a")
def undo(): LOG.setLevel(logging.NOTSET)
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
def much(): return RATE, STEP, NESTED, OPTIONS, LOG, WORD, HERE, PAIR, CONFIG, read(), helper(), math.pi
class Mode(enum.IntEnum): FAST = 1
class Bits(enum.Flag): ONE = 1
ROOT, HALF, LOWER, SEEN = np.sqrt, np.float64(0.5), {"a": str.lower}, collections.Counter()
def plain(): return Mode.FAST, Bits.ONE, ROOT, HALF, LOWER, SEEN
def default(nested=NESTED): return nested
class Model:
    __version__ = 1
    def __init__(self, nested=NESTED): self.nested = nested
@contextlib.contextmanager
def managed(rates=[1]): yield rates
def manage(): return managed
def optional():
    try: return RATE
    except NameError: return 0
Made = dataclasses.make_dataclass("Made", [])
def array(): return ARRAY
def long(): return LONG
def call(item): return item
def wrap(function): return lambda: function()
def deep(value, depth=20): return [deep(value, depth - 1)] if depth else value
"""


@pytest.mark.parametrize(
    "change",
    [
        "RATE = 5",
        "STEP = math.cos",
        "NESTED['a'][1][0] = 5",
        "NESTED['a'][0].append(NESTED['a'][1].pop())",
        "NESTED['b'] = NESTED.pop('a')",
        "OPTIONS.rate = 5",
        "PAIR.left.append(5)",
        "Colour.RED.value.append(5)",
        "CONFIG.sizes.append(5)",
        "Base.limit = 5",
        "Config.limit = 5",
        "Config.__call__ = call",
        "write(5)",
        "helper.__wrapped__.__defaults__[0][0] = 5",
        "helper = read",
        "helper.rate = 5",
        "LOG.setLevel(LOG.level + 1)",
    ],
)
@on_both_tiers
def test_a_change_before_a_lazy_item_reaches_it_warns(change, check, load):
    study = load(LATE)
    check(study.call, [(0,), (study.much,)], study, change, is_known=False)


@pytest.mark.parametrize(
    ("item", "is_known", "name"),
    [
        ("array", False, "ARRAY"),
        ("long", False, "LONG"),
        ("deep(much)", True, "Base"),
        ("deep(Base())", True, "Base"),
        ("wrap(wrap(long))", True, "LONG"),
        ("deep(default)", True, "default"),
        ("deep(Made())", True, "Made"),
    ],
)
def test_state_that_the_start_has_missed_is_never_silent(item, is_known, name, load):
    study = load(LATE)
    first = study.wrap(study.wrap(len)) if item.startswith("wrap") else 0
    items = [(first,), (eval(item, vars(study)),)]
    function = PreparedFunction(study.call, RuntimeChoice(None, []))
    function.begin_map(items if is_known else [])
    with warnings.catch_warnings(action="error"):
        function.call(items[0])
    with pytest.warns(SandboxWarning, match=f"lead to .*{name}.*cannot tell"):
        function.call(items[1], index=1)


@pytest.mark.parametrize(("depth", "is_known"), [(0, False), (20, True)])
def test_state_that_a_native_map_copies_late_is_never_silent(depth, is_known, load):
    study = load(LATE)
    items = [(0,), (study.deep(study.long, depth),)]
    function = NativeFunction(study.call)
    function.expect(items if is_known else [])
    function.call(items[0])
    with pytest.warns(SandboxWarning, match="lead to LONG.*cannot tell"):
        function.call(items[1])


@pytest.mark.parametrize("is_known", [True, False])
def test_what_the_first_unit_brings_is_watched(is_known, load):
    study = load(LATE)
    items = [(study.deep(study.array),)] * 2
    assert_only_the_change_warns(study.call, items, study, "ARRAY[1] = 5", is_known=is_known)


def test_a_unit_after_resumed_results_is_late_and_hides_no_later_change(load):
    study = load(LATE)
    function = PreparedFunction(study.call, RuntimeChoice(None, []))
    function.begin_map()
    with pytest.warns(SandboxWarning, match="cannot tell"):
        function.call([study.array], index=7)
    study.RATE = 5
    with pytest.warns(SandboxWarning, match="while the map ran.*RATE"):
        function.call([study.optional], index=8)


@pytest.mark.parametrize("change", ["RATE = 5", "del linear"])
def test_a_name_from_two_rare_strings_is_watched(change, load):
    study = load("import models\ndef call(a, b): return getattr(models, a + b)", {"models.py": MODELS})
    others = [(f"label{number}", f"label{number}") for number in range(1100)]
    items = [("lin", ""), *others, ("", "ear")]
    function = PreparedFunction(study.call, RuntimeChoice(None, []))
    function.begin_map(items)
    function.call(items[0])
    exec(change, vars(study.models))
    with pytest.warns(SandboxWarning, match="while the map ran"):
        function.call(("lin", "ear"), index=1)


def test_a_lazy_map_warns_of_the_value_that_its_later_call_returns(executor, load):
    study = load(STUDY)
    results = executor.map(study.call, [[int], [study.rate]], buffersize=1)
    study.RATE = 5
    with pytest.warns(SandboxWarning, match="while the map ran.*RATE"):
        assert list(results) == [0, 5]


@pytest.mark.parametrize(
    ("item", "change"),
    [
        ("plain", "SEEN['a'] += 1"),
        ("default", "NESTED.clear()"),
        ("Model", "NESTED.clear()"),
        ("Model", "Model.__version__ = 5"),
        ("manage", "managed.__wrapped__.__defaults__[0].append(5)"),
        ("optional", "del RATE"),
    ],
)
@on_both_tiers
def test_a_lazy_items_defaults_and_special_attributes_are_watched(item, change, check, load):
    study = load(LATE)
    check(study.call, [(0,), (getattr(study, item),)], study, change, is_known=False)


@on_both_tiers
def test_closures_of_one_definition_warn_only_of_a_change(check, load):
    study = load(LATE)
    items = [(study.wrap(study.Model()),), (study.wrap(study.Config()),)]
    check(study.call, items, study, "Base.limit = 5")


@pytest.mark.parametrize(("is_known", "is_first"), [(True, True), (False, True), (False, False)])
def test_a_deletion_in_a_module_that_is_an_item_warns(is_known, is_first, load):
    study = load("import models\ndef call(item): return getattr(item, 'RATE', 0)", {"models.py": MODELS})
    items = [(study.models if is_first else 0,), (study.models,)]
    assert_only_the_change_warns(study.call, items, study.models, "del RATE", is_known=is_known)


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
