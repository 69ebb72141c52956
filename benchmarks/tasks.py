"""The functions that benchmarks send to executors. As a program, it times a process pool.

tasks.py WORKERS TURNS TASKS
"""

import sys
import time
from concurrent.futures import Executor, ProcessPoolExecutor
from functools import partial


def trivial(number: int) -> int:
    return number + 1


def work(turns: int, number: int) -> int:
    """Mix a number for a while: small integers, comparisons, a list."""
    table = [0] * 64
    for turn in range(turns):
        number = (number * 21 + turn) & 0xFFFF
        if number & 1:
            table[number & 63] += 1
        else:
            table[(number >> 6) & 63] -= 1
    return sum(table)


def timed(executor: Executor, turns: int, tasks: int, **options: int) -> float:
    """Time a map after a warm-up. Its arguments are new, so no miner has kept their results."""
    list(executor.map(partial(work, 1), range(16), chunksize=1))
    first = time.monotonic_ns() % 2**24
    begin = time.perf_counter()
    results = list(executor.map(partial(work, turns), range(first, first + tasks), **options))
    seconds = time.perf_counter() - begin
    assert results[:2] == [work(turns, first), work(turns, first + 1)]
    assert len(results) == tasks
    return seconds


if __name__ == "__main__":
    with ProcessPoolExecutor(int(sys.argv[1])) as pool:
        print(timed(pool, *map(int, sys.argv[2:])))
