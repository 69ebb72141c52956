"""What becomes of ``files=`` and `Path` arguments if calls see the project. See `noria.native.project`.

A served path keeps its name. It is only sent ahead, so whatever cannot be sent is left to the view. That
includes a folder among the arguments, because other calls may be writing their results into it.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Protocol

from noria.client.files.inputs.snapshot import RESERVED, Snapshot
from noria.client.files.inputs.trees import Tree
from noria.client.files.outside import OutsideNames
from noria.client.files.spellings import real_path
from noria.functions.capture.origins import CannotTravel
from noria.work.carried.lookup_guest import sent_name


class ServedProject(Protocol):
    """The part of a `ProjectSource` that the files of calls need."""

    roots: tuple[str, ...]

    def admit(self, path: Path) -> str | None:
        """Serve an outside folder that the user has named, and return its name; None for any other path."""

    def locate(self, path: Path, roots: Iterable[str]) -> Path | None:
        """Return a path's name without links; None if it lies in none of these roots."""

    def standing(self, path: Path) -> str:
        """Return ``served``, ``withheld``, ``absent`` or ``outside``."""


class ServedArguments(NamedTuple):
    """A call's paths, sorted by what the view does with them.

    Attributes
    ----------
    mounts
        The files to send ahead. An outside folder, which becomes a root of the call, has an empty tree.
    respelled
        The paths whose spelling would not lead to them in a call, with one that does.
    others
        Those that the view does not serve.
    """

    mounts: dict[str, Tree]
    respelled: dict[Path, Path]
    others: list[Path]


def sort_arguments(
    project: ServedProject,
    roots: tuple[str, ...],
    paths: Iterable[Path],
    snapshot: Snapshot,
    outside: OutsideNames,
) -> ServedArguments:
    """Sort a call's paths, list the files among them, and add the links that lead to them to `outside`."""
    base = outside.base
    found = ServedArguments({}, {}, [])
    for path in paths:
        if "\0" in str(path):
            continue
        whole = Path(os.path.abspath(path))  # noqa: PTH100 - it keeps links
        place = project.locate(path, roots)
        # A listing may have found a link, so passing one does not mean that its target may leave.
        if place is None and whole == real_path(path) and project.admit(whole):
            place = whole
            found.mounts[sent_name(os.path.relpath(place, base))] = Tree(place)
        if place is None or (standing := project.standing(place)) == "absent":
            found.others.append(path)
            continue
        is_reached = whole == place or any(map(whole.is_relative_to, roots))
        if not is_reached and str(path) == os.path.normpath(path):
            # An outside link leads into a root, as a linked home folder does.
            for step in (*reversed(whole.parents), whole):
                if target := project.locate(step, roots):
                    is_reached = outside.add_link(step, target)
                    break
        if not is_reached or (not path.is_absolute() and Path.cwd() != base):
            found.respelled[path] = place
        name = sent_name(os.path.relpath(place, base))
        if standing == "served" and os.path.isfile(place) and name.partition("/")[0] not in RESERVED:  # noqa: PTH113
            with suppress(CannotTravel):
                found.mounts[name] = snapshot.listed(place, base)
    return found
