"""Gives each request its own random numbers. A generator in the image would repeat them in every request."""

import os
import random
from typing import Any, Final
from weakref import WeakValueDictionary

_unseeded: Final = WeakValueDictionary[int, random.Random]()
_seed: Final = random.Random.seed


def install() -> None:
    """Watch for generators, before the application is imported."""

    def seed(self: random.Random, a: Any = None, version: int = 2) -> None:
        _seed(self, a, version)
        _unseeded.pop(id(self), None)
        if a is None:
            _unseeded[id(self)] = self

    random.seed()
    random.Random.seed = seed  # type: ignore[method-assign]


def is_seeded(generator: random.Random) -> bool:
    """Return whether a generator gives the same numbers in each request."""
    is_renewed = id(generator) in _unseeded or generator is vars(random)["_inst"]
    return not (is_renewed or isinstance(generator, random.SystemRandom))


def renew() -> None:
    """Seed `random`, and each generator to which the application has given no seed."""
    random.seed(int.from_bytes(os.urandom(32)))
    for generator in _unseeded.values():
        _seed(generator, int.from_bytes(os.urandom(32)))
