"""One bad day on a real batch system: python -m tests.cluster.jobqueue.real.bad_day SYSTEM FOLDER.

`nodes.inside` must start it. Paid native calls run while an administrator disturbs the miner's jobs.
"""

import json
import os
import signal
import sys
import time
from contextlib import contextmanager
from datetime import datetime
from functools import cached_property
from pathlib import Path

from noria import NativeExecutor
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND
from noria.operate.miner.agents import fleet_folder
from tests.cli.command import noria
from tests.cli.market_network import User
from tests.cluster.jobqueue.real.condor import CondorCluster
from tests.cluster.jobqueue.real.grid_engine import GridEngineCluster
from tests.cluster.jobqueue.real.nodes import NODE, Site
from tests.cluster.jobqueue.real.slurm import SlurmCluster
from tests.cluster.jobqueue.real.work import square
from tests.cluster.jobqueue.tables import table
from tests.node.networks import call as ask
from tests.node.networks import make_quick_network, wait_for

CLUSTERS = {"slurm": SlurmCluster, "grid-engine": GridEngineCluster, "condor": CondorCluster}
SECONDS = 240
PAUSE_SECONDS = 150
"""Longer than the miner waits for a command's answer."""
CALL_SECONDS = 15
LOST_SECONDS = 4
"""How long each disturbed attempt has run. A charge for it would show."""
SUSPENSIONS = 3
BEGIN = time.monotonic()


def say(text):
    print(f"{time.monotonic() - BEGIN:4.0f} s  {text}", flush=True)


class Day:
    def __init__(self, system, folder):
        self.system = system
        self.site = Site(folder)
        self.cluster = CLUSTERS[system](self.site)
        self.calls = []

    @cached_property
    def network(self):
        """A chain that begins when its miner does."""
        network = make_quick_network(self.site.folder / "network", 1)
        os.environ.update(User(network, self.site.folder).environment)
        return network

    def configure(self, **changes):
        text = table(system=self.system, cores=2, memory="2 GiB", native=True, idle="15s", **changes)
        return self.site.write("batch.toml", text)

    def command(self, *words):
        done = noria(*words, "--agents", "30401")
        assert done.returncode == 0, done
        return done.stdout

    def mine(self, **changes):
        options = ["--agents-only", "--native", "--batch", self.configure(**changes)]
        self.command("network", "up", "--dir", self.network.folder, *options)

    def agents(self):
        return json.loads((fleet_folder(self.network.folder) / "status.json").read_text())["agents"]

    def times_of(self, event):
        lines = self.network.log(self.network.nodes[0]).read_text().splitlines()
        stamps = [json.loads(line)["timestamp"] for line in lines if f'"{event}"' in line]
        return [datetime.fromisoformat(stamp).timestamp() for stamp in stamps]

    def executor(self):
        return NativeExecutor("500 NOR", memory="256 MiB", time_limit="2m", progress=False)

    def submit(self, executor, seconds):
        self.calls.append(executor.submit(square, len(self.calls), seconds))
        return self.calls[-1]

    @contextmanager
    def paused_controller(self):
        daemons = [self.site.daemons[name] for name in self.cluster.controllers]
        for daemon in daemons:
            daemon.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            for daemon in daemons:
                daemon.send_signal(signal.SIGCONT)

    def busy_job(self, call):
        """Wait until the call has run for a while, and return its job."""
        wait_for("a busy agent", lambda: call.done() or any(a["busyCores"] for a in self.agents()), SECONDS)
        time.sleep(LOST_SECONDS)
        assert not call.done(), call.result()
        [job] = self.cluster.running()
        return job

    def wait_for_no_agent(self):
        wait_for("no agent", lambda: not self.agents(), SECONDS)

    def wait_for_empty_queue(self):
        wait_for("an empty queue", lambda: not self.cluster.jobs(), SECONDS, pause=2)


def try_the_settings(day):
    tried = day.command("miner", "test-batch", day.configure())
    assert tried == f"batch jobs work: {day.system}\n"
    day.wait_for_empty_queue()
    say("test-batch has passed")


def pause_the_controller(day):
    day.mine(jobs_max=2)
    with day.executor() as executor:
        day.submit(executor, 1).result(SECONDS)
        assert all(agent["name"].endswith(NODE) for agent in day.agents())
        with day.paused_controller():
            day.submit(executor, 1).result(SECONDS)
            say("a call has run while the controller is paused")
            day.wait_for_no_agent()
            waiting = [day.submit(executor, 1) for _ in range(4)]
            time.sleep(PAUSE_SECONDS)
            assert not any(call.done() for call in waiting), [call.exception(0) for call in waiting]
        returned = time.time()
        resumed = min(call.result(SECONDS)[1] for call in waiting)
    say(f"work has resumed {resumed - returned:.0f} s after the controller's return (target: 60 s)")
    day.wait_for_empty_queue()


def disturb_the_jobs(day):
    """Let one call meet every trouble. The only job that the table allows must be replaced each time."""
    day.mine(jobs_max=1, wait="0s", poll="5s")
    with day.executor() as executor:
        call = day.submit(executor, CALL_SECONDS)
        for _ in range(SUSPENSIONS):
            job = day.busy_job(call)
            day.cluster.suspend(job)
            day.wait_for_no_agent()
            assert job in day.cluster.jobs()
            day.cluster.resume(job)
            say(f"job {job} was suspended until the miner dropped its agent")
        for trouble in (day.cluster.requeue, day.cluster.hold, day.cluster.cancel):
            job = day.busy_job(call)
            trouble(job)
            day.wait_for_no_agent()
            say(f"{trouble.__name__} has ended the agent of job {job}")
        call.result(SECONDS)
    day.wait_for_empty_queue()


def check_the_calls(day):
    def paid_totals():
        totals = ask(day.network.nodes[0], "noria_earnings", 10)["totals"]
        assert int(totals["paidWei"]) == sum(call.cost for call in day.calls), totals
        return totals

    squares, _, worked = zip(*(call.result(0) for call in day.calls), strict=True)
    assert list(squares) == [number**2 for number in range(len(day.calls))]
    paid = wait_for("the miner's pay", paid_totals, SECONDS, pause=2)
    price = int(paid["paidWei"]) / paid["fuel"] * FUEL_PER_CORE_SECOND
    charged = [call.cost / price for call in day.calls]
    assert all(seconds > least - 0.01 for seconds, least in zip(charged, worked, strict=True)), charged
    ends = day.times_of("native_call_ended")
    assert len(ends) == len(day.calls)
    # The disturbed call pays only for time on its last agent.
    assert charged[-1] < ends[-1] - day.times_of("agent_joined")[-1], charged
    say(f"{len(day.calls)} calls are right and paid once, and the queue is empty")


def main(system, folder):
    day = Day(system, Path(folder))
    say(f"{day.cluster.version()} runs")
    for step in (try_the_settings, pause_the_controller, disturb_the_jobs, check_the_calls):
        step(day)


if __name__ == "__main__":
    main(*sys.argv[1:])
