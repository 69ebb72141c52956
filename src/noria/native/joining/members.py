"""A call that may share a unit, and what it adds to that of another."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import msgspec

from noria.jail.protocol.calls import Call
from noria.jail.protocol.joined import FurtherCall, terms_of
from noria.market.messages import PARTS_MAX
from noria.market.requester.units import WorkUnit
from noria.work.files.manifest import Entry
from noria.work.files.source import ChunkUnavailable

if TYPE_CHECKING:
    from noria.native.future import NativeFuture

OWN_BYTES_MAX: Final = 16 << 10
"""The most that a call adds to a unit in its payload, and again in files. More would travel as a blob."""
ID_BYTES: Final = 80
"""Twice what a unit's id takes in a section, which also has that of the first call."""


@dataclass(frozen=True, slots=True)
class JoinTerms:
    """A call's header and hints, and how many such calls the job's machines run at once.

    It `is_serial` if it must see the project as all earlier calls have left it.
    """

    header: Call
    hints: bytes
    at_once: Callable[[], int]
    is_serial: bool

    @property
    def head_parts(self) -> int:
        """The parts before the section: the header, and a function's bootstrap."""
        return 1 if self.header.command else 2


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
        parts = unit.parts[self.terms.head_parts :]
        if (
            len(unit.parts) == PARTS_MAX
            or sum(len(one.data) for one in parts if not one.blob) > OWN_BYTES_MAX
        ):
            return None
        blobs = [part.blob for part in parts if part.blob]
        large = [entry for entry in _entries(unit) if entry.size > OWN_BYTES_MAX]
        return unit.kind, unit.wish, terms_of(self.terms.header), self.terms.hints, blobs, large

    def beside(self, first: JoinedCall) -> FurtherCall | None:
        """Return how the call differs from a unit's first one; None if that is too much, or unreadable."""
        terms = self.terms
        parts = self.unit.parts[terms.head_parts :]
        shared = 0
        for own, other in zip(parts, first.unit.parts[terms.head_parts :], strict=False):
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
            terms.header.command[1:],
            terms.header.outputs,
            terms.is_serial,
        )

    def _content(self, entry: Entry) -> bytes:
        assert self.unit.folder is not None
        return b"".join(map(self.unit.folder.read, entry.chunks))


def packed_bytes(call: FurtherCall) -> int:
    """Return a bound for a call's size in its section."""
    return len(msgspec.msgpack.encode(call)) + ID_BYTES


def _entries(unit: WorkUnit) -> tuple[Entry, ...]:
    return () if unit.folder is None else unit.folder.folder.entries
