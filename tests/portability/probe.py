"""Prints results and fuel that must be equal on every machine. With a node, it also sends a job."""

import json
import math
import platform
import random
import sys
import tempfile
from pathlib import Path

from noria import Executor, LocalExecutor
from noria._core import Sandbox
from noria.inference.engine.language_model import LanguageModel
from noria.inference.models.importer import import_model
from noria.inference.models.store import ModelStore
from tests.inference.engine.conftest import Miner
from tests.inference.model_families import CONFIGS, write_family


def numbers(seed):
    draw = random.Random(seed)
    values = [draw.uniform(-50, 50) for _ in range(200)]
    waves = math.fsum(math.sin(x) * math.exp(x / 10) + math.atan2(x, 3) for x in values)
    return repr((waves, math.copysign(1, math.inf - math.inf), 5e-324 / 2, list(set(map(str, range(9))))))


def answer(family, folder):
    """Return a model's format, its id, and the output and fuel of a sampled answer."""
    installed = import_model(write_family(folder / family, family), ModelStore(folder / "store"))
    program = Sandbox(folder / "compiled", "wasmtime").load(installed.module(), blobs=installed.folder)
    miner = Miner(installed, LanguageModel.open(installed), program)
    _, outcome = miner.answer(miner.request(temperature=0.8, seed=7, salt=bytes(16)))
    with installed.model_path.open("rb") as model:
        version = int.from_bytes(model.read(12)[8:], "little")
    return [version, installed.program_id.hex(), outcome.output.hex(), outcome.fuel]


def main(node):
    with tempfile.TemporaryDirectory() as folder:
        models = {family: answer(family, Path(folder)) for family in CONFIGS}
    with LocalExecutor(max_workers=1, progress=False) as local:
        futures = [local.submit(numbers, seed) for seed in range(4)]
        calls = [[each.result(), each.fuel, each.receipt.unit_id.hex()] for each in futures]
    # The client repeats every unit, and bans a miner whose output or fuel differs from its own.
    with Executor("2 NOR", node=node, miners=1, replicas=1, sample=1.0, progress=False) as executor:
        remote = list(executor.map(numbers, range(4), chunksize=1))
    print(json.dumps({"machine": platform.machine(), "models": models, "calls": calls, "remote": remote}))


if __name__ == "__main__":
    main(*sys.argv[1:])
