"""Find the metadata that code reads while it runs: editable packages' versions, and entry points.

A *plugin* is an entry point that is no command. Code that finds none of a group usually goes on without them.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable
from contextlib import suppress
from functools import lru_cache
from importlib.metadata import Distribution, EntryPoint, distributions
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from noria.work.distributions import normalised

COMMANDS: Final = ("console_scripts", "gui_scripts")
CHOSEN_BY_NAME: Final = (
    "dask_cli",
    "fsspec.specs",
    "matplotlib.backend",
    "pygments.lexers",
    "sqlalchemy.dialects",
)
"""Common libraries list these groups without need, and raise an error if code asks for a missing plugin."""


def search_path() -> tuple[tuple[str, int], ...]:
    """Return the places of `sys.path` with their times, which change with each installation there."""
    found = []
    for place in sys.path:
        with suppress(OSError):
            found.append((str(Path(place).absolute()), Path(place).stat().st_mtime_ns))
    return tuple(found)


def editable_owners(place: Path) -> dict[str, Distribution]:
    """Return the editable distributions whose projects hold a file or folder of the user's, by name."""
    place = place.resolve()
    projects = (project for folder in reversed(search_path()) for project in _projects_in(*folder))
    return {name: one for root, name, one in projects if name != "noria" and place.is_relative_to(root)}


@lru_cache(maxsize=64)
def _projects_in(folder: str, _changed_ns: int) -> list[tuple[Path, str, Distribution]]:
    found = []
    for one in distributions(path=[folder]):
        with suppress(ValueError, LookupError, TypeError, AttributeError):
            origin = json.loads(one.read_text("direct_url.json") or "")
            if origin["dir_info"]["editable"]:
                root = Path(unquote(urlsplit(origin["url"]).path)).resolve()
                found.append((root, normalised(one.name), one))
    return found


def plugins_of(distribution: Distribution) -> list[EntryPoint]:
    """Return a distribution's plugins. A damaged list must not stop the calls that never read it."""
    try:
        return [one for one in distribution.entry_points if one.group not in COMMANDS and one.module]
    except (ValueError, TypeError, AttributeError, AssertionError):
        return []


def installed_plugins() -> list[EntryPoint]:
    """Return the plugins that this process finds, and that a call could lack without an error."""
    named = {name: plugins for folder in reversed(search_path()) for name, plugins in _plugins_in(*folder)}
    return [one for plugins in named.values() for one in plugins if one.group not in CHOSEN_BY_NAME]


@lru_cache(maxsize=64)
def _plugins_in(folder: str, _changed_ns: int) -> list[tuple[str, list[EntryPoint]]]:
    found = [(one, plugins_of(one)) for one in distributions(path=[folder])]
    return [(normalised(one.name), plugins) for one, plugins in found if plugins and "Name" in one.metadata]


def package_of(plugin: EntryPoint) -> str:
    """Return the top-level package that a plugin is loaded from."""
    return plugin.module.partition(".")[0]


def plugin_file(plugins: Iterable[EntryPoint]) -> bytes:
    """Return an ``entry_points.txt`` that lists these plugins in their order."""
    return "".join(f"[{one.group}]\n{one.name} = {one.value}\n" for one in plugins).encode()


def missing_plugins(plugins: list[EntryPoint]) -> str:
    """Return the warning for plugins that a call lacks."""
    groups = ", ".join(sorted({one.group for one in plugins}))
    packages = {package_of(one) for one in plugins}
    # A distribution may offer another's code as its plugin.
    owners = {normalised(one.dist.name) for one in plugins if one.dist and _lacks(one.dist, package_of(one))}
    return (
        f"a call finds fewer entry points of {groups} than this process does, and may skip them: "
        f"add packages={json.dumps(sorted(packages | owners))}"
    )


def _lacks(distribution: Distribution, package: str) -> bool:
    files = (line.partition(",")[0] for line in (distribution.read_text("RECORD") or "").splitlines())
    tops = {file.partition("/")[0].removesuffix(".py") for file in files if file.endswith(".py")}
    return package not in tops and any(top[:1].isalpha() for top in tops)
