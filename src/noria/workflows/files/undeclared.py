"""Remembers what jobs have changed without declaring it, so that later jobs see the project as they should.

A change is *lost* if it has not returned to this machine. Later jobs then get a stand-in for the file.
"""

from __future__ import annotations

import json
import os
import threading
from collections.abc import Collection, Set
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from noria.client.files.outside import script_name
from noria.primitives.disk.files import write_atomically
from noria.workflows.files.inputs import normal_name
from noria.workflows.files.listing import STATE, ProjectListing
from noria.workflows.jail.orders import FOLDER, HIDDEN_SCRATCH, REMOVED

RECORD: Final = STATE / "undeclared.json"
RECORDS_MAX: Final = 100_000
SCRATCH_MAX: Final = 1000
"""Every job gets a stand-in for each of these, so a workflow's litter must not pile up."""
RETURNED: Final = -4
REMODED: Final = -5
"""The sizes in the record of a file that has returned, and of a path of which only a new mode is lost."""
SHARED: Final = "/"
"""The product in the record of a scratch file that several jobs have written. No job's rerun forgets it."""


class ChangeRecord(NamedTuple):
    """A job's change. The time of a file that has returned is that of this machine's copy.

    A path in scratch space has the `product` of the job that has left it.
    """

    size: int
    time_ns: int
    mode: int = 0
    text: str = ""
    product: str = ""


RETURNED_FOLDER: Final = ChangeRecord(RETURNED, 0)


class UndeclaredFiles:
    """The record outlasts a run, since the job that reads such a file may belong to the next.

    One thread may `note` changes while another plans jobs. Jobs may run `without` some scratch files.

    Attributes
    ----------
    turn
        The number of jobs whose changes this run has noted.
    """

    def __init__(self, without: Collection[str] = ()) -> None:
        self._without = tuple(f"{key_of(name)}/" for name in without)
        self._lock = threading.Lock()
        self._records: dict[str, ChangeRecord] = {}
        self._turns: dict[str, int] = {}
        self.turn = 0
        with suppress(OSError, ValueError, TypeError, AttributeError):
            stored = json.loads(RECORD.read_bytes())
            self._records = {
                name: ChangeRecord(int(size), int(time_ns), int(mode), *map(str, texts))
                for name, (size, time_ns, mode, *texts) in stored.items()
            }

    def note(self, new: dict[str, ChangeRecord]) -> None:
        """Store records. The turn comes last, so that a job which is being planned counts as earlier."""
        if not new:
            return
        with self._lock:
            records = {name: one for name, one in self._records.items() if name not in new} | new
            for name in [name for name, record in records.items() if record.product][:-SCRATCH_MAX]:
                del records[name]
            self._store(dict(list(records.items())[-RECORDS_MAX:]))
        self._turns |= dict.fromkeys(new, self.turn + 1)
        self.turn += 1

    def forget_scratch(self, products: Collection[str]) -> None:
        """Let the job with these `products` run again without its scratch files, which nobody can delete."""
        with self._lock:
            kept = {name: one for name, one in self._records.items() if one.product not in products}
            if len(kept) < len(self._records):
                self._store(kept)

    def get(self, name: str) -> ChangeRecord | None:
        """Return a path's record, if it has one."""
        return self._records.get(key_of(name))

    def has_changed_since(self, name: str, turn: int) -> bool:
        """Return whether a job's change to a path has been noted after a `turn`."""
        return self._turns.get(name, 0) > turn

    def has_returned(self, name: str) -> bool:
        """Return whether a file on this machine is still as a job has written it."""
        record = self.get(name)
        if record is None or record.size != RETURNED:
            return False
        return _time_ns(name) == record.time_ns and Path(name).is_file()

    def holds(self, name: str) -> bool:
        """Return whether this machine lacks the latest version of a file, by whichever link it is named."""
        return bool(self._records) and (self._holds(name) or self._holds(real_key_of(name)))

    def _holds(self, name: str) -> bool:
        record = self.get(name)
        if record is None or record.size in (RETURNED, REMODED, HIDDEN_SCRATCH):
            return False
        if record.product and f"{key_of(name)}/".startswith(self._without):
            return False
        time_ns = _time_ns(name)
        if record.size == FOLDER:
            # No listing shows this machine's own scratch folders.
            return time_ns is None or bool(record.product)
        return time_ns is None or time_ns < record.time_ns

    def is_scratch(self, name: str) -> bool:
        """Return whether a job has left a path in its scratch space."""
        record = self.get(name)
        return record is not None and bool(record.product)

    def is_hidden_scratch(self, name: str) -> bool:
        """Return whether a job has left a path in its scratch space that later jobs are not shown."""
        record = self.get(name)
        return record is not None and record.size == HIDDEN_SCRATCH

    def is_removed(self, name: str) -> bool:
        """Return whether a job has removed a path that this machine still has."""
        record = self.get(name)
        return record is not None and record.size == REMOVED and self._holds(name)

    def outdated(self, paths: Set[str]) -> list[str]:
        """Return this machine's files at or below the `paths` that a job has since changed or removed."""
        starts = tuple("" if path == "." else f"{key_of(path)}/" for path in paths)
        below = (name for name in self._snapshot() if f"{name}/".startswith(starts))
        here = (name for name in below if os.path.lexists(name) and self._holds(name))
        return sorted(name for name in here if not (self.is_scratch(name) and Path(name).is_dir()))

    def amend(self, listing: ProjectListing, products: Collection[str]) -> list[str]:
        """Make a listing show what earlier jobs have left, except for a job's own `products`.

        Return the listed files that jobs have written.
        """
        own = tuple(f"{key_of(name)}/" for name in products)
        records = {name: one for name, one in self._snapshot().items() if not f"{name}/".startswith(own)}
        if not records:
            return []
        held = {name: record for name, record in records.items() if self._holds(name)}
        modes = {name: record.mode for name, record in records.items() if _has_old_mode(name, record)}
        rows = ((key_of(row[0]), *row) for row in listing.rows)
        listing.rows = [
            (name, size, modes.get(key, mode), at) for key, name, size, mode, at in rows if key not in held
        ]
        for name, (size, time_ns, mode, text, _) in held.items():
            listing.links.pop(name, None)
            listing.outside_links.pop(name, None)
            if text and not os.path.isabs(name):  # noqa: PTH117
                listing.links[name] = text
            elif size != REMOVED:
                listing.rows.append((os.path.relpath(name), size, mode, time_ns))
        written = {name for name, record in records.items() if record.size != REMODED}
        return [name for name, size, _, _ in listing.rows if size > 0 and key_of(name) in written]

    def _store(self, records: dict[str, ChangeRecord]) -> None:
        self._records = records
        STATE.mkdir(parents=True, exist_ok=True)
        write_atomically(RECORD, json.dumps(records).encode(), sync="nothing")

    def _snapshot(self) -> dict[str, ChangeRecord]:
        with self._lock:
            return dict(self._records)


def key_of(name: str) -> str:
    """Return a path's name in the record, which is absolute if it lies outside the project."""
    if name.startswith(("/", ".")):
        return normal_name(os.path.abspath(script_name(name)))  # noqa: PTH100 - it keeps links
    return name


def real_key_of(name: str) -> str:
    """Return the name in the record of the path to which a name leads."""
    return normal_name(os.path.realpath(key_of(name)))


def _time_ns(name: str) -> int | None:
    try:
        return os.lstat(name).st_mtime_ns
    except OSError:
        return None


def _has_old_mode(name: str, record: ChangeRecord) -> bool:
    """Return whether a job has changed a path's mode, and this machine has not changed the path since."""
    with suppress(OSError):
        return record.size == REMODED and os.lstat(name).st_ctime_ns < record.time_ns
    return False
