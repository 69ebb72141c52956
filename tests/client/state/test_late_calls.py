"""The later calls of a map or of joblib, which other threads encode, see the caller's state."""

import copy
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
