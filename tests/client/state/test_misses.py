"""State that stays behind is named by a warning or an error."""

import warnings

import pytest

from noria import CannotTravel, LocalExecutor, SandboxWarning
from noria.functions.capture.state.survey import CaptureOptions
from noria.functions.captured import capture
from noria.functions.results.misses import UnsentState
from noria.primitives.differences import Allowed

pytestmark = pytest.mark.slow

CONFIG = {"config.py": "RATE = 5\ndef load(): return 1", "plugin.py": ""}
FAILING = {
    "import os\ndef call(): return os.environ.get('STUDY_LEVEL')": 'env={"STUDY_LEVEL"',
    "import os\ndef call(): return 'study_level'.upper() in os.environ": "STUDY_LEVEL",
    "from os import getenv as get\ndef call(): return get('STUDY_LEVEL')": "STUDY_LEVEL",
    "import os\ndef call(): return os.path.expandvars('$STUDY_LEVEL')": "STUDY_LEVEL",
    "import os\ndef call(): return [key for key in os.environ if 'STUDY' in key]": "listed the environment",
    "import os\ndef call(): return [os.getenv(f'A{n}') for n in range(99)]": "more absent variables",
    "import argparse\ndef call(words=None): return argparse.ArgumentParser().parse_args(words) and 1": "argv",
    "import config\ndef get(owner): return getattr(owner, 'ETAR'[::-1], 1)\ndef call(): return get(config)": (
        "config.RATE"
    ),
    "import config\ndef call(): return getattr(config, 'ETAR'[::-1], 1)": "config.RATE",
    "import config\ndef call(): return hasattr(config, 'ETAR'[::-1])": "config.RATE",
    "import config\ndef call(): return len(config.__dict__)": "listed the module config",
    "RATE = 5\ndef call():\n try: return globals()['ETAR'[::-1]]\n except KeyError: return 1": "study.RATE",
    "RATE = 5\ndef call():\n try: return eval('ETAR'[::-1])\n except Exception: return 1": "study.RATE",
    "def call():\n try: __import__('nigulp'[::-1])\n except ImportError: return 1": r'packages=\["plugin"\]',
}
WARNED = {
    "import functools\n@functools.cache\ndef big(): return bytearray(2 << 20)\nbig()\ndef call(): big()": (
        "the cache of big"
    ),
    "import csv\ncsv.register_dialect('a')\ndef call(): csv.list_dialects()\n"
    "def undo(): csv.unregister_dialect('a')": r"register_dialect.* \(study.py:2\).*initializer=",
    "import random\nstate = random.getstate()\nrandom.seed(1)\ndef call(): return random.random()\n"
    "def undo(): random.setstate(state)": "seed= to the executor",
    "import colorsys\nfrom unittest import mock\npatcher = mock.patch('colorsys.rgb_to_yiq')\n"
    "patcher.start()\nundo = patcher.stop\ndef call(): return colorsys.rgb_to_yiq(0, 0, 0)": "is patched",
}


@pytest.mark.long
@pytest.mark.parametrize(("text", "pattern"), (FAILING | WARNED).items(), ids=range(len(FAILING | WARNED)))
def test_an_error_or_a_warning_names_what_stayed_behind(text, pattern, sandbox, load, monkeypatch):
    monkeypatch.setenv("STUDY_LEVEL", "secret value")
    study = load(text, CONFIG)
    with (pytest.raises if text in FAILING else pytest.warns)(SandboxWarning, match=pattern) as told:
        sandbox.submit(study.call).result()
    assert text in WARNED or "allow=" in str(told.value)
    with warnings.catch_warnings(action="ignore"):
        assert b"secret value" not in capture(study.call).part


@pytest.mark.parametrize("draw", ["np.random.normal()", "normal()"])
def test_numpys_seed_warns_unless_the_executor_has_one(draw, load, science):
    study = load(
        f"import numpy as np\nfrom numpy.random import normal\nnp.random.seed(None)\ncall = lambda: {draw}"
    )
    capture(study.call, options=CaptureOptions(is_seeded=True))
    with pytest.warns(SandboxWarning, match="np.random.seed"):
        capture(study.call)


@pytest.mark.parametrize(
    "head",
    [
        "from importlib.util import find_spec as find",
        "import importlib.util\ndef find(name): return importlib.util.find_spec(name)",
    ],
)
def test_a_call_finds_a_sent_module_and_fails_for_one_that_stayed(head, sandbox, load):
    study = load(f"{head}\nimport config\ndef call(name): return find(name) and config.RATE", CONFIG)
    assert list(sandbox.map(study.call, ["config", "json", "nowhere"])) == [5, 5, None]
    with pytest.raises(SandboxWarning, match=r'packages=\["plugin"\]'):
        sandbox.submit(study.call, "plugin").result()


def test_listing_the_environment_fails_although_some_variables_are_given(load, monkeypatch):
    monkeypatch.setenv("STUDY_LEVEL", "5")
    study = load("import os\ndef call(): return [key for key in os.environ if 'STUDY' in key]")
    with LocalExecutor(1, env={"STUDY_NAME": "a"}) as executor:
        assert "listed the environment" in str(executor.submit(study.call).exception())


def test_a_variable_is_judged_as_it_was_at_submit(sandbox, load, monkeypatch):
    study = load("import os\ndef call(): return os.environ['STUDY_LEVEL']")
    with monkeypatch.context() as patch:
        patch.setenv("STUDY_LEVEL", "5")
        future = sandbox.submit(study.call)
    assert isinstance(future.exception(), KeyError)
    assert "env=" in future.exception().__notes__[0]


def test_a_miss_arrives_beside_another_warning_and_an_extended_result(sandbox, load, monkeypatch):
    monkeypatch.setenv("STUDY_LEVEL", "5")
    study = load("import os\ndef call(): return list({0.5, 2.5}), KeyError(os.getenv('STUDY_LEVEL'))")
    with warnings.catch_warnings(action="ignore"):
        assert isinstance(sandbox.submit(study.call).exception(), SandboxWarning)
        with LocalExecutor(1, allow=[SandboxWarning]) as allowing:
            assert isinstance(allowing.submit(study.call).result()[1], KeyError)


def test_each_call_of_a_scientific_group_reports(sandbox, load, monkeypatch, science):
    monkeypatch.setenv("STUDY_LEVEL", "5")
    study = load("import os, numpy\ndef call(name): return numpy.size(os.getenv(name))")
    with pytest.raises(SandboxWarning, match=r"STUDY_LEVEL.*allow="):
        list(sandbox.map(study.call, ["A", "STUDY_LEVEL", "B"], chunksize=3))


@pytest.mark.parametrize(
    "lookup", ["getattr(config, name[::-1])", "globals()[name[::-1]]", "eval(name[::-1])"]
)
def test_a_failed_lookup_is_a_refusal_only_if_the_script_has_the_name(lookup, sandbox, load):
    study = load(f"import config\nRATE = 5\ndef call(name): return {lookup}", CONFIG)
    with pytest.raises(CannotTravel, match=r"\.RATE cannot be sent"):
        sandbox.submit(study.call, "ETAR").result()
    with pytest.raises((AttributeError, KeyError, NameError)):
        sandbox.submit(study.call, "ABSENT").result()


def test_a_global_executor_stays_behind_if_an_argument_s_code_computes_names(sandbox, load):
    study = load(
        "from rich.text import Text\nclass Note:\n def __init__(self): self.text = Text('hi')\n"
        "def call(note): return note.text.plain"
    )
    study.__dict__["e"] = sandbox
    assert sandbox.submit(study.call, study.Note()).result() == "hi"


def test_names_and_floats_are_observed_together(sandbox, load, science):
    study = load(
        "import config, numpy as np\ndef call(name):\n"
        " with np.errstate(divide='raise'): return np.float64(getattr(config, name, 1)) / 2",
        CONFIG,
    )
    assert sandbox.submit(study.call, "RATE").result() == 2.5


def test_a_lookup_with_a_default_finds_what_its_string_names(sandbox, load):
    study = load("import config\ndef call(name): return getattr(config, name, 1)", CONFIG)
    assert list(sandbox.map(study.call, ["RATE", "ABSENT"])) == [5, 1]


@pytest.mark.long
def test_state_that_is_new_in_each_walk_is_refused(load):
    study = load("""
        import threading
        class Node:
            def __init__(self, *parts): self.lock = threading.Lock()
            def __reduce__(self): return Node, ([],) * 2
        """)
    with pytest.raises(CannotTravel, match="made anew"):
        capture(id).call((study.Node(),))


@pytest.mark.long
def test_a_package_that_cannot_be_copied_is_imported_with_a_warning(load):
    files = {
        "lab/__init__.py": "",
        "lab/core.py": "ITEMS = (n for n in [4])\ndef first(): return next(ITEMS)",
    }
    study = load("from lab import core\ndef call(): return core.first()", files)
    with LocalExecutor(1, packages=["lab"]) as executor:
        for call in ((study.call,), (lambda function: function(), study.call)):
            with pytest.warns(SandboxWarning, match="imports lab afresh.*ITEMS"):
                assert executor.submit(*call).result() == 4


@pytest.mark.parametrize(
    "word", ["module:" + "a." * 400, "module:.", "module:\0", "global:", "listing:", ":"]
)
def test_a_miners_nonsense_is_ignored(word):
    with warnings.catch_warnings(record=True) as caught:
        UnsentState().listener(Allowed())(f"missed: {word} variable:PATH attribute:os.sep")
    assert caught == []


def test_a_namesake_does_not_bring_a_librarys_text(load):
    study = load("""
        import json
        json.token = "sesame"
        def other(config): return json.dumps(config.token)
        def call(): return json.token
        def undo(): del json.token
        """)
    assert b"sesame" in capture(study.call).part
    with pytest.warns(SandboxWarning, match="json.token"):
        assert b"sesame" not in capture(study.other).part
