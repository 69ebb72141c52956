"""Generated programs show the same with joined calls as with single ones, in this machine's jail."""

from functools import partial

import pytest

from noria import NativeExecutor
from noria.jail.lanes import OpenJail
from tests.native.joining.comparison import compare
from tests.native.joining.programs import generate
from tests.native.joining.settings import calls_seem_short as calls_seem_short

pytestmark = pytest.mark.long


def seeds(count, *, in_ci):
    return [pytest.param(seed, marks=() if seed < in_ci else pytest.mark.soak) for seed in range(count)]


@pytest.mark.parametrize("seed", seeds(24, in_ci=3))
def test_one_worker_shows_no_difference_and_runs_each_call_once(seed, tmp_path, monkeypatch):
    runs = []
    run_call = OpenJail._run_call
    monkeypatch.setattr(OpenJail, "_run_call", lambda *both: runs.append(None) or run_call(*both))
    program = generate(seed)
    single, joined = compare(program, partial(NativeExecutor.local, 1), tmp_path / "a", is_ordered=True)
    # A crash also ends the jail's record of its calls.
    kept = len(program.steps) - len(single.withdrawn)
    assert 2 * kept <= len(runs) <= 2 * len(program.steps)
    assert joined.shared_calls >= 10


@pytest.mark.parametrize("seed", seeds(12, in_ci=0))
def test_two_workers_show_no_difference(seed, tmp_path):
    program = generate(100 + seed)
    _, joined = compare(program, partial(NativeExecutor.local, 2), tmp_path / "a", is_ordered=False)
    assert joined.shared_calls >= 5
