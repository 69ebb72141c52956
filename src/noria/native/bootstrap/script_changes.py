"""Report the changes to the script's globals that a process pool's worker would keep, and this one drops."""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress

from noria.native.bootstrap import misses
from noria.native.bootstrap.copies import SCRIPT, namespace
from noria.work.carried.globals_guest import observe


class ScriptChanges:
    """The globals that calls have changed in this process.

    A loss is reported by the next unit of the same pool or executor, because only that can feel it.
    """

    def __init__(self) -> None:
        self._pool = 0
        self._find: Callable[[], list[str]] = list
        self._changed: set[str] = set()
        self._dropped: defaultdict[int, set[str]] = defaultdict(set)

    def begin(self, pool: int) -> None:
        """Note the globals before a unit's calls, and report those that its pool has lost."""
        self._pool = pool
        for name in sorted(self._dropped.pop(pool, ())):
            misses.note(misses.RESET, name)
        # A thread may change a container meanwhile. That must not fail the call.
        with suppress(Exception):
            self._find = observe(sys.modules[SCRIPT], misses.own_modules)

    def end(self) -> bool:
        """Compare the globals after a unit's calls, and return whether any has changed."""
        found = []
        with suppress(Exception):
            found = self._find()
        self._find = list
        self._changed.update(found)
        return bool(found)

    def note_dropped(self) -> None:
        """Find the changed globals that are gone. Call this between removing and loading layers."""
        if dropped := self._changed - namespace(sys.modules[SCRIPT]).keys():
            self._dropped[self._pool] |= dropped
            self._changed -= dropped
