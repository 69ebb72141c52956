"""Estimators and their scores under another scikit-learn than the sandbox's."""

import sys

import numpy as np
import pytest
import sklearn
from joblib import parallel_config
from sklearn.ensemble import RandomForestClassifier
from sklearn.exceptions import FitFailedWarning
from sklearn.model_selection import GridSearchCV, cross_val_score
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler
from sklearn.svm import SVC

from noria import LocalExecutor
from noria.client.resume.identity.sandbox import SandboxIdentities
from noria.functions.capture.science.libraries import constructor_call
from noria.joblib import ScoreLost

pytestmark = [pytest.mark.science, pytest.mark.filterwarnings("ignore::noria.LibraryVersionDiffers")]

X = np.arange(8.0).reshape(8, 1)
Y = np.array([0, 1] * 4)


class Forest(RandomForestClassifier):
    def __init__(self, size=1):
        super().__init__(2 * size)
        self.size = size


class FailsThere(SVC):
    def fit(self, values, target):
        if sys.platform == "wasi":
            raise ValueError("a removed option")
        return super().fit(values, target)


@pytest.fixture(autouse=True)
def other_version(monkeypatch):
    monkeypatch.setattr(sklearn, "__version__", "1.8.0")


@pytest.fixture(scope="module")
def executor(science):
    with LocalExecutor(1) as made:
        yield made


def test_a_constructor_gets_only_the_changed_parameters():
    assert constructor_call(SVC(C=1, degree=3, tol=0.5))[0].keywords == {"C": 1, "tol": 0.5}
    assert constructor_call(SVC().fit(X, Y)) is None


def described(model):
    requests = model[0].get_metadata_routing().fit.requests
    return type(model[0].fit_transform(X)).__name__, requests, model[1].n_estimators, model[1].max_depth


def test_nested_estimators_keep_what_their_constructors_do_not_set(executor):
    with sklearn.config_context(enable_metadata_routing=True):
        scaler = StandardScaler().set_output(transform="pandas").set_fit_request(sample_weight="w")
    forest = Forest(3)
    forest.max_depth = 2
    found = executor.submit(described, make_pipeline(scaler, forest)).result()
    assert found == ("DataFrame", {"sample_weight": "w"}, 6, 2)


def test_a_fingerprint_does_not_depend_on_the_form_in_which_an_estimator_travels(executor, monkeypatch):
    identities = SandboxIdentities(executor._backend.sandbox)
    key, fingerprint = identities.of(repr).call((SVC(C=2),), {})
    monkeypatch.undo()
    pickled_key, pickled = identities.of(repr).call((SVC(C=2),), {})
    assert (key, fingerprint.parts) == (pickled_key, pickled.parts)


@pytest.mark.filterwarnings("ignore:One or more of the test scores", "ignore:Module globals is missing")
def test_a_score_is_nan_only_if_the_fit_fails_here_too(executor):
    with parallel_config(backend="noria", executor=executor):
        with pytest.warns(FitFailedWarning):
            search = GridSearchCV(SVC(), {"C": [-1, 1]}, cv=2).fit(X, Y)
        assert np.isnan(search.cv_results_["mean_test_score"]).tolist() == [True, False]
        with pytest.raises(ScoreLost, match=r"a removed option.*1\.8\.0.*1\.9\.1"):
            cross_val_score(FailsThere(), X, Y, cv=2)


def test_a_local_error_in_reading_the_results_names_the_versions(executor):
    block = parallel_config(backend="noria", executor=executor)
    with pytest.raises(ValueError, match=r"1\.8\.0.*1\.9\.1"), block:
        (_,) = cross_val_score(SVC(), X, Y, cv=2)
