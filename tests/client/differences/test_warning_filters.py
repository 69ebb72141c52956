"""A filter that turns warnings into errors does not reach the sandbox, and the user is told."""

import warnings

import pytest

from noria import LocalExecutor
from noria.client.warning_filters import CallersFilters, FilterNotApplied

LOG = b"printed\nmodel.py:7: RuntimeWarning: mean of \x1b[2Jnothing\n  warn()\n"


def heard(runtime, log, *filters):
    with warnings.catch_warnings(record=True) as caught:
        warnings.resetwarnings()
        for arguments in filters:
            warnings.filterwarnings(*arguments)
        CallersFilters(runtime).check("mean", log)
    return [str(each.message) for each in caught]


def test_a_warning_that_would_have_raised_is_reported():
    [message] = heard("python", LOG, ("error", "", RuntimeWarning))
    assert "mean went on after RuntimeWarning: mean of ?[2Jnothing" in message


def test_other_filters_cause_no_report():
    assert heard("python-science", LOG) == []
    assert heard("python-science", LOG, ("error", "", FutureWarning)) == []
    assert heard("python-science", LOG, ("error", "other", RuntimeWarning)) == []
    assert heard("python", LOG, ("error", "", RuntimeWarning), ("ignore", "mean")) == []


def test_a_filter_for_numpys_floating_point_warnings_is_reported():
    [message] = heard("python-science", b"", ("error", "", RuntimeWarning))
    assert "no effect on floating-point arithmetic" in message


def test_a_filter_for_all_warnings_gets_a_log_line_instead_of_an_error(caplog):
    assert heard("python", b"a.py:1: OddWarning: only here\n", ("error",)) == []
    assert "OddWarning: only here" in caplog.text


def doubtful():
    warnings.warn("too few samples", RuntimeWarning, stacklevel=1)
    return 3


@pytest.mark.slow
def test_the_result_arrives_with_the_report():
    with pytest.warns(FilterNotApplied, match="too few samples"), LocalExecutor(1) as executor:  # noqa: PT031
        warnings.simplefilter("error", RuntimeWarning)
        assert executor.submit(doubtful).result() == 3
