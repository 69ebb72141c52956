"""Checks that concurrent clients saw one sequential object: Wing and Gong's search, with Lowe's cache.

A test with real processes deploys an application whose POST appends a value to a list, and whose POST and GET
both return the list. Its clients, in threads or tasks, share one `History`::

    with history.call(value) as call:      # or history.call(None) for a read
        response = post(value)
        if response.status == 200 and "Noria-Stale" not in response.headers:
            call.returns(tuple(response.json()))
        elif response.status == 429:
            call.did_nothing()
    check_appends(history.operations)

A call without a result may take effect at any later time, or never.
"""

import math
import time
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any


class NotLinearizable(AssertionError):
    pass


@dataclass
class Operation:
    argument: Any
    start: float
    end: float = math.inf
    result: Any = None
    is_void: bool = False
    clock: Callable[[], float] = field(default=time.monotonic, repr=False)

    def returns(self, result: Any) -> None:
        self.end, self.result = self.clock(), result

    def did_nothing(self) -> None:
        self.is_void = True


@dataclass
class History:
    clock: Callable[[], float] = time.monotonic
    operations: list[Operation] = field(default_factory=list)

    def begin(self, argument: Any) -> Operation:
        operation = Operation(argument, self.clock(), clock=self.clock)
        self.operations.append(operation)
        return operation

    @contextmanager
    def call(self, argument: Any) -> Iterator[Operation]:
        yield self.begin(argument)


def check(
    operations: Iterable[Operation],
    initial: Hashable,
    step: Callable[[Any, Any], tuple[Hashable, Any]],
    is_possible: Callable[[Any], bool] = lambda _: True,
) -> None:
    """Raise unless some order of the operations respects real time and gives their results.

    `step(state, argument)` returns the next state and the result. `is_possible` prunes states.
    """
    ordered = sorted((each for each in operations if not each.is_void), key=lambda each: each.start)
    stack, seen = [(tuple(range(len(ordered))), initial)], set()
    fewest, culprit = math.inf, None
    while stack:
        left, state = stack.pop()
        due = min((ordered[index] for index in left), key=lambda each: each.end, default=None)
        if due is None or due.end == math.inf:
            return
        if len(left) < fewest:
            fewest, culprit = len(left), (due, state)
        for place, index in enumerate(left):
            operation = ordered[index]
            if operation.start > due.end:
                break
            after, result = step(state, operation.argument)
            if (operation.end == math.inf or result == operation.result) and is_possible(after):
                node = left[:place] + left[place + 1 :], after
                if node not in seen:
                    seen.add(node)
                    stack.append(node)
    raise NotLinearizable(f"no order explains this operation after this state: {culprit}")


def append(log: tuple, value: Hashable) -> tuple[tuple, tuple]:
    after = log if value is None else (*log, value)
    return after, after


def check_appends(operations: Iterable[Operation]) -> None:
    """Check a list that starts empty. An argument is a new value or None, and a result the whole tuple."""
    known = [each for each in operations if each.argument is not None or each.end < math.inf]
    longest = max((each.result for each in known if each.end < math.inf), key=len, default=())
    check(known, (), append, lambda log: log == longest[: len(log)])
