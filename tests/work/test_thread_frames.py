"""Looking at the threads' frames survives a garbage collection at any moment."""

import subprocess
import sys

import pytest

PROGRAM = """
import gc, threading
from noria.functions.capture.analysis.progress import _frames

for threshold in range(1, 60):
    gc.collect(0)
    gc.set_threshold(threshold)
    cycle = [threading.local()]
    cycle.append(cycle)
    del cycle
    assert list(_frames())
"""


@pytest.mark.slow
def test_a_collected_thread_local_causes_no_deadlock():
    subprocess.run([sys.executable, "-c", PROGRAM], check=True, timeout=120)
