"""Find the installed distributions behind a call's imports, and pin them with their dependencies."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable
from functools import lru_cache
from importlib.metadata import Distribution, distributions
from importlib.util import find_spec
from pathlib import Path
from typing import Final, NamedTuple

from noria.native.metadata import Dependency, dependencies, normalised
from noria.work.capture.origins import CannotTravel

PIN: Final = re.compile(r"([A-Za-z0-9][\w.-]*)==([0-9][0-9A-Za-z.!]*)(\+[\w.]+)?", re.ASCII)
FOR_DEVELOPERS: Final = re.compile(r"test|dev|doc|lint|bench|typ|build|example|check|maint|^all$")
"""The extras whose packages a library does not use at run time."""
UNDECLARED: Final = {"torch": "numpy"}
"""A package that a library uses if it is installed, but does not name. ``tensor.numpy()`` needs it."""


class Installed(NamedTuple):
    """A distribution on this machine."""

    name: str
    pin: str
    """Empty if it did not come from an index, where its name may be a stranger's."""
    modules: frozenset[str]
    dependencies: tuple[Dependency, ...]


def places(top: str) -> list[str]:
    """Return the folders of a top-level package, or the file of a module, without importing it."""
    try:
        spec = find_spec(top)
    except (ValueError, ImportError):
        return []
    if spec is None:
        return []
    return list(spec.submodule_search_locations or ([str(spec.origin)] if spec.has_location else []))


def providers(top: str) -> list[Installed]:
    """Return the distributions from an index that provide a top-level module; none for the user's own."""
    found = []
    for place in map(Path, places(top)):
        # A compiled module may have registered itself under a short name.
        for inner in [place, *place.parents[:-1]] if place.suffix == ".so" else [place]:
            name = inner.name.partition(".")[0]
            found += [one for one in _installed_in(str(inner.parent)) if name in one.modules]
    return found if all(one.pin for one in found) else []


def installed() -> dict[str, Installed]:
    """Return all distributions by name."""
    return {one.name: one for folder in reversed(sys.path) for one in _installed_in(folder or ".")}


def named(packages: Iterable[str]) -> tuple[set[str], dict[str, str]]:
    """Return the modules and the pins that the option ``packages`` stands for, or raise `CannotTravel`."""
    modules: set[str] = set()
    pins = {}
    for name in [packages] if isinstance(packages, str) else packages:
        if found := PIN.fullmatch(name):
            pins[normalised(found[1])] = f"{normalised(found[1])}=={found[2]}"
        elif name.isidentifier() and places(name):
            modules.add(name)
        elif (distribution := installed().get(normalised(name))) and distribution.modules:
            modules |= distribution.modules
        else:
            raise CannotTravel(
                f"package {name!r:.80}", "it is not installed", "install it, or give name==version", ""
            )
    return modules, pins


def pinned(roots: Iterable[Installed]) -> tuple[dict[str, str], set[str]]:
    """Return the pins of distributions and their dependencies, and the modules of those that have no pin.

    An optional dependency counts if this process has loaded it, because it may change a library's results.
    """
    waiting = [(one, frozenset[str]()) for one in roots]
    known = installed() if waiting else {}
    seen: set[tuple[str, frozenset[str]]] = set()
    pins, unpinned = {}, set[str]()
    while waiting:
        distribution, extras = waiting.pop()
        if (distribution.name, extras) in seen or distribution.name == "noria":
            continue
        seen.add((distribution.name, extras))
        if distribution.pin:
            pins[distribution.name] = distribution.pin
        else:
            unpinned |= distribution.modules
        if helper := known.get(UNDECLARED.get(distribution.name, "")):
            waiting.append((helper, frozenset()))
        for name, more, only_for, _ in distribution.dependencies:
            if (other := known.get(name)) and (
                not only_for
                or only_for & extras
                or (
                    any(map(sys.modules.get, other.modules)) and not all(map(FOR_DEVELOPERS.search, only_for))
                )
            ):
                waiting.append((other, more))
    return pins, unpinned


def _installed_in(folder: str) -> list[Installed]:
    try:
        return _read_folder(folder, Path(folder).stat().st_mtime_ns)
    except OSError:
        return []


@lru_cache(maxsize=256)
def _read_folder(folder: str, changed: int) -> list[Installed]:
    return [one for each in distributions(path=[folder]) if (one := _read(each, folder)).name]


def _read(distribution: Distribution, folder: str) -> Installed:
    record, fields = distribution.read_text("RECORD"), distribution.metadata
    modules = set(re.findall(r"^(\w+)(?:/|\.py,|\.[\w.-]*so,)", record or "", re.MULTILINE))
    modules |= set((distribution.read_text("top_level.txt") or "").split() if len(modules) < 2 else ())
    # Conda records the folder of its build. A project's own folder has metadata without a record.
    is_direct = distribution.read_text("direct_url.json") and "conda" not in (
        distribution.read_text("INSTALLER") or ""
    )
    is_indexed = not is_direct and (record or folder.endswith("-packages"))
    name = normalised(fields["Name"] or "")
    found = PIN.fullmatch(f"{name}=={fields['Version']}")
    pin = f"{name}=={found[2]}" if is_indexed and found and not (found[3] and "dev" in found[2]) else ""
    modules = {one for one in modules if one.isidentifier() and not one.startswith("__")}
    return Installed(name, pin, frozenset(modules), tuple(dependencies(distribution)))
