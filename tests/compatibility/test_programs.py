"""Programs as the documents of the latest release have them run unchanged."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.command import LIMIT_SECONDS, noria
from tests.cli.market_network import User, running_network
from tests.client.runtime import python_runtime
from tests.work.modules import ECHO

FUNCTION = """
def collatz(n):
    steps = 0
    while n != 1:
        n = n // 2 if n % 2 == 0 else 3 * n + 1
        steps += 1
    return steps
"""
LOCAL = f"""
from concurrent.futures import as_completed, wait
from noria import LocalExecutor, OutOfFuel
{FUNCTION}

def endless():
    while True:
        pass

if __name__ == "__main__":
    with LocalExecutor(max_workers=1, fuel_limit=10**9, progress=False) as executor:
        print(max(executor.map(collatz, range(1, 200), chunksize=50, timeout=60)))
        future = executor.submit(collatz, 27)
        print(future.result(), future.fuel == future.receipt.fuel, len(future.receipt.unit_id.hex()))
        print(executor.estimate(collatz, range(1, 5)).total_seconds(10) > 0)
        try:
            executor.submit(endless).result()
        except OutOfFuel:
            print("out of fuel")
        print([each.result() for each in as_completed([executor.submit(pow, 2, 10)])])
        print(executor.stats().retries)
"""
MARKET = f"""
from noria import Executor, ProgramExecutor, verify_receipt_file
{FUNCTION}

if __name__ == "__main__":
    with Executor(budget="2 NOR", replicas=2, sample=0.5, miners=2, progress=False) as executor:
        print(max(executor.map(collatz, range(1, 200))))
        future = executor.submit(collatz, 27)
        print(future.result(), len(future.receipt.miners), future.cost > 0)
        future.receipt.save("receipt.json")
    print(verify_receipt_file("receipt.json").fuel == future.fuel)
    with ProgramExecutor("echo.wasm", budget="1 NOR", replicas=2, miners=2, progress=False) as executor:
        print(executor.submit_input(b"to be").result(), list(executor.map_inputs([b"or", b"not"])))
"""
SCRIPT = """
def main(number, power=2):
    print("number", number)
    return {"result": number ** power}
"""


@pytest.fixture(scope="module", autouse=True)
def runtime() -> None:
    python_runtime()


def printed(program: str, folder: Path, environment: dict[str, str] | None = None) -> list[str]:
    """Run a program in a folder, and return the lines that it prints."""
    (folder / "program.py").write_text(program)
    done = subprocess.run(
        [sys.executable, "program.py"],
        cwd=folder,
        env=os.environ | (environment or {}),
        capture_output=True,
        text=True,
        timeout=3 * LIMIT_SECONDS,
        check=False,
    )
    assert done.returncode == 0, done
    return done.stdout.splitlines()


@pytest.mark.long
def test_a_program_with_the_local_executor(tmp_path: Path) -> None:
    assert printed(LOCAL, tmp_path) == ["124", "111 True 64", "True", "out of fuel", "[1024]", "0"]


@pytest.mark.long
def test_a_script_that_is_run_and_mapped(tmp_path: Path) -> None:
    (tmp_path / "script.py").write_text(SCRIPT)
    (tmp_path / "inputs.jsonl").write_text('3\n[4, 3]\n{"number": 5}\n')
    done = noria("run", tmp_path / "script.py", "--map", tmp_path / "inputs.jsonl", "-j", "1")
    results = {row["line"]: row for row in map(json.loads, done.stdout.splitlines())}
    assert {line: row["result"]["result"] for line, row in results.items()} == {1: 9, 2: 64, 3: 25}
    assert results[1]["log"] == "number 3\n"


@pytest.mark.long
@pytest.mark.timeout(300)
def test_a_program_with_the_executors_of_the_market(tmp_path: Path) -> None:
    (tmp_path / "echo.wasm").write_bytes(ECHO)
    with running_network(tmp_path / "network") as network:
        lines = printed(MARKET, tmp_path, User(network, tmp_path / "home").environment)
    assert lines == ["124", "111 2 True", "True", "b'to be' [b'or', b'not']"]
