"""Recycled pages carry nothing from one unit to the next. The sandbox crate tests more cases."""

import subprocess
import sys
from pathlib import Path

import pytest

from noria import LocalExecutor
from noria.work.workers import WorkerPool
from tests.work.modules import READ, STORE, command, const, place

SHOW = const(0) + const(0) + STORE + const(4) + const(2 << 16) + STORE
PEEK = command(READ + SHOW + const(1) + const(0) + const(1) + const(8) + b"\x10\x01\x1a")
"""Reads its input, then outputs its whole memory."""

FORKING = """
import os, sys
from pathlib import Path
from noria._core import Sandbox

program = Sandbox(Path(sys.argv[1])).load(Path(sys.argv[2]).read_bytes())
[unused] = {program.run(b"", 10**9).output for _ in range(3)}
if os.fork():
    os.wait()
assert b"secret" in program.run(b"secret" * 9000, 10**9).output
print(program.run(b"", 10**9).output == unused)
"""


def test_both_sides_of_a_fork_restore_their_own_pages(tmp_path: Path) -> None:
    arguments = [sys.executable, "-c", FORKING, tmp_path / "cache", place(tmp_path, PEEK).path]
    assert subprocess.check_output(arguments, text=True, timeout=120).split() == ["True", "True"]


def test_a_worker_forgets_inputs_wherever_the_fuel_ends(tmp_path: Path) -> None:
    program, secret = place(tmp_path, PEEK), b"secret" * 9000
    with WorkerPool(1, cache=tmp_path / "cache") as pool:
        unused = pool.submit(program, b"", 10**9).result(120).output
        whole = pool.submit(program, secret, 10**9).result(120)
        assert secret in whole.output
        for limit in range(0, whole.fuel, whole.fuel // 30):
            assert pool.submit(program, secret, limit).result(120).fuel == limit
            assert pool.submit(program, b"", 10**9).result(120).output == unused


def litter(count: int) -> tuple[bool, int]:
    was_used = hasattr(sys, "litter")
    sys.litter = [str(number) * 200 for number in range(count)]
    return was_used, id(sys.litter)


@pytest.mark.long
@pytest.mark.parametrize("runtime", ["python", pytest.param("python-science", marks=pytest.mark.science)])
def test_python_units_do_not_depend_on_their_predecessors(
    runtime: str, request: pytest.FixtureRequest
) -> None:
    installed = None if runtime == "python" else request.getfixturevalue("science")
    with LocalExecutor(1, runtime=installed, progress=False) as executor:
        first = executor.submit(litter, 10)
        assert first.result()[0] is False
        for count in (0, 100, 3_000, 50_000, 1):
            executor.submit(litter, count).result()
            again = executor.submit(litter, 10)
            assert (again.result(), again.fuel) == (first.result(), first.fuel)
