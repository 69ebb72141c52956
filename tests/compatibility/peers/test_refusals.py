"""The real code of the previous release and today's refuse each other's jobs, and say what to do."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import noria
from tests.cli.command import NORIA
from tests.client.runtime import python_runtime
from tests.compatibility.released_code import COMMIT_8, unpack_release
from tests.native.jails import require_jail
from tests.releases import RELEASE, UPDATE_THERE

pytestmark = [pytest.mark.soak, pytest.mark.timeout(900)]

SCRIPT = """
import noria

native = noria.NativeExecutor("20 NOR", time_limit="1m", memory="256 MiB")
for tier, executor in ("verified", noria.Executor("20 NOR", linger=0, patience=20)), ("native", native):
    with executor:
        future = executor.submit(abs, -7)
        outcome = " ".join(str(future.exception() or future.result()).split())
    print(tier, f"job={executor.stats().job} spent={executor.stats().spent}:", outcome)
"""


def test_a_local_network_serves_only_the_release_that_it_runs(tmp_path):
    def run(source, *command):
        names = "NORIA_WALLET", "NORIA_JOBS", "XDG_STATE_HOME", "XDG_DATA_HOME", "NORIA_NODE"
        variables = os.environ | {name: str(tmp_path / name) for name in names} | {"PYTHONPATH": str(source)}
        done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
        print(done.stdout, done.stderr)
        return done.stdout.splitlines()

    require_jail()
    python_runtime()
    old, new = unpack_release(COMMIT_8, tmp_path / "release"), Path(noria.__file__).parents[1]
    place = "--dir", tmp_path / "NORIA_NODE"
    (tmp_path / "calls.py").write_text(SCRIPT)
    try:
        run(old, *NORIA, "network", "up", "--native", "--nodes", "2", "--units", "1", *place)
        outcomes = run(new, sys.executable, "calls.py")
        assert ["job=None" in line and UPDATE_THERE in line for line in outcomes] == [True, True]

        run(new, *NORIA, "network", "upgrade", *place)
        verified, native = run(old, sys.executable, "calls.py")
        assert all(f"the miner runs Noria {RELEASE}" in line for line in (verified, native))
        assert "spent=0" in verified
        assert "job=None" in native
        assert [line.endswith(": 7") for line in run(new, sys.executable, "calls.py")] == [True, True]
    finally:
        run(new, *NORIA, "network", "down", *place)
