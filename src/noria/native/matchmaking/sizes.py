"""The sizes of the machines that an executor's calls may use, for callers that fit their calls to them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from noria.jail.gpus.prices import UNASKED_CORES_MAX
from noria.jail.protocol.shapes import INSTALL_SECONDS, shapes_of
from noria.market.messages import NativeOffer


@dataclass(frozen=True, slots=True)
class MachineSize:
    """The most that one call can get of a machine. Nothing proves a miner's.

    A GPU costs as much as `gpu_cores` cores. `seconds` is the longest time limit; 0 for any.
    """

    cores: int
    memory_bytes: int
    gpus: int = 0
    gpu_cores: int = 0
    seconds: int = 0


def sizes_offered(offers: Iterable[NativeOffer], python: str, labels: frozenset[str]) -> list[MachineSize]:
    """Return the sizes of the machines that have a version of Python and all the labels."""
    return [
        MachineSize(
            shape.cores,
            shape.memory_bytes,
            len(shape.gpus),
            min(offer.gpu_cores, UNASKED_CORES_MAX),
            # A call with packages needs this much beyond its limit.
            shape.seconds and max(shape.seconds - INSTALL_SECONDS, 1),
        )
        for offer in offers
        if python in offer.pythons and labels.issubset(offer.labels)
        for shape in shapes_of(offer)
        if shape.cores
    ]
