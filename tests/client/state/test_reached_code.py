"""The warnings about a call's code cover all of it, in whatever way the call reaches a helper."""

import warnings
from pathlib import Path

import pytest

from noria import LocalExecutor, Pool, SandboxWarning
from noria.client.maps.reading import read_all

pytestmark = pytest.mark.slow

HEAD = """
import dataclasses, functools, os
RATE = 1
def leaf(): return RATE or os.path.getctime("data.txt")
"""
STEPS = "class M:\n def run(self, n): return self.step()\n def step(self): return leaf()\n"
SHAPES = {
    "helper": "def work(n): return leaf()",
    "method": STEPS + "def work(n): return M().step()",
    "method of a method": STEPS + "def work(n): return M().run(n)",
    "bound method": STEPS + "work = M().run",
    "__init__": STEPS + " def __init__(self): self.v = self.step()\ndef work(n): return M().v",
    "__getitem__": "class D:\n def __getitem__(self, n): return leaf()\nX = D()\ndef work(n): return X[0]",
    "__post_init__": "@dataclasses.dataclass\nclass C:\n def __post_init__(self): self.v = leaf()\n"
    "def work(n): return C().v",
    "property": "class M:\n @property\n def v(self): return leaf()\ndef work(n): return M().v",
    "cached_property": "class M:\n @functools.cached_property\n def v(self): return leaf()\n"
    "def work(n): return M().v",
    "cache": "@functools.cache\ndef get(): return leaf()\ndef work(n): return get()",
    "3rd entry": "T = {0: int, 1: int, 2: leaf}\ndef work(n): return T[2]()",
    "17th entry": "T = dict.fromkeys(range(16), int) | {16: leaf}\ndef work(n): return T[16]()",
}
each_shape = pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES)
CHANGED = "variable RATE that leaf reads has changed"


@each_shape
def test_a_pool_warns_of_a_changed_global(shape, executor, load):
    study = load(HEAD + shape)
    with Pool(executor=executor) as pool:
        study.RATE = 5
        with pytest.warns(SandboxWarning, match=CHANGED):
            assert pool.map(study.work, [0]) == [5]


@pytest.mark.parametrize(("line", "shape"), list(enumerate(SHAPES.values())), ids=SHAPES)
def test_a_call_does_not_silently_use_the_times_of_files(line, shape, executor, load, tmp_path, monkeypatch):
    # An executor warns only once of equal code on the same line.
    study = load("\n" * 20 * line + HEAD + shape)
    monkeypatch.chdir(tmp_path)
    Path("data.txt").touch()
    if isinstance(executor, LocalExecutor):
        study.RATE = 0
        # The shared executor keeps the current folder of its first call.
        with LocalExecutor() as own, pytest.raises(SandboxWarning, match="uses the time of a sent file"):
            own.submit(study.work, Path("data.txt")).result()
    else:
        with pytest.warns(SandboxWarning, match="uses getctime"):
            assert executor.submit(study.work, Path("data.txt")).result() == 1


@each_shape
def test_a_generator_of_items_that_changes_a_global_warns(shape, load):
    study = load(HEAD + shape)
    with warnings.catch_warnings(action="error"):
        read_all(study.work, [iter([0])])
    with pytest.warns(SandboxWarning, match="producing the items"):
        read_all(study.work, [(setattr(study, "RATE", rate) for rate in (2, 3))])


@pytest.mark.parametrize(
    "run",
    [
        lambda pool, study: pool.apply(study.call, kwds={"item": study.leaf}),
        lambda pool, study: pool.map(study.call, [int, study.leaf])[1],
        lambda pool, study: list(pool.imap(study.call, iter([int, study.leaf])))[1],
    ],
    ids=["keyword", "later item", "lazy item"],
)
def test_a_pool_checks_the_code_of_every_argument(run, executor, load):
    study = load(HEAD + "def call(item): return item()")
    with Pool(executor=executor) as pool:
        study.RATE = 5
        with pytest.warns(SandboxWarning, match=CHANGED):
            assert run(pool, study) == 5


def test_a_setter_that_only_the_script_calls_hides_no_change(executor, load):
    model = load(HEAD + STEPS + " def tune(self):\n  global RATE\n  RATE = 5").M()
    with Pool(executor=executor) as pool:
        model.tune()
        with pytest.warns(SandboxWarning, match=CHANGED):
            assert pool.map(model.run, [0]) == [5]


def test_the_code_of_an_earlier_call_causes_no_warning(executor, load):
    study = load(HEAD + "def other(): return 0")
    with Pool(executor=executor) as pool, warnings.catch_warnings(action="error"):
        assert pool.apply(study.leaf) == 1
        study.RATE = 5
        assert pool.apply(study.other) == 0


@pytest.mark.filterwarnings("ignore:.*cannot be copied")
@pytest.mark.parametrize("executor", ["native"], indirect=True)
def test_the_code_of_a_module_that_a_jail_imports_again_counts(executor, load):
    study = load(HEAD + STEPS + "ROWS = (n for n in ())\ndef work(n): return ROWS and M().run(n)")
    with Pool(executor=executor) as pool:
        study.RATE = 5
        with pytest.warns(SandboxWarning, match=CHANGED):
            assert pool.map(study.work, [0]) == [5]
