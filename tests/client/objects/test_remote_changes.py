"""A use of a `Remote` has its native effect, or raises `TypeError`."""

import collections
import io
import pickle
import re
from collections.abc import Iterator
from contextlib import nullcontext
from typing import Any

import numpy as np
import pytest

from noria import LocalExecutor, NativeExecutor, Remote, SandboxWarning
from noria.client import remote as remotes
from tests.client.object_tasks import Ledger
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail

pytestmark = pytest.mark.slow


class Restless:
    def __init__(self) -> None:
        self.pattern, self.count, self.inner = re.compile(""), 0, Ledger(1)
        self.table: Any = collections.defaultdict(list, a=[1])

    def __getitem__(self, key: str) -> Any:
        return self.table[key]

    def __iter__(self) -> Any:
        return self

    def __next__(self) -> int:
        if self.ticket > 2:
            raise StopIteration
        return self.count

    def __neg__(self) -> int:
        return self.ticket

    @property
    def ticket(self) -> int:
        self.count += 1
        return self.count

    def both(self) -> Any:
        return {"own": self.table["a"], "fresh": [1]}

    def fill(self, given: Any) -> None:
        given.append(1)

    def write(self, file: Any) -> None:
        file.write(b"new")


def counter() -> Any:
    calls = []
    return lambda: calls.append(1)


@pytest.fixture(scope="module")
def executor() -> Iterator[LocalExecutor]:
    with LocalExecutor(1, progress=False) as made:
        yield made
    remotes._SANDBOXES.close()


@pytest.fixture
def restless(executor: LocalExecutor) -> Any:
    python_runtime()
    return executor.submit(Restless).result()


@pytest.mark.long
@pytest.mark.parametrize("use", [lambda one: one["b"], list, lambda one: -one, lambda one: one.ticket])
def test_every_kind_of_use_is_checked(restless: Any, use: Any) -> None:
    use(native := Restless())
    assert pickle.dumps(native) != pickle.dumps(Restless())
    with pytest.raises(TypeError, match="a Remote cannot change"):
        use(restless)


@pytest.mark.long
@pytest.mark.parametrize(
    "part",
    [
        lambda one: one["a"],
        lambda one: one.table["a"],
        lambda one: one.inner.entries,
        lambda one: one.both()["own"],
    ],
)
def test_a_changed_part_stops_the_next_use(executor: LocalExecutor, restless: Any, part: Any) -> None:
    for use in (str, pickle.dumps, Remote.load, lambda one: executor.submit(id, one).result()):
        part(restless).append(2)
        with pytest.raises(TypeError, match="you changed the copy"):
            use(restless)
    assert part(restless) == [1]


def test_a_fresh_answer_is_the_users_own(restless: Any) -> None:
    restless.both()["fresh"].append(2)
    assert restless["a"] is restless["a"]


def test_a_closure_cannot_change(executor: LocalExecutor, restless: Any) -> None:
    with pytest.raises(TypeError, match="a Remote cannot change"):
        executor.submit(counter).result()()


@pytest.mark.long
def test_a_changed_argument_is_refused_or_written_back(restless: Any) -> None:
    with pytest.raises(TypeError, match="changes an argument"):
        restless.fill([])
    (file := io.BytesIO()).write(b"old ")
    restless.write(file)
    assert (file.getvalue(), file.tell()) == (b"old new", 7)


def table() -> Any:
    import pandas as pd

    return pd.DataFrame({"x": np.arange(1.0, 31), "y": np.arange(30.0) ** 1.5 % 7, "g": [0, 1, 1] * 10})


def groups() -> Any:
    return table().groupby("g")


def regression() -> Any:
    from statsmodels.regression.linear_model import OLS

    return OLS(table().y, table()[["x", "g"]]).fit()


def series_model() -> Any:
    from statsmodels.tsa.arima.model import ARIMA

    return ARIMA(table().y, order=(1, 0, 0)).fit()


def figure() -> Any:
    from matplotlib.figure import Figure

    (made := Figure()).subplots().plot([1, 2])
    return made


@pytest.mark.soak
@pytest.mark.science
def test_libraries_fill_caches_but_do_not_change(science: Any, executor: LocalExecutor) -> None:
    import pandas as pd

    grouped, results, drawn = (executor.submit(make).result() for make in (groups, regression, figure))
    # The last digit of a power depends on this machine's processor.
    pd.testing.assert_frame_equal(grouped.mean(), groups().mean(), rtol=1e-14)
    assert "R-squared" in str(results.summary())
    assert results.predict([[1, 0]]) == pytest.approx([results.params["x"]])
    assert len(executor.submit(series_model).result().forecast(2)) == 2
    drawn.savefig(file := io.BytesIO())
    assert file.getvalue().startswith(b"\x89PNG")
    for change in (results.remove_data, drawn.add_subplot, lambda: drawn.axes[0].set_title("x")):
        with pytest.raises(TypeError, match="a Remote cannot change"):
            change()


def halved(values: Any) -> Any:
    return values / 2


@pytest.mark.science
@pytest.mark.long
def test_a_formula_gets_the_globals_that_it_calls(science: Any, executor: LocalExecutor) -> None:
    def slope(data: Any) -> float:
        import statsmodels.formula.api as smf

        return float(smf.ols("halved(y) ~ np.log(x)", data).fit().params.iloc[1])

    data = table()
    expected = np.polyfit(np.log(data.x), data.y / 2, 1)[0]
    assert executor.submit(slope, data).result() == pytest.approx(expected)


TOTAL = 0
HISTORY: list[int] = []


class Counting:
    count = 0

    def __init__(self) -> None:
        self.pattern = re.compile("")

    def in_class(self) -> int:
        Counting.count += 1
        return 1

    def in_global(self) -> int:
        global TOTAL
        TOTAL += 1
        return 1

    def in_list(self) -> int:
        HISTORY.append(1)
        return 1

    def in_default(self, seen: list[int] = []) -> int:  # noqa: B006
        seen.append(1)
        return 1

    def reads(self) -> bool:
        return TOTAL + len(HISTORY) + Counting.count >= 0


@pytest.mark.long
@pytest.mark.parametrize("is_native", [False, True])
def test_a_change_to_a_module_or_a_class_gives_a_warning(executor: LocalExecutor, is_native: bool) -> None:
    (require_jail if is_native else python_runtime)()
    with NativeExecutor.local(1, memory="512 MiB") if is_native else nullcontext(executor) as chosen:
        remote = chosen.submit(Counting).result()
    assert isinstance(remote, Remote)
    assert remote.reads()
    changes = {
        "in_class": "Counting.count",
        "in_global": "TOTAL",
        "in_list": "HISTORY",
        "in_default": "state",
    }
    for method, changed in changes.items():
        with pytest.warns(SandboxWarning, match=f"changes .*{changed}"):
            assert getattr(remote, method)() == 1
