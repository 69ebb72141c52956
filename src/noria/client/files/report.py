"""What a call says that it has done to files. A miner may have written it, so it only leads to messages."""

from __future__ import annotations

import glob
import posixpath
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from noria.client.files.outside import script_name
from noria.client.files.renaming import unaliased
from noria.work import lookup_guest
from noria.work.files.paths import PATH_BYTES_MAX

NOTES_BYTES_MAX: Final = 8 << 20
"""As much as a manifest may have."""


@dataclass(frozen=True, slots=True)
class FileReport:
    """The notes of `lookup_guest`, with paths relative to the current folder.

    Attributes
    ----------
    sought, probed
        Glob patterns of the missing paths and the listings of the user's code, and of libraries.
    rooted
        Those of `sought` that began with the sandbox's root, which also stands for the home folder.
    fresh
        The files that were truncated or renamed into place, and so owe nothing to an earlier version.
    removed, made
        What the call has removed, and its new folders. A removed folder ends with a slash.
    failed
        The files of a call that has raised an exception.
    read
        The files in ``/tmp`` that it has read.
    has_drawn
        Whether it has drawn random numbers that every run repeats.
    is_observed, is_cut
        Whether there is a report at all, which a command lacks, and whether notes are lost.
    """

    sought: Sequence[str] = ()
    probed: Sequence[str] = ()
    rooted: Sequence[str] = ()
    fresh: frozenset[str] = frozenset()
    removed: Sequence[str] = ()
    made: Sequence[str] = ()
    failed: Sequence[str] = ()
    read: Sequence[str] = ()
    has_drawn: bool = False
    is_observed: bool = False
    is_cut: bool = False

    @classmethod
    def parse(cls, data: bytes | None) -> FileReport:
        """Read the notes of a report. None stands for a report that was due, and has not come."""
        if data is None or len(data) >= NOTES_BYTES_MAX or data.count(0) > 2 * lookup_guest.NOTES_MAX:
            return cls(is_observed=True, is_cut=True)
        notes = defaultdict[str, list[str]](list)
        for note in data.decode(errors="replace").split("\0"):
            if len(note) <= PATH_BYTES_MAX:
                notes[note[:1]].append(script_name(posixpath.normpath(note[1:])) + "/" * note.endswith("/"))

        def paths(kind: str) -> list[str]:
            return list(map(unaliased, notes[kind]))

        is_cut = lookup_guest.CUT in notes
        return cls(
            sought=notes[lookup_guest.SOUGHT],
            probed=notes[lookup_guest.PROBED],
            rooted=notes[lookup_guest.ROOTED],
            fresh=frozenset(() if is_cut else paths(lookup_guest.FRESH)),
            removed=paths(lookup_guest.REMOVED),
            made=paths(lookup_guest.MADE),
            failed=paths(lookup_guest.FAILED),
            read=notes[lookup_guest.READ],
            has_drawn=lookup_guest.DREW in notes,
            is_observed=True,
            is_cut=is_cut,
        )

    def inputs(self, written: Sequence[str]) -> list[str]:
        """Return the patterns of what the call wanted to read. A library examines what it then writes."""
        outputs = set(map(glob.escape, written))
        return [*self.sought, *(pattern for pattern in self.probed if unaliased(pattern) not in outputs)]


UNOBSERVED: Final = FileReport()
