"""Gives a jail the project's symbolic links, and those outside it.

Each outside path has one place, so that all ways to it meet. That is its own path if the call's mount holds
it. Any other is *moved* to a folder at the top of the mount, or among Snakemake's state if that top is the
project. A job fails if it shows the difference.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cache
from typing import Final

from noria.workflows.jail.orders import ASIDE, FOLDER, Listed, OutsideLink

OUTSIDE: Final = ".noria-up-"
"""Begins the name of a folder with moved paths. It stands for the folder so many levels above its own."""
LEVEL: Final = re.compile(r"/\.noria-up-(\d+)(?=/|\Z)")
HOPS_MAX: Final = 40
"""Linux follows no more links on one way."""


class ProjectLinks:
    """The `links` and `outside_links` of a `JobOrder`, in a jail whose mount is the folder `top`.

    The jail's own links to moved paths lead through the link `detour`.

    Attributes
    ----------
    respelled
        The links that lead to something sent, but not by the user's text.
    """

    def __init__(
        self, links: dict[str, str], outside_links: dict[str, OutsideLink], top: str, detour: str
    ) -> None:
        self._links = links
        self._outside_links = outside_links
        self._top = top
        self._detour = detour
        self._holder = holder_of_moved(top)
        self._lifted: dict[str, str] = {}
        """The worker's place for each folder with moved paths, and its place while the steps run."""
        self._targets: dict[str, str] = {}
        self._places: dict[str, str] = {}
        """Where each outside link lies."""
        self._moves: dict[str, list[tuple[str, str]]] = {}
        """The old and new places of what has arrived under an outside link's name."""
        self.respelled: list[str] = []

    def placed(self, listing: list[Listed], fence: list[Listed]) -> list[Listed]:
        """Return the rows of an order with the places of their stand-ins."""
        rows = [(self._targets.get(name, name), size, mode, at) for name, size, mode, at in listing]
        place_of = cache(self.place_of)
        for path, size, mode, at in fence:
            parent, last = os.path.split(path)
            rows.append((place_of(path) if size == FOLDER else f"{place_of(parent)}/{last}", size, mode, at))
        return rows

    def lay(self) -> None:
        """Create the links. What has arrived under one's name goes to its target."""
        self._lift_moved_folders()
        # An outer link sorts before those that lie behind it.
        self._targets = {name: self.place_of(link[1]) for name, link in sorted(self._outside_links.items())}
        for name, text in self._links.items():
            place = self._place_of_link(name)
            os.makedirs(os.path.dirname(place), exist_ok=True)
            if os.path.lexists(place) and not os.path.islink(place):
                _merge(place, os.path.join(os.path.dirname(place), text))
            with suppress(FileExistsError):
                os.symlink(text, place)
        for name, target in self._targets.items():
            self._lay_outside_link(name, target)
        # A text may lead through other links, so all must exist by now.
        for name, place in self._places.items():
            text = self._outside_links[name][0]
            if os.path.realpath(os.path.join(os.path.dirname(place), text)) == self._targets[name]:
                os.unlink(place)
                os.symlink(text, place)
            elif name in self._moves:
                self.respelled.append(name)

    def spelling(self, products: Iterable[str]) -> Callable[[str], str]:
        """Return a function from real, relative names to those by which the client knows these paths.

        The way to a job's own files counts first, and then any of the project's links.
        """
        parents = {os.path.dirname(name) for name in products} - {""}
        own = {self._targets[name]: name for name in self._moves}
        own |= {os.path.realpath(name): name for name in parents}
        others = {place: name for name, place in self._targets.items() if not name.startswith(("/", "../"))}

        def spelled(name: str) -> str:
            if not is_outside(name):
                return name
            path = os.path.abspath(name)
            return _renamed(path, own) or _renamed(path, others) or os.path.relpath(users_path(path))

        return spelled

    def undo(self, products: list[str], new_links: Iterable[str]) -> None:
        """Put the sent files and the `products` where the worker expects them, so that these return."""
        if not (self._links or self._targets or self._lifted):
            return
        reals = {name: real_place(name) for name in products if os.path.lexists(name)}
        targets = {link: os.path.realpath(link) for link in new_links}
        moved: dict[str, str] = {}
        for name, place in reversed(self._places.items()):
            # A step may have replaced the link, or removed what has arrived.
            if os.path.islink(place):
                os.unlink(place)
                for arrival, later in reversed(self._moves.get(name, [])):
                    with suppress(OSError):
                        _move(later, arrival, moved)
        for link in self._links:
            if os.path.islink(link) and any(name.startswith(f"{link}/") for name in reals):
                os.unlink(link)
        for name, real in reals.items():
            if (place := _after(real, moved)) != real_place(name):
                _move(place, real_place(name), moved)
        for usual, lifted in self._lifted.items():
            _move(lifted, usual, moved)
        shutil.rmtree(self._detour, ignore_errors=True)
        with suppress(FileExistsError):
            os.symlink(os.getcwd(), self._detour)
        for link, target in targets.items():
            os.unlink(link)
            os.symlink(_after(target, moved), link)

    def place_of(self, path: str) -> str:
        """Return the place of an absolute path of the user's."""
        real = os.path.realpath(path)
        if f"{real}/".startswith(f"{self._top}/"):
            return real
        return os.path.realpath(self._moved(path))

    def _moved(self, path: str) -> str:
        parts = os.path.relpath(path, self._holder).split("/")
        level = parts.count("..")
        return "/".join([self._holder, f"{OUTSIDE}{level}", *parts[level:]])

    def _lift_moved_folders(self) -> None:
        """Take the worker's folders with moved paths out of the project, where a listing would show them."""
        os.unlink(self._detour)
        os.mkdir(self._detour, 0o700)
        os.makedirs(self._holder, exist_ok=True)
        for level, folder in enumerate(_levels(os.getcwd()), 1):
            # The mount holds such a level, and only the worker needs the link.
            if os.path.islink(folder):
                os.unlink(folder)
                continue
            lifted = self._moved(os.path.abspath("../" * level))
            os.symlink(lifted, f"{self._detour}/{OUTSIDE}{level}")
            if os.path.isdir(folder):
                os.rename(folder, lifted)
                self._lifted[folder] = lifted

    def _place_of_link(self, name: str) -> str:
        parent, last = os.path.split(os.path.abspath(name))
        return f"{self.place_of(parent)}/{last}"

    def _lay_outside_link(self, name: str, target: str) -> None:
        place = self._place_of_link(name)
        # The listing may have one link under two names.
        if os.path.islink(place):
            return
        if os.path.lexists(place):
            self._moves[name] = _merge(place, target)
        os.makedirs(os.path.dirname(place), exist_ok=True)
        os.symlink(target, place)
        self._places[name] = place


def holder_of_moved(top: str) -> str:
    """Return the parent of the `moved_folders`."""
    return f"{top}/{ASIDE}" if top == os.getcwd() else top


def moved_folders(top: str) -> list[str]:
    """Return the folders that hold moved paths, in a jail whose mount is the folder `top`."""
    return list(filter(os.path.isdir, _levels(holder_of_moved(top))))


def is_outside(name: str) -> bool:
    """Return whether a real, relative place stands for a path outside the project."""
    return name.startswith(("../", OUTSIDE, f"{ASIDE}/"))


def users_text(link: str) -> str:
    """Return the text that a new link would have on the user's machine."""
    text = os.readlink(link)
    parent = os.path.realpath(os.path.dirname(link))
    place = os.path.normpath(os.path.join(parent, text))
    start, target = users_path(parent), users_path(place)
    if os.path.normpath(os.path.join(start, text)) == target:
        return text
    return target if os.path.isabs(text) else os.path.relpath(target, start)


def users_path(place: str) -> str:
    """Return the path that a normal, absolute place has on the user's machine."""
    return os.path.normpath(LEVEL.sub(lambda found: "/.." * int(found[1]), place))


def _levels(folder: str) -> list[str]:
    return [f"{folder}/{OUTSIDE}{level}" for level in range(1, folder.count("/") + 1)]


def real_place(name: str) -> str:
    """Return an absolute path without links on its way. It may be a link itself."""
    return os.path.join(os.path.realpath(os.path.dirname(name)), os.path.basename(name))


def _renamed(path: str, names: dict[str, str]) -> str:
    """Give the lowest possible folder of an absolute path its new name. Return nothing if none has one."""
    folder = path
    while folder != "/" and folder not in names:
        folder = os.path.dirname(folder)
    return names[folder] + path.removeprefix(folder) if folder != "/" else ""


def _after(path: str, moved: dict[str, str]) -> str:
    """Return where a path lies now. It has moved once for each link on its way."""
    for _ in range(HOPS_MAX):
        if not (later := _renamed(path, moved)):
            break
        path = later
    return path


def _move(old: str, new: str, moved: dict[str, str]) -> None:
    os.makedirs(os.path.dirname(new), exist_ok=True)
    os.rename(old, new)
    moved[old] = new


def _merge(copy: str, target: str) -> list[tuple[str, str]]:
    """Move what the `target` lacks of a `copy` there, and remove the rest. Return the moves."""
    target = real_place(target) if os.path.islink(copy) else os.path.realpath(target)
    if not os.path.lexists(target):
        os.makedirs(os.path.dirname(target), exist_ok=True)
        os.rename(copy, target)
        return [(copy, target)]
    if os.path.islink(copy) or not os.path.isdir(copy):
        os.unlink(copy)
        return []
    moves = [move for name in os.listdir(copy) for move in _merge(f"{copy}/{name}", f"{target}/{name}")]
    os.rmdir(copy)
    return moves
