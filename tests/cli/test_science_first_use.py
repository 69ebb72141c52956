"""Grid searches on the four miners of `noria network up --science`."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from sklearn.base import clone
from sklearn.datasets import load_digits
from sklearn.model_selection import train_test_split

from examples.digits.search import main
from noria.node.devnet.layout import has_network, load_network
from noria.node.devnet.processes import stop_nodes
from noria.work.runtimes import Runtime
from tests.cli.command import NORIA
from tests.market.processes import Market, all_end, market_of

SECONDS = 300
LONG_SEARCH = """
import joblib, noria.joblib
from sklearn.datasets import load_iris
from sklearn.model_selection import GridSearchCV
from sklearn.svm import SVC

with joblib.parallel_config(backend="noria", budget="5 NOR"):
    GridSearchCV(SVC(), {"C": range(1, 10_000)}, verbose=2).fit(*load_iris(return_X_y=True))
"""

pytestmark = pytest.mark.timeout(3 * SECONDS)


@pytest.fixture
def market(science: Runtime, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Market]:
    folder = tmp_path / "net"
    monkeypatch.setenv("NORIA_NODE", str(folder))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    try:
        subprocess.check_call(
            [*NORIA, "network", "up", "--science", "--units", "1", "--dir", folder], timeout=SECONDS
        )
        with market_of(load_network(folder), tmp_path) as made:
            yield made
    finally:
        if has_network(folder):
            stop_nodes(load_network(folder), load_network(folder).nodes)


def interrupt_a_search() -> None:
    with subprocess.Popen([sys.executable, "-c", LONG_SEARCH], stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stderr is not None
            assert any(line.startswith("[CV] END") for line in process.stderr)
            process.send_signal(signal.SIGINT)
            _, errors = process.communicate(timeout=SECONDS)
            assert process.returncode == -signal.SIGINT, errors
        finally:
            process.kill()


# A busy machine may cause warnings about waits.
@pytest.mark.soak
@pytest.mark.filterwarnings("default::UserWarning:noria")
def test_the_example_runs_and_ctrl_c_leaves_no_money_locked(
    market: Market, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert len(market.network.nodes) == 4
    user = market.user()
    for name, value in user.environment.items():
        monkeypatch.setenv(name, value)

    search = main(["--folds", "2"])
    assert "18 fits in" in capsys.readouterr().out
    images, _, digits, _ = train_test_split(*load_digits(return_X_y=True), random_state=0)
    native = clone(search).fit(images, digits)
    # Native BLAS rounds differently on each processor, which may move one image across a boundary.
    expected = pytest.approx(native.cv_results_["mean_test_score"], abs=0.001)
    assert search.cv_results_["mean_test_score"] == expected

    interrupt_a_search()
    jobs = sorted(
        market.wait_money("both jobs are on the chain", lambda money: len(money.states) == 2).states
    )
    assert all_end(market, jobs).paid[jobs[0]] > 0 or market.was_reorganised(jobs[0])
