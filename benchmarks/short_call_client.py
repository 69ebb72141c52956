"""The user's script for the short calls in the benchmark of links. It runs on a laptop of the lab.

    short_call_client.py verified|native|DASK_ADDRESS trips|generations|idle REPLICAS MINERS

It prints its times in seconds. For ``idle``, it then waits until the file ``go`` appears.
"""

import json
import statistics
import sys
import time
from functools import partial
from pathlib import Path

CALLS = 32
GENERATIONS = 100
CALL_SECONDS = 0.02
REPEATS = 5


def negate(number):
    return -number


def negate_slowly(number):
    # It sleeps, because all machines of the lab share the same few cores.
    time.sleep(CALL_SECONDS)
    return -number


def timed(run, function, count, generation):
    numbers = range(generation * count, (generation + 1) * count)
    begin = time.monotonic()
    assert run(function, numbers) == [-number for number in numbers], "a result is wrong"
    return time.monotonic() - begin


def measure(kind, begin, executor, run_map):
    def run_calls(function, numbers):
        return [executor.submit(function, number).result() for number in numbers]

    def warm_times(run, function, count, repeats):
        return [timed(run, function, count, generation) for generation in range(1, repeats + 3)][2:]

    timed(run_calls, negate, 1, 0)
    times = {"first": time.monotonic() - begin}
    if kind == "trips":
        times["map"] = statistics.median(warm_times(run_map, negate, CALLS, REPEATS))
        times["call"] = statistics.median(warm_times(run_calls, negate, 1, REPEATS))
    if kind == "generations":
        times["generations"] = sum(warm_times(run_map, negate_slowly, CALLS, GENERATIONS))
    print(json.dumps(times), flush=True)
    if kind == "idle":
        while not Path("go").exists():
            time.sleep(0.25)
        timed(run_calls, negate, 1, 1)


def on_noria(tier, kind, replicas, miners):
    from noria import Executor, NativeExecutor

    if tier == "native":
        new_executor = partial(NativeExecutor, "60 NOR", time_limit="10s", memory="512 MiB")
    else:
        new_executor = partial(Executor, "20 NOR", patience=3600)
    begin = time.monotonic()
    with new_executor(miners=miners, replicas=replicas, progress=False) as executor:
        measure(kind, begin, executor, lambda *work: list(executor.map(*work)))


def on_dask(address, kind):
    from distributed import Client

    from benchmarks.baselines.dask_peer import stay_local

    stay_local()
    begin = time.monotonic()
    with Client(address, timeout=120) as client:
        measure(kind, begin, client, lambda *work: client.gather(client.map(*work, pure=False)))


def main():
    side, kind, replicas, miners = sys.argv[1:]
    if side in ("verified", "native"):
        on_noria(side, kind, int(replicas), int(miners))
    else:
        on_dask(side, kind)


if __name__ == "__main__":
    main()
