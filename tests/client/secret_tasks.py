"""Functions for confidential jobs."""

import os
import random
import time


def diagnose(record):
    print("printed", record[:40])
    if record.startswith("!"):
        raise LookupError(record)
    return "a-secret-formula " + record


def burn(fuel):
    end = time.perf_counter_ns() + fuel
    while time.perf_counter_ns() < end:
        sum(range(200))
    return fuel


def padded(secret):
    end = time.perf_counter_ns() + 50_000_000
    result = sum(range(10_000 * secret))
    while time.perf_counter_ns() < end:
        pass
    return result


def noisy(size):
    print("x" * 100_000)
    return random.random(), bytes(size)


def draw(fuel):
    burn(fuel)
    return random.random(), random.Random().random(), os.urandom(8)


def draw_from(seed):
    return random.Random(seed).random()


def copy_record(source, target):
    with open(source) as file, open(target, "w") as copy:  # noqa: PTH123
        copy.write(record := file.readline().strip())
    return record


def read_record(path):
    return path.read_text(), [name for name in "abc" if path.with_name(name).exists()]


def fit(path):
    import pandas as pd
    from sklearn.linear_model import LinearRegression

    table = pd.read_csv(path)
    table.head(1).to_csv("head.csv", index=False)
    return LinearRegression().fit(table[["x"]], table["y"])
