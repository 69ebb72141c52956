"""Options as people type them are read right, or refused with the cause."""

import math
from datetime import timedelta

import pytest

from noria import Executor, LocalExecutor
from noria.primitives.times import duration_seconds


@pytest.mark.parametrize("value", [5400, "5400", "90m", " 90 Minutes", "1.5h", timedelta(hours=1.5)])
def test_a_duration_has_many_forms(value):
    assert duration_seconds(value) == 5400


@pytest.mark.parametrize("value", ["", "1:30", "1,5h", "2 months", "-1", True, None, math.inf])
def test_an_unclear_duration_fits_no_range(value):
    assert math.isnan(duration_seconds(value))


@pytest.mark.parametrize("make", [Executor, Executor.local])
@pytest.mark.parametrize("name", ["detach", "retries", "checkpoint"])
def test_the_sandbox_names_the_executor_that_has_an_option(make, name):
    with pytest.raises(TypeError, match=f"'{name}', which needs NativeExecutor"):
        make(**{name: 1})


def test_a_file_is_no_resume_folder():
    with pytest.raises(ValueError, match="is a file"):
        LocalExecutor(resume=__file__)
