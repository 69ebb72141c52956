"""A call warns if its result may depend on the order in which the sandbox leaves equal numbers."""

import numpy as np
import pandas as pd
import pytest

from noria import LocalExecutor, SandboxWarning
from noria.client.calls import PreparedFunction
from noria.client.runtime_choice import RuntimeChoice
from noria.functions.preludes.bytecode import packed

pytestmark = pytest.mark.long

TABLE = pd.DataFrame({"score": np.arange(100) % 3, "age": np.arange(100.0)})
OBSERVER = packed("tie_guest")


def defined_orders(table):
    scores = table.score.to_numpy()
    return (
        table.sort_values("score", kind="stable").age.tolist(),
        table.sort_values(["score", "age"]).age.tolist(),
        table.sort_values("age").age.tolist(),
        np.argsort(scores, stable=True).tolist(),
        scores[:9].reshape(3, 3).argsort().tolist(),
        np.ma.array([2.0, 1.0, 3.0], mask=[0, 0, 1]).argsort().tolist(),
        np.unique(scores, return_inverse=True)[1].tolist(),
        table.groupby("score").age.mean().tolist(),
    )


def test_only_an_unstable_sort_of_ties_warns(science):
    with LocalExecutor(1, runtime=science) as executor:
        assert executor.submit(defined_orders, TABLE).result() == defined_orders(TABLE)
        for sort in (
            lambda table: table.sort_values("score").head(10).age.mean(),
            lambda table: table.score.sort_values(ascending=False).index[0],
            lambda table: table.set_index("score").sort_index().age.iloc[0],
            lambda table: np.argsort(table.to_numpy(), axis=0).tolist(),
        ):
            with pytest.warns(SandboxWarning, match='kind="stable".*test_ties.py, line'):
                list(executor.map(sort, [TABLE[:3], TABLE], chunksize=2))


def test_only_a_sorting_call_carries_the_observer(science):
    def has_observer(function):
        return OBSERVER in PreparedFunction(function, RuntimeChoice(None, ())).call([TABLE]).archive

    assert has_observer(defined_orders)
    assert not has_observer(lambda table: table.age.mean())
