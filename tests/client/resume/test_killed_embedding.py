"""A script that embeds sentences with a real model is killed, and runs again."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND
from tests.native.thread_network import _network  # noqa: F401

SCRIPT = """
import os, signal, sys
from functools import cache
import numpy as np
import onnxruntime
from huggingface_hub import hf_hub_download
from tokenizers import Tokenizer
from noria import NativeExecutor

MODEL = "Xenova/all-MiniLM-L6-v2"

@cache
def load():
    tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json")).compile()
    return tokenizer, onnxruntime.InferenceSession(hf_hub_download(MODEL, "onnx/model.onnx"))

def embed(texts):
    tokenizer, session = load()
    ids = np.array([tokenizer.encode(text).ids for text in texts], np.int64)
    inputs = {"input_ids": ids, "attention_mask": np.sign(ids), "token_type_ids": 0 * ids}
    return session.run(None, inputs)[0][:, 0]

batches = [[f"Room {room} has {count} chairs." for count in range(8)] for room in range(12)]
expected = [embed(batch) for batch in batches]
with NativeExecutor(files=[f"hf://{MODEL}"], resume="run", memory="1 GiB") as executor:
    for number, vectors in enumerate(executor.map(embed, batches, chunksize=1)):
        np.testing.assert_allclose(vectors, expected[number], atol=1e-4)
        if str(number) in sys.argv:
            os.kill(os.getpid(), signal.SIGKILL)
print(sum(assignment.fuel for assignment in executor.stats().assignments))
"""


def run_script(*arguments):
    command = [sys.executable, "script.py", *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=600)


@pytest.mark.soak
@pytest.mark.timeout(1200)
def test_no_batch_runs_or_is_paid_twice():
    Path("script.py").write_text(SCRIPT)
    first = run_script("3")
    assert first.returncode == -signal.SIGKILL, first.stderr
    second = run_script()
    assert second.returncode == 0, second.stderr
    reused = int(re.search(r"reused (\d+) results", second.stderr)[1])
    assert 4 <= reused < 12

    log = "".join(file.read_text() for file in Path(os.environ["NORIA_NODE"]).glob("*.log"))
    ends = [line for line in log.splitlines() if "native_call_ended" in line]
    seconds = [float(re.search(r"seconds\W+([\d.]+)", line)[1]) for line in ends]
    assert len(seconds) == 12
    assert 0 < int(second.stdout) <= round(sum(seconds[reused:]) * FUEL_PER_CORE_SECOND)
