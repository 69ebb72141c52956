"""A script without ``detach`` dies while a real miner runs its call."""

import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.native.thread_network import _network  # noqa: F401

SCRIPT = """
import time
from noria import NativeExecutor

REGIONS = set("abcdefghijklmnop")

def began(seconds):
    assert "a" in REGIONS
    now = time.time()
    print("running", seconds, flush=True)
    time.sleep(seconds)
    return now

with NativeExecutor("100 NOR", resume="run", time_limit="1m", memory="256 MiB", logs=True) as executor:
    executor.submit(began, 0).result()
    print({call})
"""


@pytest.mark.soak
@pytest.mark.parametrize("call", ["executor.submit(began, 5).result()", "*executor.map(began, [5])"])
def test_the_unchanged_script_collects_the_call(call, monkeypatch):
    monkeypatch.setenv("PYTHONHASHSEED", "random")
    Path("script.py").write_text(SCRIPT.format(call=call))
    command = [sys.executable, "-u", "script.py"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as first:
        try:
            assert any("running 5" in line for line in first.stdout)
        finally:
            first.kill()
    killed = time.time()
    second = subprocess.run(command, capture_output=True, text=True, check=True, timeout=100)
    assert "reused 1 result" in second.stderr
    assert float(second.stdout.split()[-1]) < killed
