"""Finds the modules that a workflow's Python code may import, also through the project's own modules.

It reads text, because a Snakefile is not Python. A name too many costs an installation, and one too few a
failure that names it.
"""

from __future__ import annotations

import os
import re
import site
import subprocess
import sys
from collections.abc import Callable, Collection, Iterable
from functools import cache, lru_cache
from pathlib import Path
from typing import Final

from noria.client.files.inputs.snapshot import steps_of
from noria.client.files.outside import TAKEN, TAKEN_IN_JAIL
from noria.native.client.dependencies.installed import installed_in
from noria.workflows.files.inputs import CODE_SUFFIXES, normal_name, quoted_in, read_code

IMPORT: Final = re.compile(
    r"""(?:^|;|-c +["'])[ \t]*(?:from[ \t]+([\w.]+)[ \t]+)?import[ \t]+\(?((?<=\()[\w\s,]*|[\w., \t]*)""",
    re.MULTILINE,
)
LOOKUP: Final = re.compile(r"""(?:import_module|find_spec|__import__)\(\s*["']([\w.]+)""")
PRINT_PATH: Final = r"import os, sys; os.write(1, os.fsencode('\0'.join(sys.path)))"
START_SECONDS: Final = 60


def imported_names(sources: Iterable[Path], texts: Collection[str] = ()) -> set[str]:
    """Return the top-level names that `sources`, shell `texts` or the own modules that they reach import."""
    return names_imported_in([*texts, *reached_code([*sources, *files_imported_in(texts)], lambda _: False)])


def names_imported_in(codes: Iterable[str]) -> set[str]:
    """Return the top-level names that some texts import."""
    names = {dotted.partition(".")[0] for code in codes for dotted in _imports(code)}
    return set(filter(str.isidentifier, names))


def files_imported_in(texts: Iterable[str]) -> list[Path]:
    """Return the own modules that a shell's `texts` import."""
    main = Path.cwd() / "main"
    return [file for text in texts for dotted in _imports(text) for file in own_files(dotted, main)]


def reached_code(sources: Iterable[Path], is_written: Callable[[str], bool]) -> list[str]:
    """Return the code of `sources`, and of the own files that these import or, like R's ``source``, quote.

    A file that `is_written` by a rule is not read, or a miner could choose what jobs get.
    """
    codes: dict[Path, str] = {}
    pending = list(sources)
    while pending:
        path = Path(os.path.abspath(pending.pop()))  # noqa: PTH100 - it keeps links
        if path in codes or any(map(is_written, steps_of(normal_name(path)))):
            continue
        codes[path] = read_code(path)
        pending += [file for dotted in _imports(codes[path]) for file in own_files(dotted, path)]
        # A Snakefile quotes the scripts of all rules, also of local ones.
        if path.suffix in CODE_SUFFIXES:
            quoted = [word for word in quoted_in(codes[path]) if word.endswith(CODE_SUFFIXES)]
            pending += filter(os.path.isfile, [*map(Path, quoted), *map(path.parent.joinpath, quoted)])
    return list(codes.values())


@lru_cache(1024)
def _imports(source: str) -> frozenset[str]:
    """Return each imported name in full. A relative one begins with a dot."""
    names = set(LOOKUP.findall(source))
    for module, members in IMPORT.findall(source):
        firsts = (name for member in members.split(",") for name in member.split()[:1])
        names |= {module, *(f"{module}.{name}" if module else name for name in firsts)}
    return frozenset(names)


def python_path() -> list[Path]:
    """Return the folders of the user's loose modules in ``PYTHONPATH``."""
    return _loose(os.environ.get("PYTHONPATH", "").split(os.pathsep))


def search_path() -> list[str]:
    """Return `sys.path` with absolute names. A relative one keeps the meaning of its first use."""
    folders = (getattr(sys.path_importer_cache.get(one), "path", one) for one in map(str, sys.path))
    return list(map(os.path.abspath, folders))


def added_folders() -> list[Path]:
    """Return the folders of loose modules that the Snakefiles have put on `sys.path`, such as their own."""
    return _loose(one for one in search_path() if one not in _first_path() and not is_installed(one))


@cache
def _first_path() -> list[str]:
    """Return the path of a new interpreter, which includes the folders of editable packages."""
    command = [sys.executable, "-P", "-c", PRINT_PATH]
    return os.fsdecode(subprocess.check_output(command, timeout=START_SECONDS)).split("\0")


def is_installed(path: str) -> bool:
    """Return whether a path belongs to this Python's installation, or to one of its packages."""
    tops = sys.prefix, sys.base_prefix, site.getusersitepackages()
    return any(map(Path(path).is_relative_to, tops))


def _loose(entries: Iterable[str]) -> list[Path]:
    folders = (os.path.abspath(entry) for entry in entries if entry)  # noqa: PTH100 - it keeps links
    # Installed packages travel in another way.
    loose = (one for one in folders if not installed_in(one) or Path(one).is_relative_to(Path.cwd()))
    return [Path(one) for one in loose if not TAKEN.match(one) and not TAKEN_IN_JAIL.match(one)]


def modules_in(folders: Iterable[Path], names: Collection[str]) -> set[str]:
    """Return the files and packages that some folders have of these top-level `names`."""
    paths = (folder / (name + end) for folder in folders for name in names for end in ("", ".py"))
    return {normal_name(path) for path in paths if path.exists() and path.name != "noria"}


def own_files(dotted: str, importer: Path) -> list[Path]:
    """Return the files that an import may run. Scripts often add any folder above them to `sys.path`."""
    project = Path.cwd()
    folders = {project, importer.parent, *(one for one in importer.parents if one.is_relative_to(project))}
    folders.update(python_path(), added_folders())
    parts = list(filter(None, dotted.split(".")))
    stems = ["/".join(parts[:count]) for count in range(1, len(parts) + 1)]
    names = [stem + ending for stem in stems for ending in (".py", "/__init__.py")]
    return list(filter(os.path.isfile, (folder / name for folder in folders for name in names)))
