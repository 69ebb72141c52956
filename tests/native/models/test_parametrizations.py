"""A parametrized model has no pickle, so its error must say what works."""

import subprocess
import sys

import pytest

from tests.native.jails import require_jail

pytest.importorskip("torch")

SCRIPT = """
import functools, pytest, torch
from noria import NativeExecutor
from noria.functions.capture.origins import CannotTravel

def build():
    return torch.nn.utils.parametrizations.weight_norm(torch.nn.Linear(2, 2))

model = build()
weights = model.state_dict()

@functools.cache
def load():
    made = build()
    made.load_state_dict(weights)
    return made

ones = torch.ones(2)
expected = load()(ones)
with NativeExecutor.local(1) as executor:
    for function in model, lambda row: model(row):
        with pytest.raises(CannotTravel, match="weight_norm; load the model in a function under"):
            executor.submit(function, ones).result()
    assert executor.submit(lambda row: load()(row), ones).result().equal(expected)
"""


def test_the_advice_for_a_parametrized_model_works(tmp_path):
    require_jail()
    (tmp_path / "script.py").write_text(SCRIPT)
    subprocess.run([sys.executable, "script.py"], cwd=tmp_path, check=True, timeout=600)
