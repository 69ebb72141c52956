"""Real miners, agents and commands on a real Slurm."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from PIL import Image

from noria import Executor
from noria.cluster.jobqueue.queue import BatchQueue
from noria.cluster.tickets import TicketStore
from noria.node.devnet.settings import change_settings
from noria.operate.miner.agents import fleet_folder
from tests.cli.command import assert_one_line_error, file_with, noria
from tests.cli.market_network import User
from tests.client.runtime import python_runtime
from tests.cluster.jobqueue.slurm import missing, private_slurm
from tests.cluster.jobqueue.tables import GPUS, profile, table
from tests.jail.gpus.conftest import Hardware
from tests.node.networks import make_quick_network, started, wait_for

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
ROOT = Path(__file__).parents[3]
SECONDS = 300
QUICK = {"cores": 1, "wait": "0s", "poll": "1s", "idle": "5s"}


@pytest.fixture(scope="module")
def daemons():
    if problem := missing():
        pytest.skip(problem)
    with private_slurm() as slurm:
        yield slurm


@pytest.fixture
def slurm(daemons):
    yield daemons
    daemons.clear()


@contextmanager
def miners(folder, count, **changes):
    """Run a network whose first miner has only the cores of batch jobs."""

    def make():
        network = make_quick_network(folder / "network", count)
        file = file_with(folder / "batch.toml", table(**QUICK | changes))
        settings = {"agents": 0, "agents_host": "127.0.0.1", "agents_only": True, "batch": str(file)}
        change_settings(replace(network, nodes=network.nodes[:1]), settings)
        return network

    python_runtime()
    with started(make) as network:
        wait_for("the fleet", lambda: status(network)["batch"], SECONDS)
        yield network


def status(network):
    return json.loads((fleet_folder(network.folder) / "status.json").read_text())


def trial(folder, *words, **changes):
    file = file_with(folder / "batch.toml", table(folder=str(folder / "jobs"), **QUICK | changes))
    home = dict.fromkeys(("XDG_DATA_HOME", "XDG_STATE_HOME"), str(folder))
    return noria("miner", "test-batch", file, "--agents-host", "127.0.0.1", *words, environment=home)


def test_the_readme_runs_on_agents_that_come_are_preempted_and_go(slurm, tmp_path):
    def two_are_busy():
        return [agent["busyCores"] for agent in status(network)["agents"]] == [1, 1]

    code = re.search(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)[1]
    gate = tmp_path / "gate"
    held = [sys.executable, "-P", str(Path(__file__).with_name("held_noria.py")), str(gate)]
    # With this memory, each job needs a node of its own.
    with miners(tmp_path, 2, jobs_max=2, memory="16 GiB", command=held) as network:
        assert (status(network)["agents"], slurm.jobs()) == ([], [])
        command = [sys.executable, file_with(tmp_path / "fractal.py", code)]
        with subprocess.Popen(
            command, cwd=tmp_path, env=os.environ | User(network, tmp_path).environment
        ) as script:
            try:
                wait_for("two busy agents", two_are_busy, SECONDS)
                lost, _ = slurm.jobs()
                slurm.preempt(lost)
                slurm.wait(lambda: lost not in slurm.jobs())
                gate.touch()
                assert script.wait(SECONDS) == 0
            finally:
                script.kill()
        assert slurm.field(lost, "State") == "PREEMPTED"
        wait_for("no jobs", lambda: status(network)["batch"] == ["slurm: 0 of at most 2 jobs"], SECONDS)
        shown = json.loads(noria("miner", "status", "--dir", network.folder).stdout)["fleet"]
        assert (shown["agents"], shown["batch"]) == ([], ["slurm: 0 of at most 2 jobs"])
        assert TicketStore(fleet_folder(network.folder)).all() == []
        slurm.wait(lambda: not slurm.jobs())

        (tmp_path / "batch.toml").write_text(table(**QUICK))
        tried = noria("miner", "test-batch", "--dir", network.folder)
        assert tried.stdout == "batch jobs work: slurm\n", tried
        assert "can read the miner's keys" in tried.stderr
    with Image.open(tmp_path / "fractal.png") as ours, Image.open(ROOT / "docs/images/fractal.png") as right:
        assert ours.tobytes() == right.tobytes()


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"setup": "modul load python"}, ["'setup' failed", "modul: command not found"]),
        pytest.param(
            {"options": ["--partition=none"]},
            ["'submit' failed", "invalid partition"],
            marks=pytest.mark.soak,
        ),
        pytest.param(
            {"command": ["/absent/noria"]}, ["'join' failed", "No such file"], marks=pytest.mark.soak
        ),
    ],
)
def test_the_trial_names_the_failing_step(slurm, tmp_path, changes, words):
    assert_one_line_error(trial(tmp_path, **changes), 1, *words)
    assert slurm.jobs() == []


def test_the_trial_does_not_wait_for_a_job_above_the_partitions_limit(slurm, tmp_path):
    slurm.run("scontrol", "update", "PartitionName=spare", "MaxTime=60")
    try:
        done = trial(tmp_path)
    finally:
        slurm.run("scontrol", "update", "PartitionName=spare", "MaxTime=UNLIMITED")
    # Slurm gives PartitionConfig or PartitionTimeLimit, depending on the moment of the listing.
    assert_one_line_error(done, 1, "'start' failed", "cannot start", "reason is Partition")
    assert "--timeout" not in done.stderr
    assert slurm.jobs() == []


def test_the_trial_runs_a_native_call_although_each_command_times_out_once(slurm, tmp_path, monkeypatch):
    (tmp_path / "bin").mkdir()
    # sbatch has its effect, and the others have none.
    for name, first in (("sbatch", '"$real" "$@" >/dev/null'), ("squeue", ":"), ("scancel", ":")):
        text = (
            f'#!/bin/sh\nreal={shutil.which(name)}\nmkdir "$0.failed" 2>/dev/null || exec "$real" "$@"\n'
            f"{first}\necho Socket timed out >&2; exit 1\n"
        )
        file_with(tmp_path / "bin" / name, text).chmod(0o755)
    with monkeypatch.context() as patch:
        patch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
        done = trial(tmp_path, native=True)
    assert done.stdout == "batch jobs work: slurm\n", done
    assert "native: ok" in done.stderr
    assert len(list(tmp_path.glob("bin/*.failed"))) == 3
    assert slurm.jobs("--states=pending,running") == []


def test_the_trial_cancels_a_job_that_does_not_start(slurm, tmp_path):
    done = trial(tmp_path, "--timeout", "1s", options=["--hold"])
    assert_one_line_error(done, 1, "'start' failed", "still held")
    assert slurm.jobs() == []


@pytest.mark.parametrize("number", [signal.SIGTERM, pytest.param(signal.SIGHUP, marks=pytest.mark.soak)])
def test_a_signal_cancels_the_trials_job(slurm, tmp_path, number):
    file = file_with(tmp_path / "batch.toml", table(options=["--hold"], **QUICK))
    command = [sys.executable, "-m", "noria.cli.main", "miner", "test-batch", file, "--agents-host=127.0.0.1"]
    variables = os.environ | dict.fromkeys(("XDG_DATA_HOME", "XDG_STATE_HOME"), str(tmp_path))
    with subprocess.Popen(
        command, env=variables, stderr=subprocess.PIPE, text=True, process_group=0
    ) as tried:
        try:
            slurm.wait(slurm.jobs)
            os.killpg(tried.pid, number)
            assert f"error: {number.name} has stopped the test" in tried.communicate(timeout=SECONDS)[1]
        finally:
            tried.kill()
    assert slurm.jobs() == []


@pytest.mark.soak
def test_network_up_applies_an_edited_file_unless_it_is_invalid(slurm, tmp_path):
    def up(text):
        file_with(tmp_path / "batch.toml", text)
        home = dict.fromkeys(("XDG_DATA_HOME", "XDG_STATE_HOME"), str(tmp_path))
        return noria("network", "up", "--dir", network.folder, "--until", "nothing", environment=home)

    with miners(tmp_path, 1) as network:
        pid_file = network.folder / "node-1.pid"
        pid = pid_file.read_text()
        assert "using the network" in up("# A comment\n" + table(**QUICK)).stderr
        assert_one_line_error(up("rubbish"), 2, "not valid TOML")
        assert pid_file.read_text() == pid
        assert "new batch settings" in up(table(**QUICK, jobs_max=3)).stderr
        wait_for("the new limit", lambda: status(network)["batch"] == ["slurm: 0 of at most 3 jobs"], 30)


def test_a_job_is_listed_by_its_name_with_the_reason_for_its_state(slurm, tmp_path):
    name = "noria-0123456789ab"
    with closing(BatchQueue()) as queue:
        job = queue.submit(profile(cores=1, options=["--hold"]), tmp_path, "true", name)
        [entry] = [entry for entry in queue.listing("slurm") if entry.name == name]
        assert (entry.id, entry.state, entry.reason[:7]) == (job, "held", "JobHeld")
        queue.cancel("slurm", [job])
        assert [entry.state for entry in queue.listing("slurm") if entry.name == name] == ["ended"]


@pytest.mark.soak
def test_a_wrong_setup_pauses_the_miners_submissions(slurm, tmp_path):
    with miners(tmp_path, 1, setup="modul load python", jobs_max=1) as network:
        code = "import noria\nwith noria.Executor('2 NOR', replicas=1) as e: e.submit(abs, 1).result()"
        variables = os.environ | User(network, tmp_path).environment
        with subprocess.Popen([sys.executable, "-c", code], env=variables) as call:
            try:
                pause = "paused for .* 3 jobs .* modul: command not found"
                wait_for("a pause", lambda: re.search(pause, str(status(network)["batch"])), SECONDS)
                assert call.poll() is None
            finally:
                call.kill()


@pytest.mark.soak
def test_an_agent_leaves_before_its_time_limit_and_is_replaced(slurm, tmp_path, monkeypatch):
    with miners(tmp_path, 1, time="1m", idle="1h", jobs_max=1) as network:
        for name, value in User(network, tmp_path).environment.items():
            monkeypatch.setenv(name, value)
        with Executor("2 NOR", replicas=1, progress=False) as executor:
            assert executor.submit(abs, -1).result(SECONDS) == 1
            [job] = slurm.jobs()
            slurm.wait(lambda: not slurm.jobs())
            assert [slurm.field(job, name) for name in ("State", "TimeLimit", "Requeue")] == [
                "COMPLETED",
                "1:00",
                "0",
            ]
            assert executor.submit(abs, -2).result(SECONDS) == 2


@pytest.mark.soak
def test_an_agent_offers_only_the_gpu_that_slurm_has_granted(slurm, tmp_path):
    hardware = Hardware(tmp_path / "root")
    hardware.nvidia(0, mib=16_384)
    hardware.nvidia(1, mib=8_192)
    code = (
        "import pathlib, noria.cli.main, noria.jail.gpus.devices as devices;"
        f"devices.ROOT = pathlib.Path('{hardware.root}'); noria.cli.main.main()"
    )
    changes = GPUS | {
        "gpus": 1,
        "setup": f"PATH={hardware.root}/bin:$PATH",
        "command": [sys.executable, "-c", code],
    }
    done = trial(tmp_path, **changes)
    assert done.returncode == 0, done
    slurm.clear()
    slurm.run("sbatch", "--gres=gpu:1", "--wrap=sleep 600")
    slurm.wait(lambda: slurm.jobs("--states=running"))
    assert_one_line_error(trial(tmp_path, **changes), 1, "'resources' failed", "only 8192 MiB")
