"""What a `CallDispatcher` needs of the place where calls run."""

from __future__ import annotations

from collections.abc import Callable, Container
from concurrent.futures import Future
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias, TypeVar

from noria.client.dispatch.options import ExecutorKind
from noria.client.dispatch.submissions import Submissions
from noria.client.files.unit_files import UnitFiles
from noria.client.maps.chunks import ChunkFuture
from noria.client.survey import CodeWatch
from noria.functions.captured import Arguments
from noria.market.requester.scheduling.lot import SeatLot

if TYPE_CHECKING:
    from noria.client.resume.tier import ResumeTier

F_co = TypeVar("F_co", bound=Future[Any], covariant=True)

Items: TypeAlias = list[tuple[Any, ...]]
"""The arguments of consecutive calls of a map."""


@dataclass(frozen=True, slots=True)
class CallPlan:
    """How a backend runs the call of one ``submit``.

    Attributes
    ----------
    function
        The user's function, or a wrapper around it.
    prepare
        Copies a function. It runs during ``submit``.
    start
        Queues the copy with its arguments. If these hold futures, it runs when their values have arrived.
    """

    function: Callable[..., Any]
    prepare: Callable[[Callable[..., Any]], Any]
    start: Callable[[Any, Arguments], Future[Any]]


@dataclass(frozen=True, slots=True)
class MapUnit:
    """The calls of a map that share one unit.

    Attributes
    ----------
    submission, first
        The number of the map, and the position of the first call in it.
    calls, files
        The arguments of each call, and the unit's files.
    is_next, may_grow
        See `noria.client.maps.chunks.StartUnit`.
    rerun
        Queues calls of the same map again, given the position of the first.
    lot
        The random choice of miners, which all units of one chunk share. A new draw for the rest of a
        chunk would give colluders another chance. None for a call that never shares a unit.
    """

    submission: int
    first: int
    calls: Items
    files: UnitFiles
    is_next: bool
    may_grow: bool
    rerun: Callable[[Items, int], ChunkFuture]
    lot: SeatLot | None = None


@dataclass(frozen=True, slots=True)
class MapPlan:
    """How a backend runs the calls of one ``map``.

    Attributes
    ----------
    start
        Queues a unit, without blocking.
    window
        Maximum number of queued or running units, or a function that returns it.
    size
        Without a ``chunksize``: returns the number of calls for the next unit.
    note
        Without a ``chunksize``: learns from a unit that has ended, given its number of calls and its future.
    last_size
        Without a ``chunksize``: returns the fewest calls for each part of a chunk that has stopped early.
    held
        The ids of the objects that are sent with the function, if the items can refer to them.
    seconds
        Without a ``chunksize``: returns the planned time of a full chunk.
    """

    start: Callable[[MapUnit], Future[Any]]
    window: int | Callable[[], int]
    size: Callable[[], int] = lambda: 1
    note: Callable[[int, Any], None] = lambda _calls, _future: None
    last_size: Callable[[], int] = lambda: 1
    held: Container[int] = ()
    seconds: Callable[[], float] = lambda: 0.0


class ExecutorBackend(Protocol[F_co]):
    """Encodes calls as units and queues them: in a worker pool, a verified job, a native job or a jail.

    A job closes when its backend is collected. A plan therefore holds its backend, and a finished future
    must not.
    """

    kind: ExecutorKind
    calls: Submissions
    audit: float
    """The share of the results that are checked only after their delivery."""
    keeps_files: bool
    """Whether a future holds the files that its call wrote."""

    @property
    def future_type(self) -> type[F_co]:
        """The class of the futures."""

    @property
    def returns_prints(self) -> bool:
        """Whether the calls' standard output returns with their results."""

    def check_open(self) -> None:
        """Raise `RuntimeError` if the backend accepts no more calls."""

    def resume_tier(self) -> ResumeTier:
        """Return what ``resume`` needs to know of this backend's calls."""

    def lend_to(self, library: str) -> None:
        """Prepare for a library that groups calls and keeps their results, or raise `InvalidOption`."""

    def serve_pool(self, units_per_process: int | None, watch: CodeWatch) -> None:
        """Copy values as `pickle` does, `watch` the calls' code, and renew a process after so many units."""

    def default_chunksize(self, calls: int) -> int | None:
        """Return the calls for each unit of a pool's map that names no size; None if the size adapts."""

    def submitting(self) -> AbstractContextManager[None]:
        """Return a context in which a map starts its calls. A detached job cannot be left during it."""

    def plan_call(self, fn: Callable[..., Any], files: UnitFiles, lot: SeatLot | None = None) -> CallPlan:
        """Begin a ``submit``. `lot` is that of the earlier units which have held the same work."""

    def plan_map(self, fn: Callable[..., Any], items: Items, chunksize: int | None) -> MapPlan:
        """Begin a ``map``, and copy its function. A lazy map has no `items` yet."""
