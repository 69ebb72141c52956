"""Unchanged scikit-learn calls give their native results through the joblib backend."""

import warnings
from collections.abc import Callable, Iterator
from typing import Any

import numpy as np
import pytest
import sklearn
from joblib import Parallel, delayed, parallel_config
from scipy import sparse, stats
from sklearn import ensemble
from sklearn import model_selection as selection
from sklearn.base import BaseEstimator, TransformerMixin
from sklearn.compose import make_column_transformer
from sklearn.datasets import load_iris
from sklearn.exceptions import ConvergenceWarning, FitFailedWarning
from sklearn.experimental import enable_halving_search_cv, enable_iterative_imputer  # noqa: F401
from sklearn.feature_selection import RFECV
from sklearn.impute import IterativeImputer
from sklearn.inspection import permutation_importance
from sklearn.linear_model import LogisticRegression, RidgeClassifier
from sklearn.metrics import make_scorer
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer, OneHotEncoder, StandardScaler
from sklearn.svm import SVC
from sklearn.utils import parallel

import noria.joblib  # noqa: F401 (registers the backend)
from noria import LocalExecutor
from noria.client.integrations.sklearn_tasks import RUNTIME_SETTINGS, SettingNotInRuntime, for_sandbox
from noria.work.runtimes import Runtime

X, Y = load_iris(return_X_y=True)
TABLE = load_iris(as_frame=True).data.assign(site=["north", "south"] * 75)
NAMES = np.array(["setosa", "versicolor", "virginica"], dtype=object)[Y]


class Power(TransformerMixin, BaseEstimator):
    def __init__(self, exponent: int = 1) -> None:
        self.exponent = exponent

    def fit(self, values: Any, target: Any = None) -> "Power":
        self.mean_ = values.mean()
        return self

    def transform(self, values: Any) -> Any:
        return (values - self.mean_) ** self.exponent


def search(model: Any, grid: Any, data: Any = X, target: Any = Y, **settings: Any) -> Any:
    fitted = selection.GridSearchCV(model, grid, cv=2, **settings).fit(data, target)
    return [*fitted.cv_results_["mean_test_score"], fitted.score(data, target)]


def table_model() -> Any:
    return make_pipeline(
        make_column_transformer((OneHotEncoder(), ["site"]), remainder=StandardScaler()), SVC()
    )


def voters() -> Any:
    return ensemble.VotingClassifier([("svc", SVC()), ("ridge", RidgeClassifier())])


CALLS: dict[str, Callable[[], Any]] = {
    "svc": lambda: search(SVC(), {"C": np.logspace(-1, 1, 2)}),
    "table": lambda: search(table_model(), {"svc__C": [0.1, 1]}, TABLE, NAMES),
    "sparse": lambda: search(SVC(), {"C": [1]}, sparse.csr_matrix(X)),
    "forest": lambda: search(
        ensemble.RandomForestClassifier(5, random_state=0, n_jobs=2), {"max_depth": [2]}
    ),
    "boosting": lambda: search(ensemble.GradientBoostingClassifier(random_state=0), {"n_estimators": [3]}),
    "histograms": lambda: search(ensemble.HistGradientBoostingClassifier(), {"max_iter": [3]}),
    "voting": lambda: search(voters(), {"svc__C": [1]}),
    "own class": lambda: search(make_pipeline(Power(), SVC()), {"power__exponent": [1, 2]}),
    "own functions": lambda: search(
        make_pipeline(FunctionTransformer(lambda values: np.log(values)), SVC()),
        {"svc__C": [1]},
        scoring=make_scorer(lambda truth, guess: -np.abs(truth - guess).sum()),
    ),
    "random search": lambda: (
        selection.RandomizedSearchCV(SVC(), {"C": stats.loguniform(0.1, 9)}, n_iter=2, cv=2, random_state=0)
        .fit(X, Y)
        .best_score_
    ),
    "experimental": lambda: (
        selection.HalvingGridSearchCV(
            make_pipeline(IterativeImputer(), SVC()), {"svc__C": [1]}, cv=2, random_state=0
        )
        .fit(X, Y)
        .best_score_
    ),
    "nested": lambda: selection.cross_val_score(
        selection.GridSearchCV(SVC(), {"C": [1]}, cv=2, n_jobs=-1), X, Y, cv=2
    ),
    "cross_validate": lambda: selection.cross_validate(SVC(), X, Y, scoring=["accuracy", "f1_macro"])[
        "test_f1_macro"
    ],
    "cross_val_predict": lambda: selection.cross_val_predict(SVC(), X, NAMES, cv=2) == NAMES,
    "learning_curve": lambda: selection.learning_curve(SVC(), X, Y, cv=2, train_sizes=[0.6, 1.0])[2],
    "importance": lambda: permutation_importance(SVC().fit(X, Y), X, Y, random_state=0).importances,
    "importance in a forest": lambda: (
        permutation_importance(
            ensemble.RandomForestClassifier(3, random_state=0).fit(X, Y), X, Y, n_repeats=2, random_state=0
        ).importances
    ),
    "RFECV": lambda: RFECV(RidgeClassifier(), cv=2).fit(X, Y).cv_results_["mean_test_score"],
}


@pytest.fixture(scope="module")
def executor(science: Runtime) -> Iterator[LocalExecutor]:
    with LocalExecutor(1) as made:
        yield made


@pytest.fixture
def block(executor: LocalExecutor) -> Iterator[None]:
    with parallel_config(backend="noria", executor=executor):
        yield


@pytest.mark.sampled(3)
@pytest.mark.parametrize("name", CALLS)
def test_results_equal_the_native_ones(
    executor: LocalExecutor, name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    before = executor.stats().units
    with parallel_config(backend="noria", executor=executor):
        found = CALLS[name]()
    assert executor.stats().units > before
    assert capsys.readouterr().err == ""
    with parallel_config(backend="sequential"):
        np.testing.assert_allclose(found, CALLS[name](), rtol=0, atol=1e-14)


def test_the_steps_of_one_estimator_cost_nothing(executor: LocalExecutor, block: None) -> None:
    before = executor.stats().units
    assert voters().fit(X, Y).score(X, Y) > 0.8
    assert executor.stats().units == before


def test_a_setting_that_the_runtime_lacks_must_have_its_default(
    executor: LocalExecutor, block: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = sklearn._config._get_threadlocal_config()
    monkeypatch.setitem(config, "working_memory", 7)
    monkeypatch.setitem(config, "newer", True)
    monkeypatch.setitem(sklearn._config._global_config, "newer", True)
    task = parallel.delayed(lambda: sklearn.get_config())()
    assert parallel.Parallel()([task]) == [{name: config[name] for name in RUNTIME_SETTINGS}]

    config["newer"] = False
    before = executor.stats().units
    with pytest.raises(SettingNotInRuntime, match=r"newer, which is False here: leave it at True"):
        parallel.Parallel()([task])
    assert executor.stats().units == before


def test_only_empty_metadata_for_callbacks_is_left_out() -> None:
    fit = parallel.delayed(selection._validation._fit_and_score)
    assert for_sandbox(fit(verbose=0, callback_params={"on_fit_task_end": {}}))[2] == {"verbose": 0}
    assert for_sandbox(parallel.delayed(search)(callback_params={}))[2] == {"callback_params": {}}
    with pytest.raises(SettingNotInRuntime, match="remove the callbacks"):
        for_sandbox(fit(callback_params={"on_fit_task_end": {"sample_weight": Y}}))


def test_the_models_of_the_folds_return(block: None) -> None:
    folds = selection.cross_validate(SVC(), X, Y, cv=2, return_estimator=True)
    assert [repr(model)[:11] for model in folds["estimator"]] == ["<Remote SVC"] * 2
    with parallel_config(backend="noria", local=True, max_workers=1, trust_results=True):
        trusted = selection.cross_validate(SVC(), X, Y, cv=2, return_estimator=True)
    assert [type(model) for model in trusted["estimator"]] == [SVC, SVC]
    assert trusted["estimator"][0].score(X, Y) > 0.9


@pytest.mark.filterwarnings("ignore:One or more of the test scores")
def test_failed_fits_are_reported_as_usual(block: None) -> None:
    with pytest.warns(FitFailedWarning, match="2 fits failed"):
        assert np.isnan(search(SVC(), {"C": [-1, 1]})).tolist() == [True, False, False]
    with pytest.raises(ValueError, match="'C' parameter of SVC"):
        search(SVC(), {"C": [-1]}, error_score="raise")
    with pytest.raises(ValueError, match="'C' parameter of SVC"):
        voters().set_params(svc__C=-1).fit(X, Y)


def test_no_local_step_starts_after_one_has_failed(block: None) -> None:
    started = []

    class Failing(RidgeClassifier):
        def fit(self, *_: Any) -> None:
            started.append(self)
            raise ArithmeticError

    with pytest.raises(ArithmeticError):
        ensemble.VotingClassifier([(name, Failing()) for name in "abcd"]).fit(X, Y)
    assert len(started) == 1


@pytest.mark.parametrize("action", ["default", "ignore"])
def test_warnings_follow_the_filters(block: None, action: Any, capsys: pytest.CaptureFixture[str]) -> None:
    with warnings.catch_warnings(action=action, category=ConvergenceWarning):
        selection.cross_val_score(LogisticRegression(max_iter=1), X, Y, cv=2)
    assert ("ConvergenceWarning" in capsys.readouterr().err) == (action == "default")


def test_unseeded_tasks_draw_different_numbers(block: None) -> None:
    task = delayed(lambda: (np.random.rand(), np.random.default_rng().random()))()
    assert np.unique(Parallel(batch_size=1)([task] * 4)).size == 8
