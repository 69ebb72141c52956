"""The user's script in the benchmark of links. It runs one case on a laptop of the lab.

    link_client.py verified|native|DASK_ADDRESS KIND BYTES CALLS MINERS

It warms up, prints "is warm", and starts its clock when the file ``go`` appears.
"""

import json
import os
import random
import sys
import time
from collections import Counter
from pathlib import Path

DATA = b""


def sample(data, number):
    data = data.read_bytes() if isinstance(data, Path) else data
    return len(data), float(data[-1 - number])


def sample_global(number):
    return len(DATA), float(DATA[-1 - number])


def noise(size, seed):
    return random.Random(seed).randbytes(size)


def prepare(kind, size, calls):
    """Return a function and the lists of its arguments. No miner knows the data, and it does not compress."""
    global DATA
    if kind == "results":
        return noise, [size] * calls, [random.getrandbits(60) for _ in range(calls)]
    shared = DATA = os.urandom(size)
    if kind == "global":
        return sample_global, range(calls)
    if kind == "array":
        import numpy as np

        shared = np.frombuffer(DATA, np.uint8).copy()
    if kind == "file":
        shared = Path(f"data-{size}.bin")
        shared.write_bytes(DATA)
    return sample, [shared] * calls, range(calls)


def measure(run, results_by_miner, kind, size, calls):
    run(*prepare(kind, 100, 16))
    work = prepare(kind, size, calls)
    right = list(map(*work))
    print("is warm", flush=True)
    while not Path("go").exists():
        time.sleep(0.05)
    before = results_by_miner()
    begin = time.monotonic()
    results = run(*work)
    seconds = time.monotonic() - begin
    assert results == right, "a result is wrong"
    print(json.dumps({"seconds": seconds, "results": results_by_miner() - before}), flush=True)


def on_noria(tier, kind, size, calls, miners):
    from noria import Executor, NativeExecutor

    def results_by_miner():
        return sum((Counter({each.miner.lower(): each.done}) for each in executor.stats().places), Counter())

    if tier == "native":
        executor = NativeExecutor("60 NOR", miners=miners, time_limit="2m", memory="512 MiB", progress=False)
    else:
        # With the default patience, the client would compute late results itself, and spare the link.
        executor = Executor("20 NOR", miners=miners, patience=3600, progress=False)
    # The status counts units, so a slow miner's share is known only if each call is one.
    options = {"chunksize": 1} if (tier, kind) == ("native", "results") else {}
    with executor:
        measure(lambda *work: list(executor.map(*work, **options)), results_by_miner, kind, size, calls)
        assert not executor.stats().substituted, "a call has run here, so its data has not crossed the link"


def on_dask(address, kind, size, calls):
    from distributed import Client

    from benchmarks.baselines.dask_peer import stay_local

    def run(function, first, second):
        if kind != "results":
            # One copy goes to the scheduler, and the workers pass it on among themselves.
            first = [client.scatter(first[0], hash=False, direct=False)] * len(first)
        return client.gather(client.map(function, first, second, pure=False))

    stay_local()
    with Client(address, timeout=120) as client:
        measure(run, Counter, "argument" if kind in ("global", "file") else kind, size, calls)


def main():
    side, kind = sys.argv[1:3]
    size, calls, miners = map(int, sys.argv[3:])
    if side in ("verified", "native"):
        on_noria(side, kind, size, calls, miners)
    else:
        on_dask(side, kind, size, calls)


if __name__ == "__main__":
    main()
