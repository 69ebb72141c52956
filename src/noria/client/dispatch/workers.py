"""A number of workers, as programs for `concurrent.futures` give it, and the limit ``max_running``."""

from __future__ import annotations

import operator
from contextlib import suppress
from typing import Any, Final, Self

from noria.primitives.errors import InvalidOption
from noria.primitives.voice import warn

CALLS_AT_ONCE: Final = 64
"""The default worker count that libraries see: enough concurrent calls to keep a job's miners busy."""
WORKERS_MAX: Final = 4096
"""More cores than a machine has, and fewer wei than any Python call costs."""


def worker_count(max_workers: int | None) -> int:
    """Return the worker count that libraries see, or raise `InvalidOption`."""
    if max_workers is None:
        return CALLS_AT_ONCE
    return _positive("max_workers", max_workers)


def running_limit(max_running: int | None) -> int | None:
    """Return the most calls that may run at once, or None for any number. Raise `InvalidOption`."""
    return None if max_running is None else _positive("max_running", max_running)


def local_workers(workers: int, max_running: int | None) -> int:
    """Return how many of this machine's `workers` to start. Each runs one call at a time."""
    return min(workers, running_limit(max_running) or workers)


def units_per_process(max_tasks_per_child: int | None) -> int:
    """Return the most units that one process runs, or 0 for any number. Raise `InvalidOption`."""
    if max_tasks_per_child is None:
        return 0
    return _positive("max_tasks_per_child", max_tasks_per_child)


def _positive(option: str, value: int) -> int:
    with suppress(TypeError):
        if (count := operator.index(value)) > 0:
            return count
    raise InvalidOption(option, f"must be an integer above 0, not {value!r:.40}")


class BudgetFirst:
    """An executor whose first parameter is the budget, where the standard ones have their number of workers.

    Only ``__new__`` can tell ``Executor(4)`` from ``Executor(budget=4)``, which means what it says.
    """

    def __new__(cls, *positional: Any, **named: Any) -> Self:
        """Raise `InvalidOption` if the first argument is a number of workers."""
        # A user's subclass may have other parameters.
        first = positional[0] if positional and BudgetFirst in cls.__bases__ else None
        if isinstance(first, int) and 0 < first <= WORKERS_MAX:
            name = cls.__name__
            problem = (
                f"comes first, so {name}({first}) means {first} wei, which pays for no call: write "
                f"{name}(max_workers={first}), or {name}.local({first}) for this machine, or budget={first} "
                "if you mean wei"
            )
            if named.get("resume") is None:
                raise InvalidOption("budget", problem)
            # A single wei is enough to reuse and collect results.
            warn(f"budget {problem}", blames_caller=True)
        return super().__new__(cls)
