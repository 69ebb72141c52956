"""Say why a native call waits at a miner, and by when it starts."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from noria.market.messages import Shape, WaitGroup
from noria.market.room import fits


class WaitReason(StrEnum):
    """What keeps a call from starting now."""

    REST = "rest"
    """The machine rests, or is about to stop."""
    OWNER = "owner"
    """The calls of the machine's owner come first."""
    ACCOUNT = "account"
    """Its account has all the cores that a member may have, or too many unpaid or unfetched results."""
    CORES = "cores"
    MEMORY = "memory"
    GPUS = "gpus"
    """The running calls leave too little of this."""
    RESERVED = "reserved"
    """It fits, but could delay an earlier call for which the room is reserved."""
    TURN = "turn"
    """It fits, but other work has the turn."""
    PACKAGES = "packages"
    """The machine installs its packages, or those of its job's earlier calls."""
    AGENTS = "agents"
    """The miner has agents, and none of them has room."""


@dataclass(frozen=True, slots=True)
class CallWait:
    """A waiting call. Its times count from now.

    Only the call with the reservation has `latest_seconds`, which is a promise. Another may have
    `bound_seconds`, which holds unless new work comes first.
    """

    number: int
    reason: WaitReason
    latest_seconds: float | None = None
    bound_seconds: float | None = None


def shortage(shape: Shape, free: Shape) -> WaitReason | None:
    """Return the scarcest thing that the running calls leave too little of; None if a call fits."""
    if shape.gpus and not fits(Shape(0, 0, shape.gpus), free):
        return WaitReason.GPUS
    if shape.cores > free.cores:
        return WaitReason.CORES
    return WaitReason.MEMORY if shape.memory_bytes > free.memory_bytes else None


def grouped(waits: Iterable[CallWait], now: float) -> tuple[WaitGroup, ...]:
    """Count the calls by their reason and their latest start, on a clock that shows `now`."""
    bounds = defaultdict[tuple[WaitReason, float | None], list[float]](list)
    for each in waits:
        bound_seconds = math.inf if each.bound_seconds is None else each.bound_seconds
        bounds[each.reason, each.latest_seconds].append(bound_seconds)
    return tuple(
        WaitGroup(reason.value, len(group), _on_clock(seconds, now), _on_clock(max(group), now))
        for (reason, seconds), group in bounds.items()
    )


def _on_clock(seconds: float | None, now: float) -> int | None:
    return None if seconds is None or seconds == math.inf else math.floor(now + seconds + 0.5)
