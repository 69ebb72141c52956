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
CROWDED: Final = (
    f"{{folder}} is on Python's search path, and has over {MODULES_MAX:,} modules and folders: take it off "
    "that path, or name it in --noria-without if rules import only what they name"
)


def with_stand_ins(path: Iterable[str]) -> list[str]:
    """Return a search path in which each outside folder is followed by that of its stand-ins."""
    return [one for folder in path for one in (folder, _place_of(folder)) if one]


def module_stand_ins(
    folders: Iterable[Path], imports: Set[str], settled: Iterable[str], rows: Iterable[Listed]
) -> dict[str, str]:
    """Return the `modules` of a job's order, or raise `RuleRefused`.

    The job names the top-level `imports`, gets the `settled` paths or may miss them, and is shown the `rows`.
    """
    tops = {folder: top for folder in folders if (top := _place_of(str(folder)))}
    if not tops:
        return {}
    settled = set(map(os.path.abspath, settled))
    # The project and other listed folders have stand-ins in their own places.
    listed = (name for name, size, _, _ in rows if size == FOLDER and not is_inside(name))
    skipped = settled | set(map(os.path.abspath, [".", *listed]))
    modules: dict[str, str] = {}
    for folder, top in tops.items():
        if not settled.isdisjoint(steps_of(str(folder))):
            continue
        found = list(islice(_modules_below(folder, imports, skipped), MODULES_MAX + 1))
        if len(found) > MODULES_MAX:
            raise RuleRefused(CROWDED.format(folder=folder))
        modules |= {f"{top}/{place}": normal_name(path) for place, path in found}
    return modules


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
    """Return a folder's modules and packages. Any folder in it may serve as a namespace package."""
    found = []
    with suppress(OSError):
        for path in sorted(folder.glob("[!.]*")):
            name = path.name
            if not name.isprintable() or name == "__pycache__":
                continue
            if os.path.isfile(path / "__init__.py"):  # noqa: PTH113 - it never raises
                found.append((f"{name}/__init__.py", path))
            elif os.path.isdir(path) and name.isidentifier() and not is_taken(name):  # noqa: PTH112
                found.append((f"{name}/", path))
            elif (module := inspect.getmodulename(name)) and module != "__init__":
                found.append((f"{module}.py", path))
    return found
