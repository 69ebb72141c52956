"""Virtual environments, through which the programs in a jail find its packages.

Unlike ``PYTHONPATH``, such an environment leaves other interpreters alone, such as Blender's.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

from noria.native.interpreter import describe
from noria.native.jail.view import Python, View

PREFIX_FOLDERS: Final = ("share", "etc", "include")
"""pip puts these beside the packages, but programs such as Jupyter seek them below ``sys.prefix``."""


@dataclass(frozen=True, slots=True)
class VenvLayout:
    """The files and the links of a virtual environment, by their paths in it."""

    files: Mapping[str, bytes]
    links: Mapping[str, str]

    def write(self, folder: Path) -> None:
        """Create the environment in a new folder that the jail's user can read."""
        for name in (*self.files, *self.links):
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
        for name, data in self.files.items():
            (folder / name).write_bytes(data)
        for path in (folder, *folder.rglob("*")):
            path.chmod(0o755)
        for name, target in self.links.items():
            (folder / name).symlink_to(target)


def venv_layout(python: Python, packages: Mapping[str, Path], further_lines: Sequence[str]) -> VenvLayout:
    """Return an environment for folders of packages, which are given by their places in the jail.

    `further_lines` extend the import path after them, in the syntax of a ``.pth`` file.
    """
    lines = [*map(_site_line, packages), *further_lines]
    settings = f"home = {python.program.parent}\ninclude-system-site-packages = false\n"
    files = {
        "pyvenv.cfg": os.fsencode(settings),
        f"lib/python{python.version}/site-packages/noria.pth": os.fsencode("\n".join(lines) + "\n"),
    }
    names = "python", "python3", f"python{python.version}", python.program.name
    links = {f"bin/{name}": str(python.program) for name in names}
    for place, folder in packages.items():
        for name in PREFIX_FOLDERS:
            if (folder / name).is_dir():
                links.setdefault(name, f"{place}/{name}")
    return VenvLayout(files, links)


def command_python(view: View, version: str) -> Python:
    """Return the interpreter for a command with packages, whose client has this version of Python.

    A ``python3`` that the owner lends with ``--native-path`` stays, because scripts rely on its compiled
    packages. A command unpickles nothing, so a machine that lacks the client's version uses its own.
    """
    plain = view.find_command("python3")
    if plain is not None and view.is_lent(plain) and (lent := _python_at(plain)):
        return lent
    return view.pythons[version] if version in view.versions() else view.own


def command_venv(view: View, python: Python, packages: Sequence[Path]) -> VenvLayout:
    """Return the environment that a command's jail has as its first folder of packages, before `packages`.

    The packages of the machine's ``python3`` come last, so a script keeps what it has without ``packages=``.
    """
    lines = []
    with suppress(OSError, ValueError):
        if plain := view.find_command("python3"):
            described = describe(Path(plain))
            # The start-up code of another version's packages may not run.
            is_alike = described.platform["python_version"] == python.version
            lines = [_site_line(site) if is_alike else site for site in described.sites]
    places = {f"/packages/{number}": folder for number, folder in enumerate(packages, start=1)}
    return venv_layout(python, places, lines)


def _site_line(folder: str) -> str:
    return f"import site; site.addsitedir({folder!r})"


@cache
def _python_at(program: str) -> Python | None:
    try:
        return Python.find(Path(program))
    except ValueError:
        return None
