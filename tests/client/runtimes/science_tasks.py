"""Functions that use NumPy."""

import numpy as np

TABLE = np.arange(200_000.0)


def total(count):
    return np.arange(count).sum()


def lookup(index):
    return float(TABLE[index])


def pick(index, *arrays):
    return [float(array[index]) for array in arrays]


def ranks(factor):
    return {"scaled": np.argsort(np.arange(5)) * factor}


def bowl(x):
    return (x[0] - 1) * (x[0] - 1) + x[1] * x[1]
