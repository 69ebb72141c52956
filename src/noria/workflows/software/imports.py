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

from noria.workflows.files.inputs import read_code

IMPORT: Final = re.compile(
    r"^[ \t]*(?:from[ \t]+([\w.]+)[ \t]+)?import[ \t]+\(?((?<=\()[\w\s,]*|[\w., \t]*)", re.MULTILINE
)


def imported_names(sources: Iterable[Path]) -> set[str]:
    """Return the top-level names that the `sources`, or the project's modules that they reach, import."""
    names: set[str] = set()
    seen: set[Path] = set()
    pending = [Path(os.path.abspath(path)) for path in sources]  # noqa: PTH100 - it keeps links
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
    for module, members in IMPORT.findall(source):
        yield module
        for member in members.split(","):
            for name in member.split()[:1]:
                yield f"{module}.{name}" if module else name


def own_files(dotted: str, importer: Path) -> list[Path]:
    """Return the files that an import may run. Scripts often add any folder above them to `sys.path`."""
    project = Path.cwd()
    folders = {project, importer.parent, *(one for one in importer.parents if one.is_relative_to(project))}
    parts = list(filter(None, dotted.split(".")))
    stems = ["/".join(parts[:count]) for count in range(1, len(parts) + 1)]
    names = [stem + ending for stem in stems for ending in (".py", "/__init__.py")]
    return list(filter(os.path.isfile, (folder / name for folder in folders for name in names)))
