"""Bound the wait of a native call that has no reservation, in whatever order the known calls start.

A machine has *slots*: a number of calls so small that any of the known calls fit together. It leaves a call
waiting only while some call does not fit, and so only while at least that many run. No call runs for longer
than its time limit allows. The wait therefore ends before the other calls' seconds, shared among the slots,
are used up. This is the argument of Graham, "Bounds for certain multiprocessing anomalies", 1966.

The bound is not a promise, as fair turns let *new work* go first: any call that reaches a machine later,
even from a sweep that has begun. As with a promise, it also assumes that no machine rests or sleeps, that the
job can pay, and that no call restarts or needs more than the usual time for its files and packages.
"""

from __future__ import annotations

import heapq
from collections.abc import Collection
from typing import Final

from noria.market.messages import Shape

HANDOVER_SECONDS: Final = 10
"""Each call counts for this much longer, because its room may be held for a call that is on its way."""


def slots_for(shape: Shape, machine: Shape) -> int:
    """Return the largest n, but at least 1, for which a call takes at most an nth of each resource.

    Any n calls with at least n slots each thus fit together. A call that only some of the GPUs suit has one
    slot, because a single other call may have taken those.
    """
    counts = [machine.cores // max(1, shape.cores), machine.memory_bytes // max(1, shape.memory_bytes)]
    if shape.gpus:
        do_all_suit = max(shape.gpus) <= min(machine.gpus, default=0)
        counts.append(len(machine.gpus) // len(shape.gpus) if do_all_suit else 1)
    return max(1, min(counts))


def longest_wait(stays: Collection[float], slots: int, more_seconds: float = 0.0) -> float:
    """Return for how many seconds at most other calls can keep all slots busy.

    `stays` has the seconds that each may still take, and `more_seconds` is the sum for any further ones.
    A call fills only one slot however long it is, so the rest must fill the other slots meanwhile.
    """
    left_seconds = sum(stays) + HANDOVER_SECONDS * len(stays) + more_seconds
    waits = [left_seconds / slots]
    for count, seconds in enumerate(heapq.nlargest(slots - 1, stays), 1):
        left_seconds -= seconds + HANDOVER_SECONDS
        waits.append(left_seconds / (slots - count))
    return min(waits) + HANDOVER_SECONDS
