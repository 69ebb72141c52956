"""Scientific values pass through the real runtime, whose libraries differ from this machine's."""

import dataclasses
import pickle

import numpy as np
import pandas as pd
import pytest
from scipy import integrate, interpolate, optimize, spatial, special, stats
from sklearn.base import BaseEstimator, TransformerMixin, clone
from sklearn.ensemble import HistGradientBoostingClassifier, RandomForestClassifier
from sklearn.exceptions import NotFittedError
from sklearn.linear_model import LogisticRegression
from sklearn.model_selection import GridSearchCV
from sklearn.neighbors import KNeighborsClassifier
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer, StandardScaler
from sklearn.svm import SVC

from noria.functions.capture.values import UnencodableValue
from noria.functions.captured import SCIENCE, capture
from tests.functions.scientific import samples
from tests.functions.scientific.samples import assert_same

VALUES = samples.arrays() | samples.tables() | samples.others()
X = np.random.default_rng(1).normal(size=(60, 3))
LABELS = np.where(X[:, 0] > 0, "up", "down").astype(object)
ZEROS = np.zeros(20_000)


def echo(value):
    return value


class Scale(TransformerMixin, BaseEstimator):
    def __init__(self, factor=2):
        self.factor = factor

    def fit(self, rows, labels=None):
        return self

    def transform(self, rows):
        return rows * self.factor


@dataclasses.dataclass
class Holder:
    content: object = None


@pytest.mark.parametrize("name", VALUES)
def test_a_value_comes_back_unchanged(guest, name):
    assert_same(guest.call(echo, VALUES[name]), VALUES[name])


@pytest.mark.parametrize("make", [samples.arrays, samples.tables, samples.others])
def test_values_made_in_the_sandbox_equal_local_ones(guest, make):
    for name, value in guest.call(make).items():
        assert_same(value, VALUES[name])


def test_a_large_table_and_other_byte_orders_and_zones(guest):
    table = pd.concat([VALUES["frame"]] * 300)
    assert_same(guest.call(echo, table), table)
    assert_same(guest.call(echo, np.arange(3, dtype=">i4")), np.arange(3, dtype=">i4"))
    moment = pd.Timestamp("2024-07-01", tz="dateutil/Europe/London")
    assert_same(guest.call(echo, moment), moment.tz_convert("Europe/London"))


@pytest.mark.parametrize("size", [3, 20_000])
def test_one_array_stays_one_and_equal_arrays_stay_apart(guest, size):
    def write(first, same, equal, named):
        first += 1
        named += 5
        return [float(one[0]) for one in (same, equal, ZEROS)]

    array = np.zeros(size)
    assert guest.call(write, array, array, array.copy(), ZEROS) == [1, 0, 5]


def test_the_calls_of_a_group_do_not_see_each_other(guest):
    small, table, generator = np.zeros(2), pd.DataFrame({"a": ZEROS}), np.random.default_rng(3)

    def write(array, step):
        for one in (ZEROS, small, array):
            one += step
        table[step] = 0
        return Holder((ZEROS[0], small[0], array[0], table.shape[1], generator.random()))

    argument, drawn = np.zeros(20_000), np.random.default_rng(3).random()
    call = capture(write).group([(argument, step) for step in (1, 2, 3)])
    assert guest.outcome(call) == [Holder((step, step, step, 2, drawn)) for step in (1, 2, 3)]


def test_a_group_stops_at_an_exception_or_at_its_fuel(guest):
    inverse, calls = capture(lambda x: 1 / x).for_science(), [(1,), (2,), (0,), (4,)]
    assert guest.outcome(inverse.group(calls, 10**12)) == ([1, 0.5], True)
    assert guest.outcome(inverse.group(calls, 0)) == ([1], False)
    for call in (inverse.group(calls), inverse.group(calls[2:], 10**12)):
        with pytest.raises(ZeroDivisionError):
            guest.outcome(call)


@pytest.mark.parametrize(
    "last",
    [
        SVC(),
        RandomForestClassifier(3, random_state=0),
        KNeighborsClassifier(),
        HistGradientBoostingClassifier(max_iter=2),
    ],
    ids=lambda model: type(model).__name__,
)
def test_models_with_the_users_code_go_in(guest, last):
    model = make_pipeline(Scale(3), FunctionTransformer(lambda rows: rows + 1), StandardScaler(), last)
    expected = model.fit(X, LABELS).predict(X)
    assert_same(guest.call(model.predict, X), expected)
    assert_same(guest.call(lambda: clone(model).fit(X, LABELS).predict(X)), expected)


@pytest.mark.parametrize(
    "function",
    [
        np.sin,
        np.mean,
        np.add.reduce,
        np.linalg.norm,
        np.vectorize(lambda x: x + 1),
        np.poly1d([1, 2]),
        special.erf,
        stats.zscore,
        stats.norm.cdf,
        stats.gamma(2).pdf,
        spatial.KDTree(X).query,
        interpolate.CubicSpline([0, 1, 2], [1, 0, 4]),
        interpolate.make_interp_spline([0, 1, 2], [1, 0, 4], 2),
        spatial.transform.Rotation.from_rotvec([1, 0, 0]).apply,
        np.random.RandomState(1).permutation,
    ],
    ids=lambda function: getattr(function, "__name__", type(function).__name__),
)
def test_the_libraries_callables_go_in(guest, function):
    np.testing.assert_allclose(guest.call(function, X), function(X))


def test_a_distribution_draws_other_numbers_in_each_unit(guest):
    normal = stats.norm(0, 1)
    assert len({guest.call(lambda _: normal.rvs(), number) for number in range(2)}) == 2


def test_a_library_object_may_refer_back_to_its_holder(guest):
    holder = Holder()
    holder.content = Scale(holder)
    assert guest.call(lambda one: one.content.factor is one, holder)
    assert guest.call(lambda one: one.factor.content is one, holder.content)


def test_an_object_that_the_runtime_cannot_rebuild_has_a_remedy(guest):
    class Outdated(Scale):
        def __setstate__(self, state):
            self.factor = state["renamed"]

    with pytest.raises(UnencodableValue, match=r"KeyError: 'renamed'.*create it inside the function"):
        guest.call(repr, Outdated())


def test_an_experimental_estimator_goes_in(guest):
    from sklearn.experimental.enable_iterative_imputer import IterativeImputer

    assert guest.call(repr, IterativeImputer(max_iter=2)) == "IterativeImputer(max_iter=2)"


def test_scipy_may_wrap_the_function(guest):
    def workers(function, points):
        return guest.outcome(capture(function).group([(point,) for point in points]))

    assert optimize.brute(lambda x: float(x[0] ** 2), ((-1, 1),), Ns=3, workers=workers, finish=None) == 0


def test_by_products_of_tables_come_back(guest):
    def inspect(table):
        return table.groupby("n").groups, table.index.names, table.x.dtype.type, table.when[3].to_pydatetime()

    groups, *others = guest.call(inspect, VALUES["frame"])
    assert groups[2].tolist() == [1, 3]
    assert repr(others) == repr([[None], *inspect(VALUES["frame"])[2:]])


def analyse():
    return (
        optimize.minimize(optimize.rosen, [0.5, 0.5], method="L-BFGS-B"),
        optimize.linprog([1], bounds=(2, 3)),
        integrate.solve_ivp(lambda t, y: -y, (0, 1), [1.0]),
        optimize.root_scalar(lambda x: x - 1, bracket=(0, 3)),
        stats.ttest_1samp(X[:, 0], 0),
        stats.bootstrap((X[:, 0],), np.mean, n_resamples=50, rng=1),
        np.linalg.eigh(np.eye(2)),
        GridSearchCV(SVC(), {"kernel": ["rbf"], "C": [1, 2]}, cv=2).fit(X, LABELS).cv_results_,
    )


def test_result_objects_come_back_with_their_fields(guest):
    minimum, plan, path, root, test, interval, (values, _), search = guest.call(analyse)
    assert type(minimum) is optimize.OptimizeResult
    assert minimum.hess_inv.todense().shape == (2, 2)
    assert [*minimum.x, plan.fun, path.y[0, -1], root.root] == pytest.approx([1, 1, 2, 1 / np.e, 1], 1e-2)
    assert test == (test.statistic, test.pvalue) == pytest.approx(tuple(stats.ttest_1samp(X[:, 0], 0)))
    assert guest.call(echo, pickle.loads(pickle.dumps(test))).df == 59
    assert interval.confidence_interval.low < X[:, 0].mean() < interval.confidence_interval.high
    assert values.tolist() == [1, 1]
    assert pd.DataFrame(search)["param_C"].tolist() == [1, 2]


@pytest.mark.parametrize(
    ("function", "kind", "text"),
    [
        (lambda: np.linalg.inv(np.zeros((2, 2))), np.linalg.LinAlgError, "Singular"),
        (lambda: X.sum(axis=5), np.exceptions.AxisError, "axis 5 is out of bounds"),
        (lambda: X + np.array("a"), TypeError, "ufunc 'add'"),
        (lambda: SVC().predict(X), NotFittedError, "not fitted"),
        (lambda: pd.Series([1])[np.int64(4)], KeyError, "4"),
        (lambda: pd.DataFrame({"a": [1]}).merge(pd.DataFrame()), pd.errors.MergeError, "No common"),
    ],
)
def test_the_libraries_exceptions_keep_their_type(guest, function, kind, text):
    with pytest.raises(kind, match=text) as caught:
        guest.call(function)
    assert "test_round_trips.py" in caught.value.__cause__.text
    assert "harness" not in caught.value.__cause__.text


@pytest.mark.parametrize(
    ("function", "text"),
    [
        (lambda: [LogisticRegression().fit(X, LABELS)], r"result\[0\].*fitted models cannot be returned"),
        (lambda: Scale(), "fitted models cannot be returned"),
        (lambda: np.random.default_rng(), "numpy.Generator cannot be returned"),
        (lambda: np.array([{}]), "object arrays cannot be sent"),
        (lambda: np.broadcast_to(0.0, 9_000_000), "72000000 bytes.*float32"),
    ],
)
def test_other_results_are_refused_with_a_remedy(guest, function, text):
    with pytest.raises(UnencodableValue, match=text):
        guest.call(function)


def test_both_archive_versions_run_and_a_damaged_one_is_refused(guest):
    assert guest.call(echo, 1) == 1
    done = guest.run(capture(echo, SCIENCE).call((1,)).archive[:-1])
    assert done.status != 0
    assert "not an archive of version 2" in done.log
