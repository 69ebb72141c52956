"""Chooses the cores of a call, so that calls avoid each other, also those of other processes."""

from __future__ import annotations

import os
import random
import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Final

CALLS_PER_CORE: Final = 4


@contextmanager
def claim_cores(count: int, preferred: Sequence[int]) -> Iterator[list[int]]:
    """Hold the `count` cores with the fewest calls, or give all cores if they are too few or all crowded.

    A claim is the name of an abstract socket, which accepts nothing and vanishes with its process.
    """
    cores = list(os.sched_getaffinity(0))  # type: ignore[attr-defined, unused-ignore]
    random.SystemRandom().shuffle(cores)
    cores.sort(key=lambda core: core not in preferred)
    chosen: list[int] = []
    with ExitStack() as claims:
        for level in range(CALLS_PER_CORE):
            for core in cores:
                if len(chosen) < count and core not in chosen:
                    with suppress(OSError), socket.socket(socket.AF_UNIX) as claim:
                        claim.bind(f"\0noria/core/{core}/{level}")
                        claims.callback(os.close, claim.detach())
                        chosen.append(core)
        yield sorted(chosen if len(chosen) == count else cores)
