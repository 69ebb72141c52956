"""Cells as people write them, in a real Jupyter kernel. Each tier has one kernel and one executor."""

from textwrap import dedent

import pytest

from tests.calls.kernel import running_kernel
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail

pytestmark = pytest.mark.long

CELL_SECONDS = 90
EXECUTORS = {"sandbox": "noria.LocalExecutor(1)", "native": "noria.NativeExecutor.local(1)"}
ENDLESS = """
def endless(item):
    while True:
        pass
"""
LIVE_MODULE = """
%%writefile live.py
class Model:
    def score(self):
        return {score}
def bonus():
    return {bonus}
"""


def story(*cells, call, result):
    """Cells, and the arguments of a `submit` that must then give what the notebook itself computes."""
    return cells, call, result


STORIES = {
    "import and use in one cell": story(
        """
        import math
        from statistics import mean
        def root(x):
            return math.sqrt(mean([x, x]))
        """,
        call="root, 16",
        result=4.0,
    ),
    "import and lambda in one cell": story(
        "import math\nfloor = lambda x: math.floor(x); other = lambda x: math.ceil(x)",
        call="floor, 2.5",
        result=2,
    ),
    "definition and last expression": story(
        "def half(x):\n    return x / 2\nhalf(1)", call="half, 3", result=1.5
    ),
    "top-level await": story(
        """
        import asyncio
        OFFSET = await asyncio.sleep(0, 7)
        def shifted(x):
            return x + OFFSET
        """,
        call="shifted, 1",
        result=8,
    ),
    "indented definitions": story(
        """
        import contextlib, math
        if True:
            with contextlib.nullcontext(3) as base:
                def power(x):
                    return math.pow(base, x)
        """,
        call="power, 2",
        result=9.0,
    ),
    "decorated definitions": story(
        """
        import dataclasses, functools
        @dataclasses.dataclass
        class Box:
            size: int = 2
        @functools.cache
        def volume(n):
            return dataclasses.replace(Box(), size=n).size ** 3
        """,
        call="volume, 3",
        result=27,
    ),
    "pasted prompts": story(">>> def pasted(x):\n...     return x + 1", call="pasted, 1", result=2),
    "future import in an earlier cell": story(
        "from __future__ import annotations",
        "def typed(x: Undefined) -> int:\n    return x + 2",
        call="typed, 1",
        result=3,
    ),
    "earlier output": story(
        "40 + 2", "answer = _\ndef recall(x):\n    return answer", call="recall, 0", result=42
    ),
    "redefined helper": story(
        "def inner(x):\n    return x + 1",
        "def outer(x):\n    return inner(x) * 10",
        "executor.submit(outer, 1).result()",
        "def inner(x):\n    return x + 2",
        call="outer, 1",
        result=30,
    ),
    "changed global": story(
        "RATE = 1\ndef scaled(x):\n    return x * RATE",
        "executor.submit(scaled, 1).result()",
        "RATE = 5",
        call="scaled, 2",
        result=10,
    ),
    "old and new function": story(
        "def version(x):\n    return 1",
        "first = version",
        "def version(x):\n    return 2",
        call="lambda x: (first(x), version(x)), 0",
        result=(1, 2),
    ),
    "old object of a redefined class": story(
        "class Model:\n    def score(self):\n        return 1\nold = Model()",
        "executor.submit(old.score).result()",
        "class Model:\n    def score(self):\n        return 2",
        "def scores(model):\n    return model.score(), Model().score(), isinstance(model, Model)",
        call="scores, old",
        result=(1, 2, False),
    ),
    "the same cell twice": story(
        "import enum\nclass Mode(enum.Enum):\n    FAST = 1",
        "earlier = Mode.FAST",
        "import enum\nclass Mode(enum.Enum):\n    FAST = 1",
        call="lambda mode: (mode is Mode.FAST, mode.value), earlier",
        result=(False, 1),
    ),
    "reload": story(
        "%%writefile reloaded.py\ndef value(x):\n    return 1",
        "import importlib, reloaded\nexecutor.submit(reloaded.value, 0).result()",
        "%%writefile reloaded.py\ndef value(x):\n    return 22",
        "importlib.reload(reloaded)",
        call="reloaded.value, 0",
        result=22,
    ),
    "name from before a reload": story(
        "%%writefile stale.py\nBASE = 1\ndef value(x):\n    return BASE + 1",
        "import importlib, stale\nfrom stale import value as old_value",
        "executor.submit(old_value, 0).result()",
        "%%writefile stale.py\nBASE = 10\ndef value(x):\n    return BASE + 2",
        "importlib.reload(stale)",
        call="lambda x: (old_value(x), stale.value(x)), 0",
        result=(11, 12),
    ),
    "autoreload": story(
        "%load_ext autoreload\n%autoreload 2",
        LIVE_MODULE.format(score=1, bonus=1),
        "from live import Model as Live, bonus\nmodel = Live()",
        "def total(model):\n    return model.score() + bonus()\nexecutor.submit(total, model).result()",
        LIVE_MODULE.format(score=20, bonus=300),
        "%autoreload 0",
        call="total, model",
        result=320,
    ),
    "%%time": story(
        "%%time\nimport math\ndef timed(x):\n    return math.factorial(x)", call="timed, 4", result=24
    ),
    "%time": story("%time double = lambda x: 2 * x", call="double, 4", result=8),
    "%%capture": story(
        "%%capture\nimport math\ndef quiet(x):\n    return math.gcd(x, 6)", call="quiet, 4", result=2
    ),
    "magics beside a definition": story(
        "%env SIZE=3\n!true\nimport os\nSIZE = int(os.environ['SIZE'])\ndef sized(x):\n    return x * SIZE",
        call="sized, 2",
        result=6,
    ),
    "%run": story(
        "%%writefile setup_run.py\nimport sys\nSTEP = int(sys.argv[1])\ndef stepped(x):\n    return x + STEP",
        "%run setup_run.py 5",
        "STEP = 100  # The function keeps the globals of its script.",
        call="stepped, 1",
        result=6,
    ),
    "%run -i": story(
        "%%writefile shared_run.py\ndef widened(x):\n    return x + WIDTH",
        "%run -i shared_run.py",
        "WIDTH = 100",
        call="widened, 1",
        result=101,
    ),
    "%cd": story(
        "%%writefile left_behind.py\ndef lines(path):\n    return path.read_text().split()",
        "import left_behind, pathlib\n%mkdir deeper\n%cd deeper",
        "%%writefile words.txt\nto be",
        call="left_behind.lines, pathlib.Path('words.txt')",
        result=["to", "be"],
    ),
}


@pytest.fixture(scope="module", params=EXECUTORS)
def tier(request):
    python_runtime()
    if request.param == "native":
        require_jail()
    return request.param


@pytest.fixture(scope="module")
def shared_kernel(tier, tmp_path_factory):
    with running_kernel(tmp_path_factory.mktemp("notebook"), CELL_SECONDS) as kernel:
        kernel.run(f"import noria, operator\nexecutor = {EXECUTORS[tier]}")
        yield kernel
        kernel.run("executor.shutdown(stop_running=True)")


@pytest.fixture
def kernel(shared_kernel):
    shared_kernel.run(f"%cd {shared_kernel.folder}")
    return shared_kernel


@pytest.mark.parametrize("name", STORIES)
def test_a_call_computes_what_the_notebook_computes(kernel, name):
    cells, call, result = STORIES[name]
    for cell in cells:
        kernel.run(cell)
    there = kernel.output(f"executor.submit({call}).result()")
    assert kernel.run(f"operator.call({call})") == repr(result)
    assert there.value == repr(result), there.traceback
    assert ".py:" not in there.printed, "the call has warned"


def test_an_edit_without_a_reload_never_reaches_a_call(kernel, tier):
    kernel.run("%%writefile edited.py\ndef value():\n    return 1")
    kernel.run("import edited")
    kernel.run("%%writefile edited.py\ndef value():\n    return 22")
    output = kernel.output("executor.submit(edited.value).result()")
    # The sandbox needs the source of the loaded code.
    assert (output.value, output.error) == {"native": ("1", ""), "sandbox": ("", "CannotTravel")}[tier]


@pytest.mark.parametrize("magic", ["%time ", "%%time\n", "%%capture\n"])
def test_a_magic_may_submit(kernel, magic):
    kernel.run(f"{magic}squares = list(executor.map(lambda x: x * x, range(4)))")
    assert kernel.run("globals().pop('squares')") == "[0, 1, 4, 9]"


def test_a_cell_may_await_a_call(kernel):
    cell = """
        import asyncio
        def cube(x):
            return x**3
        await asyncio.wrap_future(executor.submit(cube, 3))
    """
    assert kernel.run(cell) == "27"


def test_a_result_has_the_class_that_was_sent(kernel):
    kernel.run("class Point:\n    x = 1\npoint = Point()")
    kernel.run("class Point:\n    x = 2")
    kernel.run("old, new = executor.submit(lambda point: (point, Point()), point).result()")
    assert kernel.run("type(old) is type(point), type(new) is Point") == "(True, True)"


def test_a_variable_of_the_notebook_fails_the_call_that_reads_it(kernel):
    kernel.run("%env TRAINING_MODE=fast")
    kernel.run("import os\ndef mode():\n    return os.environ.get('TRAINING_MODE', 'slow')")
    output = kernel.output("executor.submit(mode).result()")
    assert output.error == "SandboxWarning"
    assert "TRAINING_MODE" in output.traceback


def test_a_traceback_shows_the_failing_line_and_its_cell(kernel):
    kernel.run("def ratio(x):\n    denominator = x - 1\n    return x / denominator")
    number = kernel.run("len(In) - 2")
    output = kernel.output("executor.submit(ratio, 1).result()")
    assert output.error == "ZeroDivisionError"
    assert "return x / denominator" in output.traceback
    assert f"In[{number}]" in output.traceback


def test_an_interrupt_stops_a_map(kernel):
    kernel.run(ENDLESS)
    output = kernel.output(when_waiting("list(executor.map(endless, range(3)))"), interrupt_after="waiting")
    assert output.error == "KeyboardInterrupt"
    assert kernel.run("executor.submit(abs, -1).result(60)") == "1"


def test_the_next_cell_works_after_an_interrupt_of_result(kernel):
    kernel.run(ENDLESS)
    kernel.run("future = executor.submit(endless, 0)")
    output = kernel.output(when_waiting("future.result()"), interrupt_after="waiting")
    assert output.error == "KeyboardInterrupt"
    assert kernel.run("future.stop()") == "True"
    assert kernel.run("executor.submit(abs, -1).result(60)") == "1"


def when_waiting(statement):
    """Return a cell that prints "waiting" as soon as its statement waits for a result."""
    return dedent(f"""
        import sys, threading, time, traceback
        def watch(thread=threading.get_ident()):
            while True:
                stack = traceback.walk_stack(sys._current_frames()[thread])
                names = [frame.f_code.co_name for frame, _ in stack]
                if names[0] == "wait" and "start" not in names[:3]:
                    return print("waiting", flush=True)
                time.sleep(0.01)
        threading.Thread(target=watch, daemon=True).start()
        {statement}
    """)
