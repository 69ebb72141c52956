"""Virtual environments, through which the programs in a jail find its packages.

Unlike ``PYTHONPATH``, such an environment leaves other interpreters alone, such as Blender's.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

from noria._core import MachineFailure
from noria.jail.interpreter import describe
from noria.jail.mounts.view import Python, View
from noria.jail.protocol.calls import Call
from noria.jail.protocol.notes import UNPACKAGED, connection_lines

PREFIX_FOLDERS: Final = ("share", "etc", "include")
"""pip puts these beside the packages, but programs such as Jupyter seek them below ``sys.prefix``."""
_PYTHON_NAME: Final = re.compile(r"python(3(\.[0-9]+t?)?)?")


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
    lines = [*map(site_line, packages), *further_lines]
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


def kept_python(view: View, call: Call) -> str:
    """Return the name of the machine's interpreter on whose own packages a command may rely, if any.

    A command that the machine lacks comes with its packages, and relies on nothing else.
    """
    if call.command_packages is None or not view.has_command(call.command[0]):
        return ""
    name = call.command[0] if _PYTHON_NAME.fullmatch(call.command[0]) else "python3"
    return name if view.find_command(name) else ""


@dataclass(frozen=True, slots=True)
class CommandEnvironment:
    """Gives a command its packages, and takes nothing away with which it would run without them.

    `install` returns the folders of the packages for an interpreter, or raises `MachineFailure`. If they are
    those of this process, and so `are_own`, they fit only its version of Python.
    """

    view: View
    folder: Path
    install: Callable[[Path], list[Path]]
    are_own: bool

    def create(self, call: Call) -> tuple[list[Path], bytes]:
        """Return the jail's folders of packages, and the lines that tell the client what the command lacks.

        The machine's interpreter gets the packages. If it cannot, it stays as it is, and the client's version
        gets them under its own name. If that fails too, a command that the machine has runs without them.
        """
        assert call.command_packages is not None
        kept = kept_python(self.view, call)
        problem = ""
        if kept:
            try:
                return self._with(self._machines_python(kept), kept), b""
            except MachineFailure as error:
                problem = str(error)
        python = self._clients_python(call.command_packages.python)
        try:
            folders = self._with(python, kept or "python3", without={kept, "python3"} if kept else ())
        except MachineFailure as error:
            if not self.view.has_command(call.command[0]):
                raise
            return [], _lack_line("", problem or str(error))
        return folders, _lack_line(python.version, problem) if kept else b""

    def _machines_python(self, name: str) -> Python:
        python = _python_at(self.view.find_command(name) or "")
        if python is None:
            raise MachineFailure("it is not Python 3.11 or later")
        if self.are_own and python.version != self.view.own.version:
            raise MachineFailure(f"it is Python {python.version}, and a local executor installs nothing")
        return self.view.own if self.are_own else python

    def _clients_python(self, version: str) -> Python:
        """Return the client's version. A command unpickles nothing, so the machine's own serves too."""
        has_version = not self.are_own and version in self.view.versions()
        return self.view.pythons[version] if has_version else self.view.own

    def _with(self, python: Python, plain: str, without: Container[str] = ()) -> list[Path]:
        """Return a virtual environment and its packages. Those of the machine's `plain` Python come last."""
        packages = self.install(python.program)
        lines = []
        with suppress(OSError, ValueError):
            if program := self.view.find_command(plain):
                described = describe(Path(program))
                is_alike = described.platform["python_version"] == python.version.removesuffix("t")
                lines = [site_line(site) for site in described.sites if is_alike]
        places = {f"/packages/{number}": folder for number, folder in enumerate(packages, start=1)}
        layout = venv_layout(python, places, lines)
        links = {name: to for name, to in layout.links.items() if name.removeprefix("bin/") not in without}
        VenvLayout(layout.files, links).write(self.folder)
        return [self.folder, *packages]


def _lack_line(version: str, problem: str) -> bytes:
    # The installer's further sentences have remedies that suit only functions.
    return connection_lines(UNPACKAGED, [(version, problem.partition(". ")[0].partition("\n")[0])])


def site_line(folder: str) -> str:
    """Return the line of a ``.pth`` file that adds a folder of packages."""
    return f"import site; site.addsitedir({folder!r})"


@cache
def _python_at(program: str) -> Python | None:
    try:
        return Python.find(Path(program))
    except ValueError:
        return None
