"""A group that stalls and goes on, with real processes on loopback."""

import json
import os
import re
import socket
import subprocess
import sys
import tarfile
from functools import partial

import pytest

from noria.operate.miner.folder import read_account
from noria.primitives.addresses import checksum_address
from tests.cli.command import LIMIT_SECONDS, assert_one_line_error, noria
from tests.cli.network import computers
from tests.cli.network.computers import LOCAL, QUICK_FOUNDER, line_with
from tests.fixtures import require_released
from tests.lab.machines import wait_for

computer = computers.computer
pytestmark = [pytest.mark.soak, pytest.mark.usefixtures("runtime")]
SHORT_DAYS = [sys.executable, "-c", QUICK_FOUNDER.replace("PARAMETERS, **", "PARAMETERS, leak_epochs=8, **")]


def test_status_names_a_lost_founder_and_one_command_ends_the_wait(computer):
    first, second, laptop = map(computer, ("first", "second", "laptop"))
    creating = first.start("create", "uni", "--machines", "2", *LOCAL, program=SHORT_DAYS)
    line = line_with(creating, "noria network join").split()[-1]
    for command in (second.start("join", line, *LOCAL, program=SHORT_DAYS), creating):
        assert command.wait(LIMIT_SECONDS) == 0, command.communicate()
    laptop.output("use", line)
    wait_for("finality", lambda: first.status()["finalized_epoch"], 5)
    gone = checksum_address(read_account(second.folder).address)
    assert_one_line_error(first.run("lost", gone, "--yes"), 1, "nothing was declared")

    second.output("down")
    epoch = first.status()["epoch"]
    wait_for("more than a day", lambda: first.status()["epoch"] > epoch + 14, 10)
    assert first.status()["finalized_epoch"] <= epoch
    for machine in (first, laptop):
        shown = " ".join(noria("status", environment=machine.environment).stdout.split())
        assert f"no recent vote of {gone} (127.0.0.1)" in shown
        assert "jobs, payments and running applications work" in shown

    assert first.run("lost", gone).returncode != 0
    declared = first.run("lost", gone, "--yes")
    assert "only one side" in declared.stderr
    assert "finality returns" in declared.stdout
    wait_for("finality", lambda: first.status()["finalized_epoch"] > epoch, 5)


SCRIPT = """
import time

import joblib
import noria
import noria.joblib

with noria.Executor(progress=False) as executor:
    print(list(executor.map(abs, [-1, -2])))
    # The watch of finality needs two polls.
    time.sleep(12)
with noria.Pool() as pool:
    print(pool.map(abs, [-3]))
with joblib.parallel_config("noria"):
    print(joblib.Parallel(n_jobs=2)(joblib.delayed(abs)(each) for each in (-4, -5)))
"""


def test_jobs_open_pay_and_close_in_a_stall_without_a_warning(computer, tmp_path):
    first, second, desktop, laptop = map(computer, ("first", "second", "desktop", "laptop"))
    quick = [sys.executable, "-c", QUICK_FOUNDER]
    creating = first.start("create", "uni", "--machines", "3", *LOCAL, program=quick)
    line = line_with(creating, "noria network join").split()[-1]
    joining = [each.start("join", line, *LOCAL, program=quick) for each in (second, desktop)]
    for command in (*joining, creating):
        assert command.wait(LIMIT_SECONDS) == 0, command.communicate()
    laptop.output("use", line)
    wait_for("finality", lambda: first.status()["finalized_epoch"], 5)
    desktop.output("down")
    wait_for("the stall", lambda: (at := first.status())["epoch"] > at["finalized_epoch"] + 6, 10)
    final = first.status()["finalized_epoch"]

    def run(machine, *words):
        done = noria(*words, environment=machine.environment)
        assert done.returncode == 0, done
        assert "warning" not in done.stderr, done
        return done.stdout

    def are_closed(machine):
        jobs = json.loads(run(machine, "job", "list", "--json"))["jobs"]
        return {job["state"] for job in jobs} == {"closed"}

    def is_paid(member):
        totals = json.loads(run(member, "miner", "earnings", "--json"))["totals"]
        return int(totals["paidWei"]) == int(totals["earnedWei"]) > 0

    (tmp_path / "script.py").write_text(SCRIPT)
    for machine in (laptop, first):
        script = [sys.executable, "script.py"]
        environment = os.environ | machine.environment
        done = subprocess.run(
            script, env=environment, capture_output=True, text=True, timeout=600, check=False
        )
        assert (done.stdout, done.stderr) == ("[1, 2]\n[3]\n[4, 5]\n", ""), done
        wait_for("the refunds", partial(are_closed, machine), 5)
        run(machine, "wallet", "balance")
    assert is_paid(first)
    assert is_paid(second)
    shown = " ".join(run(laptop, "status").split())
    assert "finality lacks another 1 %. Finality returns with the absent machines, or within about" in shown
    assert first.status()["finalized_epoch"] == final
    for member in (first, second):
        log = member.output("logs", "--lines", "5000")
        assert "market_transaction" in log
        assert re.findall(r"(?im)^.*\b(?:warning|error)\b.*$", log) == []


def test_the_group_of_release_six_goes_on(computer, tmp_path):
    stored = tmp_path / "stored"
    with tarfile.open(require_released("state-6.tar.gz")) as archive:
        archive.extractall(stored, filter="tar")
    founder, laptop = map(computer, ("founder", "laptop"))
    settings = json.loads((stored / "founder/.local/share/noria/group/group.json").read_text())
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as other:
        ports = {settings["port"]: one.getsockname()[1], settings["rpc_port"]: other.getsockname()[1]}
    for machine in (founder, laptop):
        (machine.home / "noria").mkdir(parents=True)
        for path in (stored / machine.home.name).glob(".local/*/noria/*"):
            path.rename(machine.home / "noria" / path.name)
        for path in machine.home.rglob("*"):
            if path.name in ("group.json", "group-network.json", "peers", "known-peers"):
                for old, new in ports.items():
                    path.write_text(path.read_text().replace(str(old), str(new)))
    [folder] = (laptop.home / "noria/networks").iterdir()

    founder.output("up")
    epoch = founder.status()["epoch"]
    (tmp_path / "script.py").write_text("def main(number):\n    return number * number\n")
    (tmp_path / "inputs.jsonl").write_text("7\n")
    job = noria(
        "job", "run", "script.py", "--map", "inputs.jsonl", "--node", folder, environment=laptop.environment
    )
    assert '"result": 49' in job.stdout, job
    wait_for("finality", lambda: founder.status()["finalized_epoch"] >= epoch, 10)
