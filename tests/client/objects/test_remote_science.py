"""Models and other objects of the scientific libraries return, answer and load correctly."""

from collections.abc import Iterator
from typing import Any

import numpy as np
import pytest
from scipy import stats
from scipy.spatial import cKDTree
from sklearn.base import BaseEstimator, TransformerMixin, clone
from sklearn.datasets import load_iris
from sklearn.neighbors import KNeighborsClassifier
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer

from noria import LocalExecutor, Remote, RepeatedRandomNumbers, UnencodableValue
from noria.client import remote as remotes
from noria.work.runtimes import Runtime

pytestmark = pytest.mark.science

X, Y = load_iris(return_X_y=True)


class Centre(TransformerMixin, BaseEstimator):
    def fit(self, values: Any, target: Any = None) -> "Centre":
        self.mean_ = values.mean(axis=0)
        return self

    def transform(self, values: Any) -> Any:
        return values - self.mean_


class Lengths(np.ndarray):
    unit = ""


def train(scale: float) -> Any:
    steps = FunctionTransformer(lambda values: values * scale), Centre(), KNeighborsClassifier(1)
    model = make_pipeline(*steps).fit(X, Y)
    return model, model.score(X, Y)


def lengths() -> Any:
    made = np.arange(3.0).view(Lengths)
    made.unit = "m"
    return made, cKDTree(X)


@pytest.fixture(scope="module")
def executor(science: Runtime) -> Iterator[LocalExecutor]:
    with LocalExecutor(1, progress=False) as made:
        yield made
    remotes._SANDBOXES.close()


def test_a_model_runs_once_predicts_and_loads(executor: LocalExecutor) -> None:
    before = executor.stats().units
    (model, score), (other, _) = executor.map(train, [2.0, 3.0], chunksize=2)
    assert (type(model), score, executor.stats().units - before) == (Remote, 1.0, 1)
    np.testing.assert_array_equal(model.predict(X), Y)
    np.testing.assert_array_equal(other.load().predict(X), Y)
    assert type(other.load()[1]) is Centre
    with pytest.raises(TypeError, match=r"fit\(\) changes <Remote Pipeline"):
        model.fit(X, Y[::-1])
    with pytest.raises(ValueError, match="read-only"):
        model.classes_[0] = 5
    unfitted = clone(model)
    assert unfitted[2].n_neighbors == 1
    assert not hasattr(unfitted[1], "mean_")


def test_equal_units_give_equal_pickles(executor: LocalExecutor) -> None:
    receipts = []
    for _ in range(2):
        with LocalExecutor(1, progress=False, seed=3) as fresh:
            future = fresh.submit(train, 2.0)
        receipts.append((future.receipt.unit_id, future.receipt.output_id))
    assert receipts[0] == receipts[1]


def test_loading_loses_no_part_and_misreads_no_bits(executor: LocalExecutor) -> None:
    array, tree = (each.load() for each in executor.submit(lengths).result())
    assert (type(array), array.unit, array.tolist()) == (Lengths, "m", [0, 1, 2])
    assert tree.query(X[7]) == (0, 7)
    with pytest.raises(UnencodableValue, match="long doubles differ"):
        executor.submit(lambda: np.ones(2, np.longdouble)).result()


def test_a_graph_answers_but_does_not_change(executor: LocalExecutor) -> None:
    def path() -> Any:
        import networkx

        return networkx.path_graph(4, networkx.DiGraph)

    graph = executor.submit(path).result()
    assert graph.number_of_edges() == 3
    with pytest.raises(TypeError, match=r"add_edge\(\) changes"):
        graph.add_edge(3, 0)


@pytest.mark.filterwarnings("error")
def test_a_returned_distribution_draws_new_numbers_or_warns(executor: LocalExecutor) -> None:
    normal = executor.submit(lambda: stats.norm()).result()
    assert list(executor.map(normal.cdf, [0, 0])) == [0.5, 0.5]
    assert len(set(executor.map(lambda seed: normal.rvs(random_state=seed), [1, 2]))) == 2
    assert len({executor.submit(normal.rvs, random_state=seed).result() for seed in (1, 2)}) == 2
    assert len({*executor.map(lambda _: normal.rvs(), [1, 1]), normal.rvs(), normal.rvs()}) == 4
    assert normal.load().random_state is np.random.mtrand._rand

    def seeded() -> Any:
        made = stats.norm()
        made.random_state = 1
        return made

    with pytest.warns(RepeatedRandomNumbers):
        list(executor.map(executor.submit(seeded).result().rvs, [1, 1]))


def test_a_comparison_says_that_it_cannot_see_inside(executor: LocalExecutor) -> None:
    comparison = executor.estimate(lambda count: KNeighborsClassifier(count).fit(X, Y), [1], compare=True)
    assert "A Remote is not compared" in str(comparison)
