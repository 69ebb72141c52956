"""A group of an old release stops with open jobs, updates as a whole, returns their money, and works on."""

import sys
from pathlib import Path

import pytest

from noria.primitives.types import NOR
from noria.work.folders import cache_folder
from tests.client.runtime import python_runtime
from tests.compatibility.released_code import COMMIT_4, COMMIT_5, COMMIT_6, COMMIT_7, unpack_release
from tests.lab.group import add_workstations, allow_jails, start_founding, version_of
from tests.lab.machines import Machine
from tests.lab.updating import closed_job, run_sweep
from tests.lab.wiring import Lab
from tests.native.jails import require_jail

BUDGET_WEI = 20 * NOR
FEES_WEI_MAX = NOR // 20
"""For the transactions that open and close both jobs."""
SCRIPT = """
import os
from noria import Executor, NativeExecutor

def square(number):
    return number * number

verified = Executor("20 NOR")
native = NativeExecutor("20 NOR", time_limit="1m", memory="256 MiB")
print("squares", [each.submit(square, 7).result() for each in (verified, native)], flush=True)
os._exit(0)  # As in a crash, the jobs stay open.
"""


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "commit",
    [
        pytest.param(COMMIT_4, id="0.4.0", marks=pytest.mark.soak),
        pytest.param(COMMIT_5, id="0.5.0", marks=pytest.mark.soak),
        pytest.param(COMMIT_6, id="0.6.0", marks=pytest.mark.soak),
        pytest.param(COMMIT_7, id="0.7.0", marks=pytest.mark.long),
    ],
)
def test_a_stopped_group_updates_refunds_its_open_jobs_and_runs_a_sweep(tmp_path: Path, commit: str) -> None:
    require_jail()
    python_runtime()
    released = str(unpack_release(commit, tmp_path / "release"))
    with Lab(tmp_path, cache_folder()) as lab:
        founders = add_workstations(lab, 2)
        laptop = lab.add("laptop", "10.77.0.20")
        allow_jails(founders)
        for machine in (*founders, laptop):
            machine.environment["PYTHONPATH"] = released
        # The guard would close the jobs of the crashed script.
        laptop.environment["NORIA_JOB_GUARD"] = "off"
        line, commands = start_founding(founders, "--native")
        for command in commands:
            command.finish()
        laptop.noria(f"network use {line}").finish()
        [key] = (laptop.home / ".local/share/noria/wallet").glob("UTC--*")
        address = "0x" + key.name.rpartition("--")[2]

        def balance() -> int:
            return int(founders[0].ask("eth_getBalance", address, "latest"), 16)

        before = balance()
        (laptop.home / "crash.py").write_text(SCRIPT)
        assert "squares [49, 49]" in laptop.start("python crash.py", sys.executable, "crash.py").finish()
        assert balance() <= before - 2 * BUDGET_WEI
        old_version = version_of(founders[0])
        run_on_all(founders, "network down")

        for machine in (*founders, laptop):
            del machine.environment["PYTHONPATH"]
        run_on_all(founders, "network upgrade")
        assert all(version_of(machine) > old_version for machine in founders)
        assert balance() <= before - 2 * BUDGET_WEI, "the jobs must still be open"
        for cancel in (f"job cancel {number}" for number in (1, 2)):
            laptop.noria(cancel).finish()
        spent = sum(int(closed_job(laptop, number)["spent_wei"]) for number in (1, 2))
        assert 0 < spent < NOR
        assert 0 < before - spent - balance() < FEES_WEI_MAX
        run_sweep(laptop)


def run_on_all(machines: list[Machine], arguments: str) -> None:
    for command in [machine.noria(arguments) for machine in machines]:
        command.finish()
