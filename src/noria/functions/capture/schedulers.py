"""Recognise the code with which a program starts calls, where a call's own code or data refers to it."""

from __future__ import annotations

import sys
from concurrent.futures import Executor
from types import MethodType


def starts_calls(value: object) -> bool:
    """Return whether a value is the module ``noria``, its pool's or an executor's class, or a bound method.

    Programs keep these beside what their calls need: DEAP's toolbox holds ``pool.map``, and one method of a
    model creates the pool that runs another. A worker never uses them there, so a call gets a placeholder
    that raises on use, and is not refused.
    """
    kind = type(value.__self__) if type(value) is MethodType else value
    if not issubclass(type(kind), type):
        return value is sys.modules["noria"]
    assert isinstance(kind, type)
    # A program without a pool has not imported this module.
    pool = getattr(sys.modules.get("multiprocessing.pool"), "Pool", Executor)
    return str(kind.__module__).startswith("noria.") and issubclass(kind, (Executor, pool))
