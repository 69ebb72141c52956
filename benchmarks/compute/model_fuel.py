"""Nanoseconds per fuel for the steps of a model in the sandbox, and the cost of stopping one.

    python -m benchmarks.compute.model_fuel [--quick] [--record]

The first run downloads SmolLM2.

The best CPU time counts. The second model has the smallest width that the format allows, so its fixed costs
weigh most.
"""

from __future__ import annotations

import argparse
import tempfile
import threading
import time
from concurrent.futures import wait
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Final

from benchmarks.compute.fuel_calibration import WORST
from benchmarks.report import Table, publish
from noria._core import FUEL_MAX, Sandbox
from noria.inference.models.builtin import resolve_model
from noria.inference.models.store import ModelStore
from noria.work.attachments import attach, attachments
from noria.work.workers import ProgramSource, WorkerPool
from tests.inference.tiny_model import install_tiny
from tests.work.model_modules import BEST, STEPS, TOKENS, steps
from tests.work.modules import place

CASES: Final = {
    "new token": (1, 1, 8),
    "prompt of 64 tokens": (64, 0, 2),
    "check of 64 tokens": (64, 64, 2),
    "prompt of 1,500 tokens": (1500, 0, 1),
    "new token after 1,700": (1, 1, 8),
    "check of 64 tokens after 1,700": (64, 64, 2),
}
"""Tokens, scored positions and repetitions. The steps follow each other in one context."""
NARROWEST: Final = {
    "hidden_size": 32,
    "intermediate_size": 32,
    "num_attention_heads": 1,
    "num_hidden_layers": 1,
    "max_position_embeddings": 2048,
}


def rates(source: ProgramSource, cache: Path, runs: int) -> dict[str, float]:
    """Return each case's lowest CPU time per fuel, from the part that the program writes after each step."""
    program = Sandbox(cache).load(source.path.read_bytes(), blobs=source.blobs)
    names = [name for name, (*_, times) in CASES.items() for _ in range(times)]
    given = steps(range(500), (TOKENS, 1, 1, BEST), *((TOKENS, *CASES[name][:2], BEST) for name in names))
    best = dict.fromkeys(CASES, float("inf"))
    marks: list[tuple[int, int]] = []
    for _ in range(runs):
        marks.clear()
        program.run(
            given, FUEL_MAX, on_output=lambda _, __, fuel: marks.append((time.thread_time_ns(), fuel))
        )
        for name, (before, after) in zip(names, pairwise(marks), strict=True):
            best[name] = min(best[name], (after[0] - before[0]) / (after[1] - before[1]))
    return best


def stopping_seconds(source: ProgramSource, cache: Path) -> tuple[float, float]:
    """Stop a unit in a long step. Return the time until it ends, and until a new worker has the model."""
    with WorkerPool(1, cache=cache) as pool:
        started, given = threading.Event(), steps([], (TOKENS, 1, 0, BEST), (TOKENS, 2000, 0, BEST))
        unit = pool.submit(source, given, FUEL_MAX, on_output=lambda *_: started.set())
        started.wait(60)
        time.sleep(0.1)
        begin = time.perf_counter()
        unit.stop()
        wait([unit])
        stopped = time.perf_counter() - begin
        pool.submit(source, b"", 0).result()
        return stopped, time.perf_counter() - begin


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="one run instead of three")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        models = (
            resolve_model("smollm2", ModelStore()),
            install_tiny(ModelStore(folder / "models"), **NARROWEST),
        )
        sources = [
            replace(place(folder, attach(STEPS, attachments(model.module()))), blobs=model.folder)
            for model in models
        ]
        columns = [rates(source, folder / "cache", 1 if options.quick else 3) for source in sources]
        stopped, ready = stopping_seconds(sources[0], folder / "cache")
    table = Table(
        "Nanoseconds per fuel",
        ("step", "SmolLM2-135M", "one layer of width 32"),
        [(name, *(f"{column[name]:.3f}" for column in columns)) for name in CASES],
    )
    too_slow = [name for name in CASES if any(column[name] > WORST for column in columns)]
    notes = [
        f"Steps above {WORST:g} ns per fuel: {', '.join(too_slow) or 'none'}.",
        f"A unit of SmolLM2 stops in {stopped * 1000:.0f} ms. A worker is ready after {ready * 1000:.0f} ms.",
    ]
    publish("model_fuel", [table], notes, record=options.record)


if __name__ == "__main__":
    main()
