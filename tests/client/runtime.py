"""The installed Python runtime, which the executor tests require."""

import pytest

from noria.work.runtimes import Runtime, RuntimeProblem, installed


def python_runtime() -> Runtime:
    """Return the runtime, or skip the test if it is not installed."""
    try:
        return installed()
    except RuntimeProblem as problem:
        pytest.skip(str(problem))
