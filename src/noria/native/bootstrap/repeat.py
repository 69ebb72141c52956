"""Undo the first run of a unit that has failed for lack of gradients, so that it can run again with them."""

from __future__ import annotations

import gc
import os
import posix
import sys
import traceback
from typing import Any, Final

from noria.native.bootstrap import misses, scratch
from noria.native.bootstrap.copies import namespace
from noria.work.carried import lookup_guest

DESTINATIONS: Final = "/noria/socket-count"
"""Only a jail whose calls may connect to servers has this file."""
ITEMS_MAX: Final = 10_000
"""Every unit under `no_grad` pays for copying the global containers, so larger ones are left out."""


class StartingPoint:
    """The files and the user's globals before a unit's calls. It does not look into objects."""

    def __init__(self) -> None:
        self._files = scratch.listing()
        self._folder = posix.getcwd()
        self._notes = lookup_guest.notes.copy()
        modules = [namespace(sys.modules[name]) for name in misses.own_modules & sys.modules.keys()]
        self._variables = [(variables, variables.copy()) for variables in modules]
        self._containers: list[tuple[Any, Any]] = [
            (value, value.copy())
            for _, variables in self._variables
            for name, value in variables.items()
            if type(value) in (list, dict, set) and len(value) <= ITEMS_MAX and not name.startswith("__")
        ]

    def obstacle(self, error: BaseException | None) -> str:
        """Say which effect of the calls cannot be undone; nothing if they may run again."""
        if lookup_guest._exists(DESTINATIONS):
            return "servers would see that, since it has connect="
        if error is not None:
            # The failed call's variables hold its open files, and its model.
            traceback.clear_frames(error.__traceback__)
        gc.collect()
        now = scratch.listing()
        if changed := [path for path, status in self._files.items() if now.get(path) != status]:
            return f"it has already changed {min(changed)!r}"
        if held := (now.keys() - self._files.keys()) & scratch.open_paths():
            return f"it still has {min(held)!r} open"
        return ""

    def restore(self) -> None:
        """Remove the new files, and give the globals their earlier values."""
        os.chdir(self._folder)
        now = scratch.listing()
        # In this order, a folder comes after its content.
        for path in sorted(now.keys() - self._files.keys(), reverse=True):
            (posix.unlink if now[path] else posix.rmdir)(path)
        lookup_guest.notes.clear()
        lookup_guest.notes.update(self._notes)
        for variables, before in self._variables:
            variables.update(before)
        for container, items in self._containers:
            container.clear()
            (container.extend if type(container) is list else container.update)(items)
