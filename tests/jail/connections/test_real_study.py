"""Optuna's workers on two miners of a local network share one study in PostgreSQL."""

import ast
import subprocess

import pytest

from tests.fixtures import REPOSITORY
from tests.native.jails import require_jail
from tests.postgres import postgres

pytestmark = [pytest.mark.conformance, pytest.mark.timeout(1800)]
PYTHON = REPOSITORY / "build/real-pools/bin/python"
NETWORK = (PYTHON, "-m", "noria.cli.main", "network")
DATABASE = "db.noria.test"
STUDY = """
import os, time

import optuna
from noria import NativeExecutor


def create():
    optuna.create_study(study_name="bowl", storage=os.environ["STORAGE"])


def objective(trial):
    return (trial.suggest_float("x", -10, 10) - 2) ** 2


def search(worker):
    study = optuna.load_study(study_name="bowl", storage=os.environ["STORAGE"])
    study.optimize(objective, n_trials=10)
    study.set_user_attr(worker, "done")
    # Neither worker ends before the other has written, so both are connected at the same time.
    while len(study.user_attrs) < 2:
        time.sleep(0.1)
    return len(study.trials), study.best_value


with NativeExecutor(
    connect=["db.noria.test:5432"],
    secrets={"STORAGE": os.environ["STORAGE"]},
    packages=["psycopg", "psycopg-binary"],
    miners=2,
    time_limit=900,
) as executor:
    executor.submit(create).result()
    views = list(executor.map(search, ["first", "second"]))
    print((views, sum(place.done > 0 for place in executor.stats().places)))
"""


def run(*words, folder):
    done = subprocess.run(words, cwd=folder, capture_output=True, text=True, timeout=1500)
    assert done.returncode == 0, done.stderr
    return done


def test_workers_on_two_miners_share_a_study(tmp_path, monkeypatch):
    if not PYTHON.exists():
        pytest.skip("this needs `make real-pools`")
    require_jail()
    (tmp_path / "project").mkdir()
    (tmp_path / "project/study.py").write_text(STUDY)
    network = tmp_path / "network"
    for name in ("XDG_STATE_HOME", "XDG_DATA_HOME"):
        monkeypatch.setenv(name, str(tmp_path / name))
    monkeypatch.setenv("NORIA_NODE", str(network))

    with postgres() as server:
        options = ["--nodes", "2", "--no-hosting", "--native", "--native-connect", server.pin(DATABASE)]
        try:
            run(*NETWORK, "up", "--dir", network, *options, folder=tmp_path)
            monkeypatch.setenv("STORAGE", server.url(DATABASE, "postgresql+psycopg"))
            done = run(PYTHON, "study.py", folder=tmp_path / "project")
        finally:
            run(*NETWORK, "down", "--dir", network, folder=tmp_path)
        trials = server.rows("select study_id, state, count(distinct number) from trials group by 1, 2")
        [[best]] = server.rows("select min(value) from trial_values")

    assert trials == [["1", "COMPLETE", "20"]]
    assert ast.literal_eval(done.stdout.splitlines()[-1]) == ([(20, float(best))] * 2, 2)
    assert server.password not in done.stdout + done.stderr
    # The miners' logs name the destination, so they are the ones that could have shown the password.
    logs = "".join(path.read_text() for path in network.glob("*.log"))
    assert f"{DATABASE}:5432" in logs
    assert server.password not in logs
