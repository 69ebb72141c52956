"""What a requester knows about the folders at one miner, and the order in which their units get room there.

A unit keeps its folder's room until it is released, and a unit with a commitment is released only when its
other miners have run it too. All assignments therefore serve units in the same order, `rank`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable
from itertools import takewhile
from math import inf
from typing import Final

from noria.market.inline_folders import fits_inline, pack_inline
from noria.market.messages import InlineFolder
from noria.market.requester.errors import plain_text
from noria.market.requester.units import Replica
from noria.work.files.manifest import Folder, FolderId
from noria.work.files.source import FolderSource

UPLOADS_MAX: Final = 3
"""How often a miner may lose a folder, or take all its chunks, without returning a result for it."""
ROOM_RETRY_SECONDS: Final = 1.0
ROOM_SECONDS: Final = 20.0
"""How long a miner may lack room although none of the job's units takes any."""


def rank(replica: Replica) -> tuple[bool, int, bytes]:
    """Return a sort key: older units go first, and those that lack a miner last."""
    state = replica.state
    return len(state.live()) < state.required, state.age, state.unit_id


def source_of(replica: Replica) -> FolderSource | None:
    """Return a replica's files; None if it has none or its unit has ended."""
    return None if replica.state.unit is None else replica.state.unit.folder


def blockers(holders: Collection[Replica], waiting: Replica) -> list[Replica]:
    """Return the replicas at a full miner that must be cancelled to make room for `waiting`.

    Two full miners could each hold a commitment that waits for a unit at the other. Nothing is cancelled
    while a holder can still end by itself. Otherwise those give way that rank later, and that have not
    reached all their miners.
    """
    if any(each.commitment is None or each.reveal_requested for each in holders):
        return []
    return [
        each
        for each in holders
        if rank(each) > rank(waiting)
        and sum(other.sent_at is not None for other in each.state.live()) < each.state.required
    ]


class MinerFolders:
    """The record of the folders that one miner has, lacks or refuses.

    In its methods, `queued` means the replicas that are still to be ordered.

    Attributes
    ----------
    problem
        Why the miner gets no folders, or no large ones; empty if it gets all.
    lacks_room
        Whether the miner's latest answer about a folder was that it has no room.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self.problem = ""
        self.lacks_room = False
        self._clock = clock
        self._refused_bytes = inf
        self._last_inline: FolderId | None = None
        self._uploaded_at: dict[FolderId, float] = {}
        self._lost_at: dict[FolderId, float] = {}
        self._losses: Counter[FolderId] = Counter()
        self._chunks: Counter[FolderId] = Counter()
        self._retry_at = 0.0
        self._full_since: float | None = None

    def objection(self, folder: Folder) -> str:
        """Return why the miner does not get a folder; empty if it does."""
        return self.problem if folder.size >= self._refused_bytes else ""

    def refuse(self, problem: str, from_bytes: int = 0) -> None:
        """Give the miner no more folders of at least this size."""
        if from_bytes < self._refused_bytes:
            self.problem = plain_text(problem, 300)
            self._refused_bytes = from_bytes
        self.lacks_room = False
        self._full_since = None
        self._retry_at = 0.0

    # ------------------------------------------------------------ the next step

    def inline_source(self, replica: Replica) -> FolderSource | None:
        """Return a replica's files if they travel in its order. Those that come again are uploaded once."""
        source = source_of(replica)
        if source is None or not fits_inline(source.folder):
            return None
        is_repeated = source.folder.id == self._last_inline or source.folder.id in self._uploaded_at
        return None if is_repeated else source

    def pack(self, replica: Replica) -> InlineFolder | None:
        """Read the files for a replica's order. If that fails, the replica waits for an upload."""
        if (source := self.inline_source(replica)) is None:
            return None
        self._last_inline = source.folder.id
        return pack_inline(source)

    def is_ready(self, replica: Replica) -> bool:
        """Return whether a replica can be ordered without an upload of files."""
        folder = replica.state.folder
        return folder is None or folder in self._uploaded_at or self.inline_source(replica) is not None

    def orderable(self, queued: Collection[Replica]) -> list[Replica]:
        """Return the replicas that need no upload. None overtakes a unit whose folder waits for room."""
        plain = [each for each in queued if source_of(each) is None]
        if len(plain) == len(queued):
            return plain
        return [*takewhile(self.is_ready, _ranked(queued)), *plain]

    def first_waiting(self, queued: Iterable[Replica]) -> Replica | None:
        """Return the replica whose folder must be uploaded before any other can be ordered."""
        first = next(iter(_ranked(queued)), None)
        return None if first is None or self.is_ready(first) else first

    @property
    def must_wait(self) -> bool:
        """Whether it is too early to ask for room again."""
        return self._clock() < self._retry_at

    # ------------------------------------------------------------ the miner's answers

    def on_welcome(self) -> None:
        """Ask about every folder again, because the miner may have restarted."""
        self._uploaded_at.clear()

    def on_chunk(self, folder: Folder) -> None:
        """Record that the miner has stored a chunk."""
        self.lacks_room = False
        self._full_since = None
        self._chunks[folder.id] += 1
        if self._chunks[folder.id] > UPLOADS_MAX * len(folder.chunks):
            self.refuse("it keeps asking for files that it has already received")

    def on_uploaded(self, folder: Folder, replicas: Iterable[Replica]) -> None:
        """Record that the miner has a folder, and forget those that none of its `replicas` needs."""
        needed = {each.state.folder for each in replicas}
        self._uploaded_at = {each: at for each, at in self._uploaded_at.items() if each in needed}
        self._uploaded_at[folder.id] = self._clock()
        self.lacks_room = False
        self._full_since = None

    def on_no_room(self, folder: Folder, message: str, *, is_held: bool) -> None:
        """Wait for room. If no unit of the job `is_held` there, the wait is limited."""
        now = self._clock()
        if now > self._retry_at + ROOM_SECONDS / 2:
            self._full_since = None  # The earlier refusal belongs to another wait.
        self.lacks_room = True
        self._retry_at = now + ROOM_RETRY_SECONDS
        since = self._full_since = None if is_held else self._full_since or now
        if since is not None and now - since >= ROOM_SECONDS:
            self.refuse(f"it has no room for {folder.size:,} bytes of files ({message})", folder.size)

    def on_refused(self, folder: Folder, message: str) -> None:
        """Record that the miner will never take a folder."""
        self.refuse(f"it refuses {folder.size:,} bytes of files ({message})", folder.size)

    def on_lost(self, replica: Replica) -> None:
        """Upload a replica's folder again, unless that has happened since its order."""
        if (folder := replica.state.folder) is None:
            return
        sent_at = inf if replica.sent_at is None else replica.sent_at
        if is_latest := sent_at >= self._uploaded_at.get(folder, inf):
            self._uploaded_at.pop(folder, None)
        # A loss also counts if a new session lies between the order and the report.
        if is_latest or sent_at > self._lost_at.get(folder, -inf):
            self._lost_at[folder] = self._clock()
            self._losses[folder] += 1
            if self._losses[folder] >= UPLOADS_MAX:
                self.refuse(f"it has lost the same files {UPLOADS_MAX} times")

    def on_result(self, folder: FolderId) -> None:
        """Record that the miner has run a unit with this folder, which may have freed room."""
        del self._losses[folder], self._chunks[folder]
        self._lost_at.pop(folder, None)
        self._retry_at = 0.0


def _ranked(replicas: Iterable[Replica]) -> list[Replica]:
    return sorted((each for each in replicas if source_of(each) is not None), key=rank)
