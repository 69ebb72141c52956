"""Follow the recorded edits of a file from version to version, to tell whether it still holds a call's edit.

What the user or an earlier call changes makes a new call, such as the one that appends the next day's rows.
Only calls that ran in parallel may edit a file in any order. These are the calls of one function, and the
*overtaken* ones, which had not ended when a later call's edit arrived.
"""

from __future__ import annotations

import threading
from collections.abc import Collection, Iterable
from functools import lru_cache
from typing import Final

from noria.client.resume.tables import Change, ResumeTables

SUCCESSORS: Final = """
select new, call, call in (select call from overtaken) from changes where name = ? and old = ? and exists (
    select 1 from editors one join editors other using (run) where one.call = ? and other.call = changes.call
)
"""
"""The changes of a version by the calls that some run has made together with a given one."""
GOALS_MAX: Final = 64
"""The number of present versions whose ancestors are remembered. A map needs one for each of its tables."""


class EditLineage:
    """The versions of files that a resume folder's edits link, as one run sees them. Thread-safe."""

    def __init__(self, tables: ResumeTables) -> None:
        self._tables = tables
        self._lock = threading.Lock()
        self._made: set[bytes] = set()
        """The calls that this run has made."""
        self._unfinished: dict[bytes, None] = {}
        """Those that may yet edit a file and are not known to be overtaken, the earliest first."""
        # Without these two, each of a table's calls would follow the edits of all later ones.
        self._ancestors = lru_cache(GOALS_MAX)(lambda *_: set[str]())
        self._is_result = lru_cache(GOALS_MAX)(self._find_result)

    def add_call(self, call: bytes, *, may_edit: bool) -> None:
        """Note that this run has made a call."""
        with self._lock:
            self._made.add(call)
            if may_edit:
                self._unfinished[call] = None

    def end_call(self, call: bytes) -> None:
        """Note that a call will edit nothing more."""
        with self._lock:
            self._unfinished.pop(call, None)

    def overtake(self, call: bytes) -> Change:
        """Return the change that marks the unfinished calls before one that edits a file."""
        overtaken = []
        with self._lock:
            while call in self._unfinished:
                first = next(iter(self._unfinished))
                del self._unfinished[first]
                overtaken.append((first,))
        return "insert or ignore into overtaken values (?)", overtaken[:-1]

    def note_edits(self) -> None:
        """Learn that edits have been recorded."""
        self._is_result.cache_clear()

    def leads_to(self, call: bytes, function: bytes, name: str, versions: Collection[str], goal: str) -> bool:
        """Return whether calls that are later than this one, or parallel, have made `goal` of a version."""
        if goal in versions:
            return True
        if not self._is_result(name, goal):
            return False
        runs = frozenset(self._tables.query("select run from editors where call = ?", call))
        ancestors = self._ancestors(name, goal, function, runs)
        # Each version has its predecessor, if a parallel call has made it. Only such a step stays valid.
        found: dict[str, str | None] = dict.fromkeys(versions)
        pending = list(versions)
        while pending:
            version = pending.pop()
            if version == goal:
                ancestors.add(goal)
            if version in ancestors:
                ancestors.update(_chain(found, version))
                return True
            for new, editor, is_overtaken in self._tables.query(SUCCESSORS, name, version, call):
                is_parallel = is_overtaken or editor.startswith(function)
                if new not in found and (is_parallel or editor not in self._made):
                    found[new] = version if is_parallel else None
                    pending.append(new)
        return False

    def is_followed_only_by_others(
        self, call: bytes, name: str, versions: Collection[str], goal: str
    ) -> bool:
        """Return whether calls that this run has not made lead from one of these versions to `goal`."""
        found = set(versions)
        pending = list(versions)
        while pending and goal not in found:
            for new, editor, _ in self._tables.query(SUCCESSORS, name, pending.pop(), call):
                if new not in found and editor not in self._made:
                    found.add(new)
                    pending.append(new)
        return goal in found

    def _find_result(self, name: str, version: str) -> bool:
        return bool(
            self._tables.query("select 1 from changes where name = ? and new = ? limit 1", name, version)
        )


def _chain(predecessors: dict[str, str | None], last: str) -> Iterable[str]:
    version: str | None = last
    while version is not None:
        yield version
        version = predecessors[version]
