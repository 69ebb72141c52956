"""The later calls of a map or of joblib, which other threads encode, see the caller's state."""

import copy
import warnings
from concurrent.futures import ThreadPoolExecutor

import joblib
import pytest

import noria.joblib  # noqa: F401
from noria import SandboxWarning
from noria.client.calls import PreparedFunction
from noria.client.runtime_choice import RuntimeChoice
from noria.work.capture.state.callers import in_this_context
from noria.work.functions import capture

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
def test_only_the_last_items_read_the_callers_thread(chunksize, sandbox, load):
    study = load(STUDY)
    items = [[int]] * 20 + [[study.settings]] * 2
    assert list(sandbox.map(study.call, items, chunksize=chunksize))[20:] == [(5, 5)] * 2


def test_joblibs_tasks_read_the_callers_thread(sandbox, load):
    study = load(STUDY)
    with joblib.parallel_config(backend="noria", executor=sandbox):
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


def test_a_named_global_that_can_no_longer_be_sent_warns(sandbox, load):
    text = """
    import models
    def call(name):
        try: return getattr(models, name)
        except AttributeError: return 0
    """
    study = load(text, {"models.py": MODELS})
    results = sandbox.map(study.call, ["RATE"] * 3, buffersize=1)
    study.models.RATE = (each for each in ())
    with pytest.warns(SandboxWarning, match="models.RATE cannot be sent"):
        list(results)


def test_each_function_of_one_decorator_is_watched(load):
    study = load(STUDY + "def wrap(function): return lambda: function()")
    items = [([study.wrap(study.settings)],), ([study.wrap(study.rate)],)]
    assert_only_the_change_warns(study.call, items, study, "RATE = 5")


def test_an_assignment_before_a_lazy_item_names_the_global_warns(load):
    study = load(BY_NAME, {"models.py": MODELS})
    items = [({"model": "other"},), ({"model": "RATE"},)]
    assert_only_the_change_warns(study.call, items, study.models, "RATE = 5", is_known=False)


@pytest.mark.parametrize(
    "lookup",
    ["getattr(models, 'OPTIONAL'.lower())()", "lookup()"],
)
@pytest.mark.filterwarnings("ignore:models.LATER cannot be sent")
def test_a_global_that_appears_during_a_map_stays_absent(lookup, sandbox, load):
    study = load(f"{OR_DEFAULT}def call(_): return {lookup}", {"models.py": MODELS})
    results = sandbox.map(study.call, range(3), buffersize=1)
    study.models.LATER = 5
    assert list(results) == [1, 1, 1]


def test_a_submodule_that_an_argument_imports_is_not_absent(sandbox, load):
    text = """
    import plugins
    NAME = "extra"
    def prepare(): import plugins.extra
    def call(first): return first() or getattr(plugins, NAME).run()
    """
    study = load(text, {"plugins/__init__.py": "", "plugins/extra.py": "def run(): return 7"})
    assert sandbox.submit(study.call, study.prepare).result() == 7
