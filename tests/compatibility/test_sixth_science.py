"""Scientific calls keep the stored results and the random numbers that release 0.6.0 gave them."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import noria
from tests.compatibility.released_code import COMMIT_6, unpack_release

DRAWING = """
import numpy as np
from noria import LocalExecutor

def draw():
    return np.random.random()

with LocalExecutor(1, seed=1, resume="run") as executor:
    stored = executor.submit(draw)
    print(stored.result(), stored.receipt.unit_id.hex())
with LocalExecutor(1, seed=1) as executor:
    print(executor.submit(draw).result())
"""


@pytest.mark.long
@pytest.mark.usefixtures("science")
def test_a_stored_call_is_reused_and_a_new_one_draws_the_same_numbers(tmp_path):
    def printed(source):
        variables = {**os.environ, "PYTHONPATH": str(source)}
        return subprocess.check_output([sys.executable, "draw.py"], cwd=tmp_path, env=variables, timeout=280)

    (tmp_path / "draw.py").write_text(DRAWING)
    # A call that ran again would have another unit id.
    assert printed(unpack_release(COMMIT_6, tmp_path / "release")) == printed(Path(noria.__file__).parents[1])
