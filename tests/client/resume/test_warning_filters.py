"""A result is not reused unasked if a warning of its call would now be an error."""

import warnings

import pytest

from noria import LocalExecutor, NativeExecutor, RunChanged
from noria.client.diagnostics import script_filters
from tests.native.jails import require_jail

pytestmark = pytest.mark.long


def doubtful():
    warnings.warn("no convergence", stacklevel=1)
    return 1


@pytest.mark.parametrize(
    ("open_executor", "before"), [(LocalExecutor, "default"), (NativeExecutor.local, "ignore")]
)
def test_a_stricter_filter_is_a_change(open_executor, before, tmp_path, monkeypatch):
    monkeypatch.setattr("noria.client.diagnostics.script_filters", script_filters)
    if open_executor is not LocalExecutor:
        require_jail()

    def run(action, **options):
        with warnings.catch_warnings(), open_executor(1, resume=tmp_path / "run", **options) as executor:
            warnings.resetwarnings()
            warnings.simplefilter(action)
            future = executor.submit(doubtful)
            return future.result(), future.is_reused

    assert run(before) == (1, False)
    assert run("always") == (1, True)
    with pytest.raises(RunChanged, match="the warning filters"):
        run("error")
    assert run("error", changed="keep") == (1, True)
    with pytest.raises(UserWarning, match="no convergence"):
        run("error", changed="rerun")
