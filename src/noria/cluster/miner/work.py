"""What a kind of work tells the fleet, which places it and retries it."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol, TypeVar

from noria.cluster.messages import PIECE_BYTES, SANDBOX, BadReport, Offer
from noria.jail.connections.destinations import AllowList, Destination
from noria.primitives.errors import Error
from noria.primitives.types import Hash32
from noria.work.files.source import FolderSource
from noria.work.units.ids import BlobId
from noria.work.units.logs import OnLog

if TYPE_CHECKING:
    from noria.cluster.miner.places import WorkLease

T_co = TypeVar("T_co", covariant=True)


class AttemptFailed(Error):
    """One machine could not do some work, but another may."""


class AttemptInterrupted(Error):
    """The system has ended a call's jail on a machine that is still there, and may get the call again."""


class MemberFaulty(AttemptFailed):
    """The failure was the machine's own, such as a full disk, and says nothing about the work."""


@dataclass(frozen=True, slots=True)
class ResourceNeed:
    """What some work reserves on one machine.

    Attributes
    ----------
    memory_bytes
        Its own memory. With 0 it gets a core's share, up to the sandbox's limit.
    gpu_memory_bytes
        The least memory of each GPU.
    seconds
        The lifetime that the agent must have left.
    model, model_bytes
        The name and size of weights, which all units on a machine share.
    connect
        The destinations that the machine must allow. They are not `features`, because a wildcard covers many.
    """

    kind: str = SANDBOX
    cores: int = 1
    memory_bytes: int = 0
    gpus: int = 0
    gpu_memory_bytes: int = 0
    seconds: float = 0.0
    features: frozenset[str] = frozenset()
    model: str = ""
    model_bytes: int = 0
    connect: tuple[Destination, ...] = ()

    def fits(self, offer: Offer) -> bool:
        """Return whether a machine suffices when it is empty, whatever its lifetime."""
        return (
            self.kind in offer.kinds
            and self.cores <= offer.cores
            and self.memory_bytes + self.model_bytes <= offer.memory_bytes
            and self.features <= offer.features
            and (not self.gpus or self.gpus <= sum(size >= self.gpu_memory_bytes for size in offer.gpus))
            and self.is_covered_by(offer.allowed)
        )

    def is_covered_by(self, allowed: AllowList) -> bool:
        """Return whether an owner's list allows all the destinations."""
        return all(any(entry.covers(wanted) for entry in allowed.entries) for wanted in self.connect)


class FleetWork(Protocol[T_co]):
    """What the fleet needs to know of a sandbox unit or a native call. Its methods run on the fleet's loop.

    They raise `BadReport` to drop the agent, and `AttemptFailed` to try another machine. Any other error ends
    the work.
    """

    @property
    def need(self) -> ResourceNeed:
        """What it reserves."""

    @property
    def account(self) -> bytes:
        """Its requester."""

    @property
    def marks(self) -> frozenset[int]:
        """Hashes of its files or prompt. A machine that has seen them is preferred."""

    @property
    def seconds_max(self) -> float:
        """The time limit of one attempt on an agent."""

    @property
    def put_bytes_max(self) -> int:
        """The largest file that an agent may send for it."""

    @property
    def on_log(self) -> OnLog | None:
        """Receives the live logs of all attempts as one."""

    async def run_here(self, lease: WorkLease) -> T_co:
        """Run on the miner's own machine."""

    async def order(self, lease: WorkLease) -> bytes:
        """Begin an attempt on an agent, and return the body of its order."""

    async def read(self, lease: WorkLease, name: bytes, offset: int) -> bytes:
        """Return a piece of one of its files."""

    async def accept(self, lease: WorkLease, result: bytes) -> T_co:
        """Check and convert an agent's result."""


async def read_folder(source: FolderSource | None, name: bytes, offset: int) -> bytes:
    """Return a piece of a folder's manifest or of a chunk; raise `BadReport` for any other name."""
    blob = BlobId(Hash32(name))
    if source is not None and blob == source.folder.id:
        data = source.folder.manifest
    elif source is not None and blob in source.folder.chunks:
        data = await asyncio.to_thread(source.read, blob)
    else:
        raise BadReport("it asked for a file that is not part of its work")
    return data[offset : offset + PIECE_BYTES]
