"""A call sees the state that the script has at submit. Any warning fails these tests."""

import decimal

import joblib
import pytest

import noria.joblib  # noqa: F401
from noria import LocalExecutor, SandboxWarning
from noria.functions.captured import capture

pytestmark = pytest.mark.slow

MODELS = {
    "zoo/__init__.py": "",
    "zoo/models.py": """
        TOKEN, RATE = "a secret", 1
        def fit_line(): return RATE
        def fit_tree(): return 2 * RATE
        def upload(): return TOKEN
        """,
}
PLAIN = {
    "argv": "import sys\ndef call(): return sys.argv[1:]",
    "argparse": """
        import argparse
        def call():
            parser = argparse.ArgumentParser()
            parser.add_argument("--rate", type=int, default=1)
            return parser.parse_args().rate
        """,
    "a logger's parent": """
        import logging
        logging.getLogger("lab").setLevel(5)
        log = logging.getLogger("lab.inner")
        def call(): return log.getEffectiveLevel()
        def undo(): logging.getLogger("lab").setLevel(0)
        """,
    "a logger that only the call asks for": """
        import logging
        logging.getLogger("lab").setLevel(5)
        def call(): return logging.getLogger("lab.never.seen").getEffectiveLevel()
        def undo(): logging.getLogger("lab").setLevel(0)
        """,
    "disabled logging": """
        import logging
        logging.disable(logging.ERROR)
        def call(): return logging.getLogger().isEnabledFor(logging.ERROR)
        def undo(): logging.disable(0)
        """,
    "caches of each kind": """
        from functools import lru_cache
        RATE = 1
        def scaled(x, *rest, y=0): return RATE
        caches = [lru_cache(size, typed)(scaled) for size in (None, 3) for typed in (False, True)]
        def call(): return [(f(1), f(1.5, "a"), f((2,), y=3)) for f in caches]
        call()
        RATE = 2
        """,
    "a cached object that was changed": """
        import functools
        @functools.cache
        def settings(): return {"rate": 1}
        settings()["rate"] = 5
        def call(): return settings()
        """,
    "a cached method": """
        import functools
        class Model:
            rate = 1
            @functools.cache
            def first(self): return self.rate
        model, other = Model(), Model()
        model.first(), other.first()
        model.rate = 5
        def call(): return model.first()
        """,
    "a cache with a closure": """
        import functools
        def make(items):
            @functools.cache
            def size(): return len(items)
            size()
            items.append(1)
            return size
        call = make([])
        """,
    "an object that holds its own methods": """
        import functools
        class Scaler:
            def __init__(self):
                self.rate, self.scale = 2, functools.cache(self.scale)
                self.others = [self.shift, functools.partial(Scaler.scale, self)]
            def scale(self, x): return self.rate * x
            def shift(self, x): return self.rate + x
        scaler = Scaler()
        cached = scaler.scale
        scaler.rate = 5
        def call(): return cached(1), cached is scaler.scale, [one(1) for one in scaler.others]
        """,
    "an attribute that a function has set": """
        import string
        def prepare(): string.added = "yes"
        [prepare][0]()
        def call(): return getattr(string, "added", "no")
        def undo(): del string.added
        """,
    "a patched function that wraps the original": """
        import colorsys
        original = colorsys.rgb_to_yiq
        vars(colorsys).update(rgb_to_yiq=lambda *given: original(*given)[0] + 1)
        def call(): return colorsys.rgb_to_yiq(0, 0, 0)
        def undo(): vars(colorsys).update(rgb_to_yiq=original)
        """,
    "a patched method that only the library calls": """
        import textwrap
        from unittest import mock
        patcher = mock.patch.object(textwrap.TextWrapper, "wrap")
        patcher.start()
        textwrap.TextWrapper.wrap = lambda self, text: [text.upper()]
        def call(): return textwrap.fill("tea")
        def undo(): patcher.stop()
        """,
    "a new builtin": """
        import builtins
        builtins.RATE = 5
        def call(): return RATE
        def undo(): del builtins.RATE
        """,
    "the recursion limit": """
        import sys
        before = sys.getrecursionlimit()
        sys.setrecursionlimit(5000)
        def call(n=2000): return n and 1 + call(n - 1)
        def undo(): sys.setrecursionlimit(before)
        """,
    "the limit of digits": """
        import sys
        sys.set_int_max_str_digits(0)
        def call(): return len(str(10**5000))
        def undo(): sys.set_int_max_str_digits(4300)
        """,
    "a context variable": """
        import contextvars
        rate = contextvars.ContextVar("rate", default=1)
        rate.set(5)
        def call(): return rate.get()
        """,
    "a name from a default": """
        import zoo.models
        zoo.models.RATE = 5
        def call(kind="tree"): return getattr(zoo.models, f"fit_{kind}")()
        """,
    "a name in another case": "RATE = 5\ndef call(name='rate'): return globals()[name.upper()]",
    "a weak reference whose owner is not sent": """
        import weakref
        class Model: rate = 5
        owner = Model()
        models = weakref.WeakValueDictionary(a=owner)
        def call(): return models["a"].rate
        """,
    "a module's own __getattr__": """
        import sys
        def __getattr__(name):
            if name == "lazy": return 5
            raise AttributeError(name)
        def call(): return sys.modules[__name__].lazy
        """,
    "a module from its parts": """
        import importlib, zoo.models
        zoo.models.RATE = 5
        KIND = "models"
        def call(): return importlib.import_module(f"zoo.{KIND}").fit_line()
        """,
    "a variable that only the call sets": """
        import os
        def call(name="PATH"):
            before = os.environ["ONLY_HERE"] = "1"
            return os.environ.pop("only_here".upper()), os.getenv("NOBODY_HAS_" + name)
        """,
    "a seed that the call does not need": """
        import random
        state = random.getstate()
        random.seed(1)
        def call(): return random.Random(2).random()
        def undo(): random.setstate(state)
        """,
    "an object that answers every name": """
        class Settings:
            def __getattr__(self, name): raise KeyError(name)
            def __call__(self): return 5
        class Tree(dict):
            def __getattr__(self, name): return self.setdefault(name, Tree())
        class Holder:
            settings, tree = Settings(), Tree(a=1)
        def call(): return Holder.settings(), dict(Holder.tree)
        """,
}
SCIENTIFIC = {
    "NumPy's print options": """
        import numpy as np
        np.set_printoptions(precision=2)
        def call(): return f"{np.array([1 / 3])}"
        def undo(): np.set_printoptions(precision=8)
        """,
    "pandas' options": """
        import pandas as pd
        pd.options.display.float_format = "{:.1f}".format
        table = pd.Series([1 / 3])
        def call(): return table.to_string()
        def undo(): pd.reset_option("display.float_format")
        """,
    "scikit-learn's configuration": """
        from sklearn import preprocessing, set_config
        set_config(transform_output="pandas")
        def call(): return type(preprocessing.StandardScaler().fit_transform([[1], [2]])).__name__
        def undo(): set_config(transform_output="default")
        """,
    "a pipeline with a cache": """
        import pathlib
        from sklearn import dummy, pipeline, preprocessing
        folder = str(pathlib.Path(__file__).parent / "cache")
        model = pipeline.make_pipeline(preprocessing.StandardScaler(), dummy.DummyRegressor(), memory=folder)
        def call():
            try:
                return model.fit([[1], [2]], [1, 3]).predict([[0]]).tolist()
            except OSError:
                return "failed"
        """,
}


@pytest.mark.long
@pytest.mark.parametrize("name", PLAIN)
def test_a_call_gives_the_scripts_result(name, sandbox, load):
    study = load(PLAIN[name], MODELS)
    assert sandbox.submit(study.call).result() == study.call()


@pytest.mark.parametrize("name", SCIENTIFIC)
def test_a_scientific_call_gives_the_scripts_result(name, sandbox, load, science):
    study = load(SCIENTIFIC[name])
    assert sandbox.submit(study.call).result() == study.call()


def test_an_argument_names_the_function_and_nothing_else_is_sent(sandbox, load):
    study = load("from zoo import models\ndef call(name): return getattr(models, name)()", MODELS)
    assert list(sandbox.map(study.call, ["fit_line", "fit_tree"])) == [1, 2]
    assert b"a secret" not in capture(study.call).call(("fit_tree",)).archive


def test_the_command_line_is_sent_only_to_its_readers_and_without_the_folder(load, tmp_path):
    study = load("import sys\ndef reads(): return sys.argv\ndef other(): return sys.byteorder")
    assert b"--rate" not in capture(study.other).part
    assert b"--rate" in capture(study.reads).part
    assert str(tmp_path).encode() not in capture(study.reads).part


def test_joblibs_later_tasks_have_the_callers_context(sandbox, load):
    study = load("import decimal\ndef call(): return decimal.getcontext().prec")
    with decimal.localcontext(prec=5), joblib.parallel_config(backend="noria", executor=sandbox):
        parallel = joblib.Parallel(pre_dispatch=1, batch_size=1)
        assert parallel(joblib.delayed(study.call)() for _ in range(4)) == [5] * 4


def test_the_log_has_the_lines_of_the_scripts_level(sandbox, load, caplog):
    study = load("import logging\ndef call(): logging.getLogger(__name__).info('epoch 1')")
    caplog.set_level("INFO")
    future = sandbox.submit(study.call)
    future.result()
    assert future.log == "epoch 1\n"


def test_a_function_that_an_edit_has_only_moved_is_sent(sandbox, load, tmp_path):
    study = load("RATE = 1\ndef call(): return RATE\n")
    (tmp_path / "study.py").write_text("# A remark.\nRATE = 2\ndef call(): return RATE\n")
    assert sandbox.submit(study.call).result() == 1


def test_a_subclass_of_a_table_returns_with_its_metadata(sandbox, load, science):
    study = load("""
        import pandas as pd
        class Readings(pd.DataFrame):
            _metadata = ["station"]
            _constructor = property(lambda self: Readings)
        class Levels(pd.Series):
            pass
        def call(table): return [table[table["level"] > 0], Levels([1], name="a")]
        """)
    table = study.Readings({"level": [-1, 2]})
    table.station, table.attrs["unit"] = "north", "m"
    for got, levels in sandbox.map(study.call, [table, table], chunksize=2):
        assert (type(got), got.station, got.attrs) == (study.Readings, "north", {"unit": "m"})
        assert got.equals(study.call(table)[0])
        assert (type(levels), levels.name, levels.tolist()) == (study.Levels, "a", [1])


LAB = {
    "lab/__init__.py": "",
    "lab/prices.txt": "tea",
    "lab/late.py": "from lab.core import OTHER",
    "lab/core.py": """
        import os, pathlib, threading
        from importlib import resources
        SCALE, OTHER, LOCK = 1, 1, threading.Lock()
        FILE, FOLDER = pathlib.Path(__file__).with_name("prices.txt"), os.path.dirname(__file__)
        def facts():
            found = resources.files("lab").joinpath("prices.txt").read_text()
            return SCALE, FILE.read_text(), found, os.path.exists(FOLDER + "/prices.txt")
        """,
}


@pytest.mark.long
def test_a_named_package_keeps_its_state_and_its_files(load):
    study = load(
        """
        import importlib
        from lab import core
        vars(core).update(SCALE=7, OTHER=8)
        def call(): return core.facts()
        def late(): return importlib.import_module("LAB.LATE".lower()).OTHER, vars(core)["ELACS"[::-1]]
        """,
        LAB,
    )
    with LocalExecutor(1, packages=["lab"]) as executor:
        assert executor.submit(study.call).result() == (7, "tea", "tea", True)
        assert executor.submit(study.late).result() == (8, 7)


def test_a_redefined_class_returns_as_itself(sandbox, load):
    study = load("class Point: x = 1\nold = Point()\nclass Point: x = 2\ndef call(p): return p, Point()")
    old, new = sandbox.submit(study.call, study.old).result()
    assert (type(old), type(new)) == (type(study.old), study.Point)


def test_a_method_that_no_code_names_does_not_bring_the_command_line(sandbox, load):
    study = load("""
        import sys
        class Options:
            def __init__(self): self.count = len(sys.argv)
            def parse(self): return sys.argv[1:]
        def plain(options): return options.count
        def parsed(options): return options.parse()
        def hidden(options): return type(options)().count
        """)
    options = study.Options()
    assert b"--rate" not in capture(study.plain).call([options]).archive
    assert sandbox.submit(study.parsed, options).result() == ["--rate", "7"]
    assert sandbox.submit(options.parse).result() == ["--rate", "7"]
    with pytest.raises(SandboxWarning, match=r"sys\.argv.*allow="):
        sandbox.submit(study.hidden, options).result()


@pytest.mark.long
def test_a_whole_package_does_not_bring_a_secret(load, monkeypatch):
    monkeypatch.setenv("LAB_TOKEN", "open sesame")
    files = {"lab/__init__.py": "import os\nTOKEN = os.getenv('LAB_TOKEN')\nRATE = 2"}
    study = load("import lab, pickle\ndef call(): return pickle.loads(pickle.dumps(lab.RATE))", files)
    with LocalExecutor(1, packages=["lab"]) as executor:
        with pytest.warns(SandboxWarning, match="afresh.*LAB_TOKEN"):
            captured = executor._backend.sandbox.choice.capture(study.call)
        assert b"sesame" not in captured.part
