"""Arithmetic on the resources that native calls need, and that machines have free."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from itertools import chain
from typing import Final

from noria.market.messages import Gap, Shape

NOTHING: Final = Shape(0, 0)


def fits(needed: Shape, room: Shape) -> bool:
    """Return whether there is room for a call."""
    sizes = zip(sorted(needed.gpus, reverse=True), sorted(room.gpus, reverse=True), strict=False)
    has_gpus = len(needed.gpus) <= len(room.gpus) and all(wanted <= free for wanted, free in sizes)
    return needed.cores <= room.cores and needed.memory_bytes <= room.memory_bytes and has_gpus


def without(room: Shape, *groups: Iterable[Shape]) -> Shape:
    """Return what is left beside groups of calls. As on a miner, each takes the smallest suitable GPUs."""
    taken = list(chain(*groups))
    gpus = sorted(room.gpus)
    for wanted in chain(*(each.gpus for each in taken)):
        if suitable := [size for size in gpus if size >= wanted]:
            gpus.remove(suitable[0])
    cores = room.cores - sum(each.cores for each in taken)
    memory_bytes = room.memory_bytes - sum(each.memory_bytes for each in taken)
    return Shape(max(0, cores), max(0, memory_bytes), tuple(gpus))


def taken_from(room: Shape, needed: Shape) -> Shape:
    """Return the part of some room that a call gets. Its GPUs may be larger than it needs."""
    gpus = Counter(room.gpus) - Counter(without(room, [needed]).gpus)
    return Shape(needed.cores, needed.memory_bytes, tuple(gpus.elements()))


def together(*rooms: Shape) -> Shape:
    """Add up parts of one machine."""
    gpus = tuple(chain(*(each.gpus for each in rooms)))
    return Shape(sum(each.cores for each in rooms), sum(each.memory_bytes for each in rooms), gpus)


def common(one: Shape, other: Shape) -> Shape:
    """Return what two rooms both have."""
    gpus = tuple((Counter(one.gpus) & Counter(other.gpus)).elements())
    return Shape(min(one.cores, other.cores), min(one.memory_bytes, other.memory_bytes), gpus)


def room_in(gap: Gap, ends_at: float) -> Shape:
    """Return the part of a gap that a call may use if it leaves by this time."""
    return gap.room if ends_at <= gap.until else gap.beside
