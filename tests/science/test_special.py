"""SciPy's functions with integer parameters give the native value or an error."""

import numpy as np
import pytest

from noria.functions.results.notices import SandboxWarning
from noria.work.science_patches.diversions import WITH_LONG
from tests.science.units import run


def evaluate(*expressions):
    import numpy as np
    import pandas as pd
    from scipy import special, stats

    names = {"np": np, "pd": pd, "special": special, "stats": stats}
    return [np.ravel(eval(expression, names)).tolist() for expression in expressions]


def test_integers_take_the_native_formula(program):
    expressions = [
        *(
            f"special.eval_laguerre({n}, 30.0)"
            for n in ("200", "[200, -3]", "np.uint32(200)", "np.int64(200)")
        ),
        "special.eval_laguerre(pd.Series([200]), 30.0)",
        "special.eval_laguerre.outer([100, 200], [1.0, 30.0])",
        "special.eval_genlaguerre(np.arange(200), 2.0, 30.0)",
        "special.eval_hermite(np.arange(9), 0.3)",
        "special.eval_legendre(2.5, 0.3)",
        "special.roots_laguerre(100)[0]",
        "special.kn(np.arange(3), 1.0, out=np.zeros(3), where=[True, False, True])",
        "special.nbdtr(5, 2**31 - 1, 1 - 1e-9)",
        "stats.zipfian.cdf(5, 1.5, [10**10, 9, 1e10 + 0.5, 1e17])",
        "stats.zipfian(7.5, 10**10).mean()",
    ]
    for expression, found in zip(expressions, run(program, evaluate, *expressions), strict=True):
        np.testing.assert_allclose(found, evaluate(expression)[0], rtol=1e-9, err_msg=expression)


@pytest.mark.parametrize(
    "expression",
    [
        "special.nbdtr(5, 10**10, 0.5)",
        "special.pdtri(np.array([1, 2**31]), 0.5)",
        "special.expn(1e10, 1.0)",
        "special.bdtr(5, pd.Series([10**10]), 1e-10)",
        "stats.ksone.sf(1e-5, 10**10)",
    ],
)
def test_a_parameter_beyond_32_bits_fails_the_call(program, expression):
    with pytest.raises(SandboxWarning, match=r"scipy\.special\.\w+ got an integer parameter of 2\^31"):
        run(program, evaluate, expression)


def result_types(names):
    from itertools import product

    from scipy import special

    values = (1, 1.0, np.float32([1]), np.float64(1), np.int8([1]), np.array([1]), np.array([0, 1]).argsort())
    found = {"complex": special.eval_legendre(5, np.complex64([1])).dtype.name}
    for name in names:
        ufunc = getattr(special, name)
        found[name] = [ufunc(*given).dtype.name for given in product(values, repeat=ufunc.nin)]
    return found


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_results_have_the_native_type(program):
    names = ["bdtr", "bdtrc", "bdtri", "nbdtr", "pdtri", "smirnov", "expn", "kn", "yn", "eval_legendre"]
    assert run(program, result_types, names) == result_types(names)


def test_all_public_ufuncs_with_a_long_are_listed(program):
    listing = "[n for n, u in vars(special).items() if type(u) is np.ufunc and 'l' in str(u.types)]"
    assert set(run(program, evaluate, listing)[0]) == {name for name in WITH_LONG.split() if name[0] != "_"}
