"""A floating-point check that cannot work in the sandbox causes a warning, and only such a check does."""

import numpy as np
import pytest

from noria.functions.results.notices import SandboxWarning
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
def test_a_guard_causes_a_warning(program, code):
    with pytest.warns(SandboxWarning, match="np.errstate.* has no effect"):
        assert run(program, execute, f"{code}\nresult = 3") == 3


def test_the_callers_guard_causes_a_warning(program):
    with np.errstate(divide="raise"), pytest.warns(SandboxWarning, match="divide='raise' has no effect"):
        run(program, execute, "")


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
