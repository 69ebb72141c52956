"""A native group updates from release 0.7.0, one machine at a time, while two users' sweeps run."""

import json
import re
import sys
from pathlib import Path

import pytest

from noria.work.folders import cache_folder
from tests.client.runtime import python_runtime
from tests.compatibility.released_code import COMMIT_7, unpack_release
from tests.lab.group import FOLDER, add_workstations, allow_jails, start_founding, version_of
from tests.lab.machines import Command, Machine, wait_for
from tests.lab.wiring import Lab
from tests.native.jails import require_jail

SWEEP = """
import json, os, time
from concurrent.futures import FIRST_COMPLETED, wait
import noria

def square(number):
    time.sleep(6)  # This outlasts a node's last commit, so that a stop interrupts calls.
    return number * number

with noria.NativeExecutor(memory="256 MiB") as executor:
    futures = []
    while not os.path.exists("updated"):
        futures.append(executor.submit(square, len(futures)))
        if len(pending := [each for each in futures if not each.done()]) >= 6:
            for future in wait(pending, return_when=FIRST_COMPLETED).done:
                future.result()
    print("squares", json.dumps([each.result() for each in futures]))
"""


@pytest.mark.soak
@pytest.mark.timeout(1_200)
def test_no_call_fails_while_a_group_updates_one_machine_at_a_time(tmp_path: Path) -> None:
    require_jail()
    python_runtime()
    released = str(unpack_release(COMMIT_7, tmp_path / "release"))
    with Lab(tmp_path, cache_folder()) as lab:
        founders = add_workstations(lab, 3)
        old_laptop, _ = laptops = lab.add("old", "10.77.0.20"), lab.add("new", "10.77.0.21")
        for machine in (*founders, old_laptop):
            machine.environment["PYTHONPATH"] = released
        allow_jails(founders)
        line, commands = start_founding(founders, "--native")
        for command in commands:
            command.finish()
        for laptop in laptops:
            laptop.noria(f"network use {line}").finish()
            (laptop.home / "sweep.py").write_text(SWEEP)
        sweeps = [laptop.start("python sweep.py", sys.executable, "sweep.py") for laptop in laptops]

        for machine in founders:
            wait_for_calls_of_all(machine, sweeps)
            del machine.environment["PYTHONPATH"]
            old_version = version_of(machine)
            machine.noria("network upgrade").finish()
            assert version_of(machine) > old_version
            wait_for_calls_of_all(machine, sweeps)

        for laptop in laptops:
            (laptop.home / "updated").touch()
        for sweep in sweeps:
            sweep.finish()
            squares = json.loads(sweep.line_with("squares ").removeprefix("squares "))
            assert len(squares) > len(founders)
            assert squares == [number * number for number in range(len(squares))]
        assert any("native_call_stopped" in log_of(machine) for machine in founders)


def log_of(machine: Machine) -> str:
    return (machine.home / FOLDER / "node.log").read_text()


def wait_for_calls_of_all(machine: Machine, sweeps: list[Command]) -> None:
    """Wait until the machine has started a further call of each sweep."""
    start = len(log_of(machine))

    def has_all() -> bool:
        for sweep in sweeps:
            assert sweep.process.poll() is None, str(sweep)
        lines = [line for line in log_of(machine)[start:].splitlines() if "native_call_started" in line]
        return len(set(re.findall("0x[0-9a-f]{40}", "\n".join(lines)))) == len(sweeps)

    wait_for(f"a call of each user on {machine.name}", has_all)
