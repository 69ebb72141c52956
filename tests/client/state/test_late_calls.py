"""The later calls of a map or of joblib, which other threads encode, see the caller's state."""

import time
from concurrent.futures import ThreadPoolExecutor

import joblib
import pytest

import noria.joblib  # noqa: F401
from noria import LocalExecutor, NativeExecutor, SandboxWarning
from noria.functions.capture.state.callers import in_this_context
from noria.functions.captured import capture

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


KINDS = """
import importlib, math, random, time, models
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
TABLE = bytes([1]) * (2 << 20)
class Large:
    def __call__(self): return TABLE[0]
def local():
    class Local:
        def __call__(self): return RATE
    return Local()
def nested(depth): return [nested(depth - 1)] if depth else rate
def innermost(item): return innermost(item[0]) if type(item) is list else item()
def by_module(module): return 0 if module is math else module.RATE
def by_import(name): return by_module(importlib.import_module(name))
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
        ("by_call", "[int] * 9 + [Large()]", "TABLE = bytes([5])"),
        ("by_call", "[int] * 9 + [local()]", "RATE = 5"),
        ("innermost", "[int] * 9 + [nested(20)]", "RATE = 5"),
        ("by_module", "[math] * 9 + [models]", "models.RATE = 5"),
        ("by_import", "['math'] * 9 + ['models']", "models.RATE = 5"),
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
def test_a_global_of_the_items_that_needs_a_file_is_copied_too(sandbox, load):
    study = load(KINDS.replace("2 << 20", "70 << 20"), {"models.py": MODELS})
    results = sandbox.map(study.by_call, [study.Large()] * 3, chunksize=2)
    study.TABLE = bytes([5])
    assert list(results) == [1, 1, 1]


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


def test_a_lazy_item_sees_the_globals_that_only_it_leads_to_as_a_submitted_call_would(executor, load):
    study = load(STUDY.replace("RATE", "LAZY"))
    results = executor.map(study.call, [[int], [study.rate]], chunksize=1, buffersize=1)
    study.LAZY = 5
    assert list(results) == [0, 5]
