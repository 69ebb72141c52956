"""Gives a jail the project's symbolic links.

A jail cannot create what lies outside the project. A link that leaves it therefore takes a *detour*, to a
place that ends with its real target. A job fails if it shows the difference.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

DETOURS: Final = ".snakemake/noria-detour"
DETOUR_START: Final = re.compile(rf".*{DETOURS}/\d+")
OUTSIDE: Final = ".noria-up-"
"""Begins the name of a folder with outside paths. It stands for the folder so many levels above."""
LEVEL: Final = re.compile(r"/\.noria-up-(\d+)(?=/|\Z)")


class ProjectLinks:
    """The `links` and `detours` of a `JobOrder`. `taken` has the detours that lead to something sent."""

    def __init__(self, links: dict[str, str], detours: dict[str, str]) -> None:
        self._links = links
        # An outer link sorts before those that lie behind it.
        rows = enumerate(sorted(detours.items()))
        self._places = {name: os.path.abspath(f"{DETOURS}/{n}{target}") for n, (name, target) in rows}
        self.taken: list[str] = []

    def place_of(self, name: str) -> str:
        """Return where a listed path's stand-in lies."""
        return self._places.get(name, name)

    def names_of(self, places: Iterable[str]) -> list[str]:
        """Undo `place_of`."""
        names = {place: name for name, place in self._places.items()}
        return [names.get(place, place) for place in places]

    def lay_links(self) -> None:
        """Create the links that stay in the project. What has arrived under one's name goes to its target."""
        for name, text in self._links.items():
            os.makedirs(os.path.dirname(name) or ".", exist_ok=True)
            if os.path.lexists(name) and not os.path.islink(name):
                _merge(name, os.path.realpath(os.path.join(os.path.dirname(name), text)))
            with suppress(FileExistsError):
                os.symlink(text, name)

    def lay_detours(self) -> None:
        """Create the other links."""
        for name, place in self._places.items():
            os.makedirs(os.path.dirname(place), exist_ok=True)
            if os.path.lexists(name):
                os.rename(name, place)
                self.taken.append(name)
            os.makedirs(os.path.realpath(os.path.dirname(name)), exist_ok=True)
            os.symlink(place, name)

    def text_of(self, link: str) -> str:
        """Return the text that a new link would have on the user's machine."""
        text = os.readlink(link)
        parent = os.path.realpath(os.path.dirname(link))
        place = os.path.normpath(os.path.join(parent, text))
        start, target = users_path(parent), users_path(place)
        if os.path.normpath(os.path.join(start, text)) == target:
            return text
        return target if os.path.isabs(text) else os.path.relpath(target, start)

    def undo(self, products: list[str], new_links: Iterable[str]) -> None:
        """Put the sent files and the `products` where the worker expects them, so that these return."""
        if not self._links and not self._places:
            return
        targets = {link: self._arrival_of(os.path.realpath(link)) for link in new_links}
        for name, place in reversed(self._places.items()):
            if os.path.islink(name) and os.readlink(name) == place:
                os.unlink(name)
                if os.path.lexists(place):
                    os.rename(place, name)
        behind = [name for name in products if os.path.lexists(name) and _real(name) != os.path.abspath(name)]
        reals = {name: _real(name) for name in behind}
        for link in self._links:
            if os.path.islink(link) and any(name.startswith(f"{link}/") for name in behind):
                os.unlink(link)
        for name, real in reals.items():
            os.makedirs(os.path.dirname(name), exist_ok=True)
            os.rename(real, name)
            for link, target in targets.items():
                if f"{target}/".startswith(f"{real}/"):
                    targets[link] = os.path.abspath(name) + target.removeprefix(real)
        for link, target in targets.items():
            os.unlink(link)
            os.symlink(target, link)

    def _arrival_of(self, real: str) -> str:
        for name, place in self._places.items() if DETOURS in real else ():
            if f"{real}/".startswith(f"{place}/"):
                return os.path.abspath(name) + real.removeprefix(place)
        return real


def users_path(place: str) -> str:
    """Return the path that a normal, absolute place has on the user's machine."""
    if DETOURS in place:
        return DETOUR_START.sub("", place)
    return os.path.normpath(LEVEL.sub(lambda found: "/.." * int(found[1]), place))


def _real(name: str) -> str:
    return os.path.join(os.path.realpath(os.path.dirname(name)), os.path.basename(name))


def _merge(copy: str, target: str) -> None:
    if not os.path.lexists(target):
        os.makedirs(os.path.dirname(target), exist_ok=True)
        os.rename(copy, target)
    elif os.path.isdir(copy) and not os.path.islink(copy):
        for name in os.listdir(copy):
            _merge(f"{copy}/{name}", f"{target}/{name}")
        os.rmdir(copy)
    else:
        os.unlink(copy)
