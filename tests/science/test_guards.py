"""A floating-point check that cannot work in the sandbox fails a call in which it may have mattered."""

import warnings
from functools import partial

import numpy as np
import pytest

from noria import LocalExecutor, SandboxWarning
from tests.science.units import run


def execute(code):
    import warnings

    import numpy as np
    from scipy import interpolate, optimize

    names = {"np": np, "warnings": warnings, "interpolate": interpolate, "optimize": optimize}
    exec(code, names)
    return names.get("result")


@pytest.mark.parametrize(
    "code",
    [
        "with np.errstate(divide='raise'): pass",
        "with np.errstate(invalid='call', call=print): pass",
        "np.errstate(over='warn')(abs)(1)",
        "np.seterr(all='raise')",
        "warnings.simplefilter('error')",
        "warnings.filterwarnings('error', 'divide by zero', RuntimeWarning)",
        "with warnings.catch_warnings(action='error', category=RuntimeWarning): pass",
    ],
)
def test_a_guard_fails_a_call_that_is_not_observed(program, code):
    with pytest.raises(SandboxWarning, match=r"np.errstate.* has no effect"):
        run(program, execute, code)


@pytest.fixture(scope="module")
def executor(science):
    with LocalExecutor(1) as executor:
        yield executor


def guarded(expression, **modes):
    with warnings.catch_warnings(action="ignore" if modes else "error"), np.errstate(**modes):
        try:
            return np.asarray(eval(expression, {"np": np, "x": np.arange(3.0)})).tolist()
        except (FloatingPointError, RuntimeWarning):
            return "caught"


@pytest.mark.parametrize(
    ("expression", "modes"),
    [
        ("np.minimum(np.float64(5) / np.float64(0), 100)", {"divide": "raise"}),
        ("np.log(x) > 0", {}),
        ("np.sqrt(x - 1) > 0", {"divide": "warn", "invalid": "raise"}),
        ("np.full(3, 1e308).sum() > 0", {"over": "raise"}),
        ("np.exp(-1000 * x)", {"all": "raise"}),
        ("np.int64(2) / np.int64(0) > 0", {"divide": "raise"}),
        ("np.array([np.nan]).astype(int) * 0", {"invalid": "raise"}),
    ],
)
def test_a_guard_that_would_have_raised_fails_the_call(executor, expression, modes):
    assert guarded(expression, **modes) == "caught"
    with pytest.raises(SandboxWarning, match="has no effect"):
        executor.submit(guarded, expression, **modes).result()


@pytest.mark.parametrize(
    ("expression", "modes"),
    [
        (
            "(x * x / 2).sum() ** 2 + np.int64(7) // 2 - np.float32(2) * 0 + np.sqrt(x @ x + 4)",
            {"all": "raise"},
        ),
        ("np.float64(2) * x + np.float64(1) / np.int64(4) + divmod(np.float64(7), 2)[1]", {}),
        ("1 / x", {"invalid": "raise"}),
        ("np.int64(2**62) * 4", {"over": "raise"}),
    ],
)
def test_a_guard_that_misses_nothing_gives_the_native_result(executor, expression, modes):
    assert (
        list(executor.map(partial(guarded, **modes), [expression] * 2, chunksize=2))
        == [guarded(expression, **modes)] * 2
    )


def test_the_callers_guard_fails_only_a_call_that_it_would_have_stopped(executor):
    with np.errstate(divide="raise"):
        futures = [executor.submit(np.log2, np.full(1, number)) for number in (4.0, 0.0)]
    assert futures[0].result() == 2
    with pytest.raises(SandboxWarning, match="divide='raise' has no effect"):
        futures[1].result()


def test_other_settings_and_the_libraries_own_guards_are_quiet(program, recwarn):
    code = """
with np.errstate(all='ignore'): pass
np.seterr(**np.seterr(divide='ignore'))
warnings.simplefilter('error', FutureWarning)
optimize.line_search(lambda x: x @ x, lambda x: 2 * x, np.ones(1), -9 * np.ones(1))
result = np.linalg.inv([[2.0]]).item()
"""
    assert run(program, execute, code) == 0.5
    assert list(recwarn) == []


@pytest.mark.parametrize(
    ("code", "kind"),
    [
        ("interpolate.BSpline([0, 0, 0, 1, 1, 1, 2, 2, 2], np.arange(6.0), 2).derivative()", ValueError),
        ("interpolate.splder((np.array([0, 0, 0, 1, 1, 2, 2, 2.0]), np.arange(8.0), 2), 2)", ValueError),
        ("np.linalg.inv(np.ones((2, 2)))", np.linalg.LinAlgError),
        ("np.linalg.cholesky(-np.eye(2))", np.linalg.LinAlgError),
        ("np.polyfit([1, np.nan, 3], [1, 2, 3], 1)", np.linalg.LinAlgError),
    ],
)
def test_library_functions_raise_as_they_do_natively(program, code, kind):
    with pytest.raises(kind) as native:
        execute(code)
    with pytest.raises(kind, match=str(native.value)):
        run(program, execute, code)
