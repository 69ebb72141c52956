"""Finds the modules that a workflow's Python code may import, also through the project's own modules.

It reads text, because a Snakefile is not Python. A name too many costs an installation, and one too few a
failure that names it.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from noria.client.files.outside import TAKEN, TAKEN_IN_JAIL
from noria.native.client.dependencies.installed import installed_in
from noria.workflows.files.inputs import read_code

IMPORT: Final = re.compile(
    r"""(?:^|;|-c +["'])[ \t]*(?:from[ \t]+([\w.]+)[ \t]+)?import[ \t]+\(?((?<=\()[\w\s,]*|[\w., \t]*)""",
    re.MULTILINE,
)
LOOKUP: Final = re.compile(r"""(?:import_module|find_spec|__import__)\(\s*["']([\w.]+)""")


def imported_names(sources: Iterable[Path], texts: Iterable[str] = ()) -> set[str]:
    """Return the top-level names that `sources`, shell `texts` or the own modules that they reach import."""
    inline = {dotted for text in texts for dotted in _imports(text)}
    names = {dotted.partition(".")[0] for dotted in inline}
    seen: set[Path] = set()
    pending = [Path(os.path.abspath(path)) for path in sources]  # noqa: PTH100 - it keeps links
    pending += [file for dotted in inline for file in own_files(dotted, Path.cwd() / "main")]
    while pending:
        path = pending.pop()
        if path in seen:
            continue
        seen.add(path)
        for dotted in _imports(read_code(path)):
            names.add(dotted.partition(".")[0])
            pending += own_files(dotted, path)
    return set(filter(str.isidentifier, names))


def _imports(source: str) -> Iterator[str]:
    """Yield each imported name in full. A relative one begins with a dot."""
    yield from LOOKUP.findall(source)
    for module, members in IMPORT.findall(source):
        yield module
        for member in members.split(","):
            for name in member.split()[:1]:
                yield f"{module}.{name}" if module else name


def python_path() -> list[Path]:
    """Return the folders of the user's loose modules in ``PYTHONPATH``."""
    entries = filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))
    folders = (os.path.abspath(entry) for entry in entries)  # noqa: PTH100 - it keeps links
    # Installed packages travel in another way.
    loose = (one for one in folders if not installed_in(one) or Path(one).is_relative_to(Path.cwd()))
    return [Path(one) for one in loose if not TAKEN.match(one) and not TAKEN_IN_JAIL.match(one)]


def own_files(dotted: str, importer: Path) -> list[Path]:
    """Return the files that an import may run. Scripts often add any folder above them to `sys.path`."""
    project = Path.cwd()
    folders = {project, importer.parent, *(one for one in importer.parents if one.is_relative_to(project))}
    folders.update(python_path())
    parts = list(filter(None, dotted.split(".")))
    stems = ["/".join(parts[:count]) for count in range(1, len(parts) + 1)]
    names = [stem + ending for stem in stems for ending in (".py", "/__init__.py")]
    return list(filter(os.path.isfile, (folder / name for folder in folders for name in names)))
