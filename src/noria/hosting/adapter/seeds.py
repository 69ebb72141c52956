"""Gives each request its own random numbers. A generator in the image would repeat them in every request."""

import os
import random
from typing import Any, Final
from weakref import WeakValueDictionary

_unseeded: Final = WeakValueDictionary[int, random.Random]()
_seed: Final = random.Random.seed
_urandom: Final = os.urandom
_has_read = False
_first_state: object = None


def install() -> None:
    """Watch for generators and random bytes, before the application is imported."""
    global _first_state

    def urandom(size: int, /) -> bytes:
        global _has_read
        _has_read = True
        return _urandom(size)

    def seed(self: random.Random, a: Any = None, version: int = 2) -> None:
        _seed(self, int.from_bytes(urandom(32)) if a is None else a, version)
        _unseeded.pop(id(self), None)
        if a is None:
            _unseeded[id(self)] = self

    random.seed()
    _first_state = random.getstate()
    random.Random.seed = seed  # type: ignore[method-assign]
    # Like a built-in function, it must not become a method as the attribute of a class.
    vars(os)["urandom"] = vars(random)["_urandom"] = staticmethod(urandom)


def has_drawn() -> bool:
    """Return whether the start-up may have used random numbers."""
    return _has_read or random.getstate() != _first_state


def is_seeded(generator: random.Random) -> bool:
    """Return whether a generator gives the same numbers in each request."""
    is_renewed = id(generator) in _unseeded or generator is vars(random)["_inst"]
    return not (is_renewed or isinstance(generator, random.SystemRandom))


def renew() -> None:
    """Seed `random`, and each generator to which the application has given no seed."""
    random.seed(int.from_bytes(os.urandom(32)))
    for generator in _unseeded.values():
        _seed(generator, int.from_bytes(os.urandom(32)))
