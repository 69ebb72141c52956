"""Real scripts, guards and commands on a local network."""

import json
import os
import signal
import subprocess
import sys
from contextlib import closing, contextmanager

import pytest

from noria.bindings.market.values import JobState
from noria.primitives.types import NOR
from tests.cli.command import noria
from tests.client.job.guard_command import command_of
from tests.client.runtime import python_runtime
from tests.market.processes import SECONDS, market_of
from tests.node.networks import quick_network, wait_for

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(900)]


class Desk:
    def __init__(self, market):
        self.market = market
        self.user = market.user()
        folder = str(market.network.folder)
        self.environment = self.user.environment | {"NORIA_NODE": folder, "NORIA_JOB_GUARD": "on"}

    def python(self, *words):
        """This returns only if no guard holds the script's pipes."""
        environment = os.environ | self.environment
        command = [sys.executable, *words]
        return subprocess.run(command, env=environment, capture_output=True, timeout=SECONDS, process_group=0)

    def run(self, linger=600, **task):
        done = self.python("-m", "tests.client.linger.script", json.dumps({"linger": linger, **task}))
        assert done.returncode == (-signal.SIGKILL if "dies" in task else 0), done.stderr.decode()
        return [json.loads(line) for line in done.stdout.splitlines()]

    def noria(self, *words):
        done = noria(*words, environment=self.environment)
        assert done.returncode == 0, done
        return done.stdout + done.stderr

    def rows(self):
        with closing(self.user.journal()) as journal:
            return journal.jobs()

    def wait_for_guards(self):
        wait_for("the guards end", lambda: not any(command_of(row.pid) for row in self.rows()), SECONDS)

    def check_charges(self):
        """Wait until all jobs have ended. The chain, the miner's receipts and `job list` must then agree."""
        jobs = {row.number for row in self.rows()}
        money = self.market.wait_money(
            "the jobs end", lambda money: all(money.states[job] is JobState.ENDED for job in jobs)
        )
        listed = noria("job", "list", "--json", "--all", environment=self.environment).stdout
        for job in jobs:
            shown = sum(int(row["spent_wei"]) for row in json.loads(listed)["jobs"] if row["job"] == job)
            assert money.committed[job] == self.market.earned(job) == shown > 0
        with closing(self.user.journal()) as journal:
            assert not journal.bans(self.rows()[0].chain)


@contextmanager
def a_market(folder):
    python_runtime()
    with quick_network(folder / "net", 1) as network, market_of(network, folder) as market:
        try:
            yield market
        finally:
            # A guard ends when its journal is gone.
            for user in market.users:
                (user.home / "jobs.sqlite").unlink(missing_ok=True)


@pytest.fixture
def desk(tmp_path):
    with a_market(tmp_path) as market:
        yield Desk(market)


def test_scripts_share_a_job_until_a_payment_its_guard_or_the_networks_end_closes_it(desk):
    views = desk.run(executors=2)
    desk.run(dies="after parking")
    views += desk.run()
    assert {(view["job"], view["state"], view["done"]) for view in views} == {(1, "lingering", 2)}
    assert len({view["spent"] for view in views}) == 1
    assert "lingers for" in desk.noria("job", "show")
    assert desk.noria("job", "receipts", "1").count(" fuel ") == 8
    balance = json.loads(desk.noria("wallet", "balance", "--json"))
    assert "lingers for" in balance["jobs"][0]["returns"]
    desk.noria("send", "--to", balance["address"], "--amount", f"{int(balance['wei']) + NOR} wei")
    assert desk.run(linger=0.5)[0]["job"] == 2
    desk.run(linger=0, dies="before parking")
    wait_for("the guard closes the job", lambda: desk.rows()[0].state != "running", SECONDS)
    desk.check_charges()

    desk.run()
    desk.noria("network", "down", "--dir", str(desk.market.network.folder))
    assert desk.rows()[0].state == "closed"
    desk.wait_for_guards()


@pytest.mark.soak
def test_joblib_adopts_and_a_job_that_needs_the_money_closes_instead_of_asking_the_faucet(desk):
    source = (
        "import joblib, noria.joblib\n"
        "for _ in range(2):\n"
        "    with joblib.parallel_config('noria', linger=600, budget='50 NOR', miners=1, replicas=1):\n"
        "        print(joblib.Parallel()(joblib.delayed(abs)(-n) for n in range(3)))"
    )
    assert desk.python("-c", source).stdout == b"[0, 1, 2]\n" * 2
    assert [(row.number, row.is_lingering) for row in desk.rows()] == [(1, True), (1, False)]
    [view] = desk.run(linger=0, budget="60 NOR")
    assert view["job"] == 2
    assert int(view["balance"]) < 40 * NOR
    desk.wait_for_guards()
