"""A native call has the same payload, whether its code was compiled or read from a cache."""

import os
import subprocess
import sys

import pytest

MODULE = """
FORMULA = compile("1 + 1", "formula", "eval")

def survey(name):
    return [FORMULA.co_name, name in {"north", "south"}, (lambda: "far away")()]
"""
SCRIPT = """
import hashlib, sys
from noria.native.functions import NativeFunction

# From here on, the module and the bootstrap use a cache that is empty in the first run.
sys.pycache_prefix = "cache"
sys.dont_write_bytecode = False
from regions import survey

for piece in NativeFunction(survey).call(["hill"]).pieces:
    print(hashlib.sha256(piece).hexdigest())
"""


@pytest.mark.long
def test_a_cold_and_a_warm_cache_give_the_same_payload(tmp_path):
    (tmp_path / "regions.py").write_text(MODULE)
    (tmp_path / "script.py").write_text(SCRIPT)

    def digests(seed):
        env = os.environ | {"PYTHONHASHSEED": seed}
        return subprocess.check_output([sys.executable, "script.py"], cwd=tmp_path, env=env).split()

    cold = digests("1")
    assert list(tmp_path.glob("cache/**/runner.*.pyc"))
    assert len(cold) > 1
    assert digests("2") == cold
