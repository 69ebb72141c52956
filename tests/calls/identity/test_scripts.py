"""Scripts that run several times with ``resume``, on the local executors."""

import ast
import subprocess
import sys

import pytest

from tests.native.jails import require_jail

pytestmark = pytest.mark.long

HIDDEN = """
import pickle, noria, lab
def train():
    return lab.Model().score() + lab.OFFSET
def evaluate(saved):
    return pickle.loads(saved).score() + lab.OFFSET
saved = [pickle.dumps(model) for model in (lab.Model(), lab.parts.Model(), lab.parts.Model())]
with noria.NativeExecutor.local(1, resume="run", changed="rerun") as executor:
    executor.submit(train).result()
    print([executor.submit(evaluate, one).result() for one in saved])
"""
SWEEP = """
import random, sys, noria
def draw(item):
    return random.random()
tier, folder, items, chunksize = sys.argv[1:]
make = noria.NativeExecutor.local if tier == "native" else noria.LocalExecutor
with make(1, resume=folder, seed=1) as executor:
    print(list(executor.map(draw, items, chunksize=int(chunksize))))
"""


def printed(folder, script, *arguments):
    (folder / "main.py").write_text(script)
    command = [sys.executable, "main.py", *arguments]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return ast.literal_eval(done.stdout)


def test_code_that_only_a_pickle_names_is_never_answered_from_before_its_edit(tmp_path):
    require_jail()
    for score in (1, 22):
        model = f"class Model:\n    def score(self):\n        return {score}\n"
        (tmp_path / "parts.py").write_text(model)
        (tmp_path / "lab.py").write_text(f"import parts\nOFFSET = 0\n{model}")
        assert printed(tmp_path, HIDDEN) == [score] * 3


@pytest.mark.soak
@pytest.mark.parametrize("tier", ["sandbox", "native"])
def test_a_reordered_and_extended_map_draws_the_numbers_of_a_whole_run(tmp_path, science, tier):
    require_jail()
    printed(tmp_path, SWEEP, tier, "resumed", "aab", "1")
    resumed = printed(tmp_path, "# Moved.\n" + SWEEP, tier, "resumed", "cbaaab", "2")
    assert resumed == printed(tmp_path, SWEEP, tier, "whole", "cbaaab", "4")
    assert len(set(resumed)) == 6
