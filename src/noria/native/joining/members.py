"""A call that may share a unit, and what it adds to that of another."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from noria.jail.protocol.joined import FurtherCall
from noria.market.messages import PARTS_MAX
from noria.market.requester.units import WorkUnit
from noria.work.files.manifest import Entry
from noria.work.files.source import ChunkUnavailable

if TYPE_CHECKING:
    from noria.native.future import NativeFuture

OWN_BYTES_MAX: Final = 16 << 10
"""The most that a call adds to a unit in its payload, and again in files. More would travel as a blob."""
PATH_BYTES: Final = 16
"""What the encoding adds to a call, and to each of its paths, at most."""
HEAD_PARTS: Final = 2
"""The header and the bootstrap."""


@dataclass(frozen=True, slots=True)
class JoinTerms:
    """What calls need in common beside their units, and how many of them the job's machines run at once."""

    header: Hashable
    hints: bytes
    at_once: Callable[[], int]


@dataclass(slots=True, eq=False)
class JoinedCall:
    """A call's own unit and future. Only calls with an equal `key` share a unit.

    Attributes
    ----------
    leave
        Takes the call from the shared unit that has it.
    """

    unit: WorkUnit
    future: NativeFuture[Any]
    terms: JoinTerms
    leave: Callable[[], None] | None = None

    def key(self) -> object:
        """Return the call's terms and its large data; None if its small data is too much."""
        unit = self.unit
        parts = unit.parts[HEAD_PARTS:]
        if (
            len(unit.parts) == PARTS_MAX
            or sum(len(one.data) for one in parts if not one.blob) > OWN_BYTES_MAX
        ):
            return None
        blobs = [part.blob for part in parts if part.blob]
        large = [entry for entry in _entries(unit) if entry.size > OWN_BYTES_MAX]
        return unit.kind, unit.wish, self.terms.header, self.terms.hints, blobs, large

    def beside(self, first: JoinedCall) -> FurtherCall | None:
        """Return how the call differs from a unit's first one; None if that is too much, or unreadable."""
        parts = self.unit.parts[HEAD_PARTS:]
        shared = 0
        for own, other in zip(parts, first.unit.parts[HEAD_PARTS:], strict=False):
            if own.data != other.data:
                break
            shared += 1
        entries = set(_entries(self.unit))
        others = set(_entries(first.unit))
        added = entries - others
        if (
            max(sum(len(part.data) for part in parts[shared:]), sum(one.size for one in added))
            > OWN_BYTES_MAX
        ):
            return None
        try:
            contents = {entry.path: self._content(entry) for entry in added}
        except ChunkUnavailable:
            # Its own unit reports this.
            return None
        return FurtherCall(
            sum(len(part.data) for part in parts[:shared]),
            b"".join(part.data for part in parts[shared:]),
            frozenset(entry.path for entry in others - entries),
            contents,
        )

    def _content(self, entry: Entry) -> bytes:
        assert self.unit.folder is not None
        return b"".join(map(self.unit.folder.read, entry.chunks))


def packed_bytes(call: FurtherCall) -> int:
    """Return a bound for a call's size in its section."""
    paths = sum(len(path.encode()) + PATH_BYTES for path in (*call.removed, *call.added))
    return 2 * PATH_BYTES + len(call.own) + paths + sum(map(len, call.added.values()))


def _entries(unit: WorkUnit) -> tuple[Entry, ...]:
    return () if unit.folder is None else unit.folder.folder.entries
