"""Plans the stand-ins for the modules in the outside folders of Python's search path.

Code may compute a module's name, and fall back if that import fails. On the search path, each such folder is
therefore followed by one with stand-ins, which Python reaches only for a module that the job lacks.
"""

from __future__ import annotations

import hashlib
import inspect
import os
from collections.abc import Iterable, Iterator, Set
from contextlib import suppress
from functools import cache
from itertools import islice
from pathlib import Path
from typing import Final

from noria.client.files.inputs.snapshot import steps_of
from noria.workflows.errors import RuleRefused
from noria.workflows.files.inputs import normal_name
from noria.workflows.files.listing import is_inside
from noria.workflows.jail.orders import FOLDER, Listed
from noria.workflows.jail.search_paths import SEARCHED
from noria.workflows.software.search_path import is_taken

MODULES_MAX: Final = 10_000
"""So many stand-ins cost each job about a quarter of a second, and 40 MB."""
SEARCHED_MAX: Final = 1000
"""A folder with more entries is taken to hold modules, since to search all of a home folder takes minutes."""
CROWDED: Final = (
    f"{{folder}} may be on Python's search path, and has over {MODULES_MAX:,} modules and packages: name it "
    "in --noria-without, if rules import from it only what they name"
)


def with_stand_ins(path: Iterable[str]) -> list[str]:
    """Return a search path in which each outside folder is followed by that of its stand-ins."""
    return [one for folder in path for one in (folder, _place_of(folder)) if one]


class UnsentModules:
    """The stand-ins for one job, whose code names the top-level `imports`.

    It gets the `settled` paths or may miss them, and is shown the `rows`.

    Attributes
    ----------
    places
        The `modules` of its order.
    """

    def __init__(self, imports: Set[str], settled: Iterable[str], rows: Iterable[Listed]) -> None:
        self._imports = imports
        self._settled = set(map(os.path.abspath, settled))
        # The project and other listed folders have stand-ins in their own places.
        listed = (name for name, size, _, _ in rows if size == FOLDER and not is_inside(name))
        self._skipped = self._settled | set(map(os.path.abspath, [".", *listed]))
        self.places: dict[str, str] = {}

    def add(self, folders: Iterable[Path]) -> None:
        """Add those for some folders on the search path, or raise `RuleRefused`."""
        for folder in folders:
            top = _place_of(str(folder))
            self.places |= {f"{top}/{place}": name for place, name in self._found_in(folder)}

    def add_likely(self, folders: Iterable[Path]) -> list[str]:
        """Add those for folders that may get on the search path. Return their entries for ``PYTHONPATH``."""
        tops = []
        for folder in folders:
            top = f"{_place_of(str(folder))}-likely"
            for place, name in self._found_in(folder):
                # These come before the installed modules, and the real folder may well come after them.
                if not is_taken(place.partition("/")[0].removesuffix(".py")):
                    self.places[f"{top}/{place}"] = name
            tops.append(top)
        return tops

    def _found_in(self, folder: Path) -> list[tuple[str, str]]:
        if folder.is_relative_to(Path.cwd()) or not self._settled.isdisjoint(steps_of(str(folder))):
            return []
        found = list(islice(_modules_below(folder, self._imports, self._skipped), MODULES_MAX + 1))
        if len(found) > MODULES_MAX:
            raise RuleRefused(CROWDED.format(folder=folder))
        return [(place, normal_name(path)) for place, path in found]


def _place_of(folder: str) -> str:
    """Return where the stand-ins of a folder lie; nothing for one in the project."""
    if Path(folder).is_relative_to(Path.cwd()):
        return ""
    return f"{SEARCHED}/{hashlib.sha256(os.fsencode(folder)).hexdigest()[:12]}"


def _modules_below(folder: Path, imports: Set[str], skipped: Set[str]) -> Iterator[tuple[str, Path]]:
    """Yield the relative place of each module's stand-in, and the module's path."""
    for place, path in _modules_in(folder):
        name = place.removesuffix("/")
        if str(path) in skipped:
            continue
        if name == place or name not in imports:
            yield place, path
        else:
            # Other folders may have parts of this package, and a search passes this one on its way to them.
            yield from ((place + inner, one) for inner, one in _modules_below(path, set(), skipped))


@cache
def _modules_in(folder: Path) -> list[tuple[str, Path]]:
    """Return a folder's modules and packages. A folder without ``__init__.py`` is a namespace package."""
    found = []
    with suppress(OSError):
        for path in sorted(folder.glob("[!.]*")):
            name = path.name
            if not name.isprintable() or name == "__pycache__":
                continue
            if os.path.isfile(path / "__init__.py"):  # noqa: PTH113 - it never raises
                found.append((f"{name}/__init__.py", path))
            elif name.isidentifier() and _may_have_modules(path) and not is_taken(name):
                found.append((f"{name}/", path))
            elif (module := inspect.getmodulename(name)) and module != "__init__":
                found.append((f"{module}.py", path))
    return found


def _may_have_modules(folder: Path) -> bool:
    try:
        names = [path.name for path in islice(folder.rglob("*"), SEARCHED_MAX)]
    except OSError:
        return True
    return len(names) == SEARCHED_MAX or any(map(inspect.getmodulename, names))
