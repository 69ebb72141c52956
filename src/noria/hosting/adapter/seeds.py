"""Gives each request its own random numbers. A generator in the image would repeat them in every request."""

import os
import random
import sqlite3
from functools import partial
from typing import Any, Final
from weakref import WeakValueDictionary

_unseeded: Final = WeakValueDictionary[int, random.Random]()
_seed: Final = random.Random.seed


class Connection(sqlite3.Connection):
    """SQLite seeds its own generator once, and Python cannot reset it."""

    def __init__(self, *positional: Any, **named: Any) -> None:
        super().__init__(*positional, **named)
        self.create_function("random", 0, lambda: max(int.from_bytes(os.urandom(8), signed=True), 1 - 2**63))
        self.create_function("randomblob", 1, lambda size: os.urandom(max(int(size or 0), 1)))


def install() -> None:
    """Watch for generators, before the application is imported."""

    def seed(self: random.Random, a: Any = None, version: int = 2) -> None:
        _seed(self, a, version)
        _unseeded.pop(id(self), None)
        if a is None:
            _unseeded[id(self)] = self

    random.seed()
    random.Random.seed = seed  # type: ignore[method-assign]
    connect = partial(sqlite3.connect, factory=Connection)
    for module in (sqlite3, sqlite3.dbapi2):
        vars(module).update(Connection=Connection, connect=connect)


def renew() -> None:
    """Seed `random`, and each generator to which the application has given no seed."""
    random.seed(int.from_bytes(os.urandom(32)))
    for generator in _unseeded.values():
        _seed(generator, int.from_bytes(os.urandom(32)))
