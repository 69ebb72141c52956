"""``NativeExecutor.estimate`` compares a sample with this interpreter's results."""

import importlib
import os
import sys
from pathlib import Path

import pytest

from noria import NativeExecutor
from tests.native.jails import require_jail

pytestmark = pytest.mark.slow

LAB = """
import os

_cache = {}

def score(path):
    # This key stands for a fault that gives two files one path, but only in a jail.
    key = path.name if os.getcwd() == "/job" else path
    return _cache.setdefault(key, path.read_text())
"""


@pytest.fixture
def executor(tmp_path, monkeypatch):
    require_jail()
    monkeypatch.chdir(tmp_path)
    with NativeExecutor.local(memory="256 MiB", env={"RATE": "2"}) as executor:
        yield executor


def test_equal_results_and_exceptions_pass(executor):
    estimate = executor.estimate(lambda n: int(os.environ["RATE"]) / n, [0, 1, 4], compare=True)
    assert str(estimate).endswith("3 results compared with this interpreter: all equal")
    assert (estimate.calls, executor.stats().units) == (3, 0)
    with pytest.raises(ValueError, match="sample is empty"):
        executor.estimate(abs, [], compare=True)


@pytest.mark.long
def test_a_cache_that_returns_the_data_of_another_call_is_found(executor, monkeypatch, request):
    Path("cached_lab.py").write_text(LAB)
    monkeypatch.syspath_prepend(Path.cwd())
    request.addfinalizer(lambda: sys.modules.pop("cached_lab"))
    paths = [Path(name, "trials") for name in "abc"]
    for path in paths:
        path.parent.mkdir()
        path.write_text(path.parent.name)
    found = executor.estimate(importlib.import_module("cached_lab").score, paths, compare=True).comparison
    assert [(each.native, each.sandbox) for each in found.differences] == [("'b'", "'a'"), ("'c'", "'a'")]
    assert "'b' here, 'a' in the jail" in str(found)


@pytest.mark.long
def test_state_that_only_the_calls_of_one_chunk_share_is_found(executor):
    cache = {}

    def cached(number):
        return cache.setdefault(Path.cwd() == Path("/job") or number, number)

    found = executor.estimate(cached, [2, 3], compare=True).comparison
    assert [str(each) for each in found.differences] == ["argument 3: 3 here, 2 in the jail (in a chunk)"]


@pytest.mark.long
def test_the_sample_leaves_output_and_resume_alone(executor):
    with NativeExecutor.local(memory="256 MiB", output="out", resume="run") as saving:
        assert not saving.estimate(
            lambda n: Path("made").write_text(n), "ab", compare=True
        ).comparison.differences
    assert not Path("out").exists()
