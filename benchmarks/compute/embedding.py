"""Embedding sentences with MiniLM on the native tier, compared with Dask.

python -m benchmarks.compute.embedding [--quick] [--record] [--rounds N] [--node FOLDER]

It needs `pip install sentence-transformers distributed` and bubblewrap, and an idle machine with 15 GB of
free disk space. Two new miners with one core each install PyTorch. `--node` uses those of
`noria network up --native --nodes 2 --units 1 --dir FOLDER` instead, and leaves out the first start.

`embedding_script.py` holds the model in a global, loads it in an initializer, or has a cached loader. It uses
Noria's defaults. Dask has two worker processes with one thread each, which have loaded the model from the
disk beforehand. Both get batches of 50 sentences and take turns, and their vectors must agree. The clock runs
from `map` to the last result, after every worker has embedded a batch. A row gives the medians of its rounds.

The first start counts from the launch of the script with the loader, when only the client has the model. The
upload of a second run adds up all requests to both miners until the end of its first round.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, chdir, contextmanager
from pathlib import Path
from typing import Any, Final

import numpy as np

from benchmarks import embedding_script
from benchmarks.baselines.dask_peer import local_client, stay_local
from benchmarks.compute.market import network
from benchmarks.compute.native import MINERS, need_modules
from benchmarks.compute.workloads import row
from benchmarks.embedding_script import LIMIT_SECONDS, with_loader
from benchmarks.report import publish
from benchmarks.targets import Row, alternate, stays_within, target_table, verdict

WAYS: Final = {"global": "a global", "initializer": "an initializer", "loader": "a cached loader"}
BATCH: Final = 50
RATIO_MAX: Final = 1.1
UPLOAD_MEGABYTES_MAX: Final = 2
DIFFERENCE_MAX: Final = 1e-5
"""The alignment of weights in memory may change how a sum is rounded."""
WORDS: Final = "the a old quiet river market doctor child finds sells paints near under every garden letter"


def write_batches(sentences: int) -> list[list[str]]:
    source = random.Random(0)
    texts = [" ".join(source.choices(WORDS.split(), k=source.randint(6, 18))) for _ in range(sentences)]
    batches = [texts[start : start + BATCH] for start in range(0, sentences, BATCH)]
    Path("batches.json").write_text(json.dumps(batches))
    return batches


def answer_of(script: subprocess.Popen[str]) -> str:
    assert script.stdout is not None
    line: str = script.stdout.readline()
    assert line, "the script has failed"
    return line


@contextmanager
def warm_script(way: str, node: str) -> Iterator[tuple[subprocess.Popen[str], float, float]]:
    """Yield the script, with the seconds until its first result and until all miners were warm."""
    command = [sys.executable, "script.py", way, node, str(MINERS)]
    begin = time.perf_counter()
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as script:
        try:
            answer_of(script)
            first = time.perf_counter() - begin
            answer_of(script)
            yield script, first, time.perf_counter() - begin
            script.communicate(timeout=LIMIT_SECONDS)
        finally:
            script.kill()


def prepare(dask: Any, sentences: int) -> list[list[str]]:
    """Write the script and its batches into the current folder, and let Dask's workers load the model."""
    shutil.copy(embedding_script.__file__, "script.py")
    batches = write_batches(sentences)
    # Dask's workers import the loader by name, and so keep its cache. They also download the model.
    dask.run(with_loader, batches[0])
    return batches


def embedding_rounds(
    way: str, node: str, dask: Any, batches: list[list[str]], rounds: int
) -> list[list[float]]:
    """Return Noria's seconds, Dask's seconds, and the megabytes that Noria had sent after each round."""
    results = []
    megabytes = []

    def on_miners() -> float:
        print(file=script.stdin, flush=True)
        seconds, sent_bytes = map(float, answer_of(script).split())
        megabytes.append(sent_bytes / 10**6)
        results.append(np.load("vectors.npy"))
        return seconds

    def on_dask() -> float:
        begin = time.perf_counter()
        vectors = dask.gather(dask.map(with_loader, batches, pure=False))
        seconds = time.perf_counter() - begin
        results.append(np.concatenate(vectors))
        return seconds

    with warm_script(way, node) as (script, _, _):
        ours, theirs = alternate(rounds, on_miners, on_dask)
    difference = np.ptp(results, axis=0).max()
    print(f"{way}: Noria {ours}, Dask {theirs}, the vectors differ by {difference:g}", file=sys.stderr)
    assert difference <= DIFFERENCE_MAX, "the results differ"
    return [ours, theirs, megabytes]


def measure(way: str, node: str, dask: Any, batches: list[list[str]], rounds: int) -> list[Row]:
    ours, theirs, megabytes = embedding_rounds(way, node, dask, batches, rounds)
    timed = row(WAYS[way], statistics.median(ours), "Dask", statistics.median(theirs), "s", RATIO_MAX)
    sent, most = megabytes[0], UPLOAD_MEGABYTES_MAX
    return [
        timed._replace(is_met=stays_within(ours, theirs, RATIO_MAX)),
        Row(f"a second run's upload, {WAYS[way]}", f"{sent:.2f} MB", "", "", "", f"< {most} MB", sent < most),
    ]


def first_start(node: str) -> list[Row]:
    """Send the model in both forms. The initializer reads the same files as the loader."""
    with warm_script("loader", node) as (_, first, warm):
        print(f"the first result took {first:.0f} s, and all miners {warm:.0f} s", file=sys.stderr)
    with warm_script("global", node):
        print("the miners have the global too", file=sys.stderr)
    return [
        Row("empty caches, until the first result", f"{first:.0f} s", "", "", "", "", True),
        Row("empty caches, until both miners work", f"{warm:.0f} s", "", "", "", "", True),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="200 sentences")
    parser.add_argument("--record", action="store_true", help="write the table to benchmarks/results")
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--node", type=os.path.abspath, help="the folder of a running network")
    options = parser.parse_args()
    need_modules("sentence_transformers", "distributed", package="sentence-transformers distributed")
    sentences = 200 if options.quick else 5000
    with ExitStack() as stack:
        home = stack.enter_context(tempfile.TemporaryDirectory())
        os.environ.update(XDG_DATA_HOME=home, XDG_STATE_HOME=home, PIP_NO_CACHE_DIR="1", UV_NO_CACHE="1")
        dask = stack.enter_context(local_client(MINERS))
        stack.enter_context(chdir(stack.enter_context(tempfile.TemporaryDirectory())))
        batches = prepare(dask, sentences)
        node = options.node or stack.enter_context(network(MINERS, "--native", "--units", "1"))
        start = first_start(node)
        rows = [] if options.node else start
        for way in WAYS:
            rows += measure(way, node, dask, batches, options.rounds)
    title = f"Embedding {sentences:,} sentences, medians of {options.rounds} rounds"
    publish("embedding", [target_table(title, rows)], [verdict(rows)], record=options.record)


if __name__ == "__main__":
    main()
elif __name__ == "__mp_main__":
    stay_local()
