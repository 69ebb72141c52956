"""What a driver's jail has beyond a call's: Noria, the network's file, a relay and its lasting folders."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from importlib.metadata import Distribution, distribution
from pathlib import Path
from typing import Final

from packaging.requirements import Requirement

import noria
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.driver import terms
from noria.jail.driver.store import DriverFolder
from noria.jail.mounts.venv import VenvLayout, site_line, venv_layout
from noria.jail.mounts.view import JailMount, Python, View
from noria.jail.protocol.calls import Call, stated_packages
from noria.work.distributions import declared_by, normalised, required

_COMMAND: Final = f"""#!{terms.JAIL_PYTHON}
import sys

from noria.cli.main import main

sys.exit(main())
""".encode()
"""The program ``noria``."""
SNAKEMAKE_PLUGIN: Final = "snakemake_executor_plugin_noria"
"""Noria's second top-level package."""
_NAME: Final = re.compile(r"[a-z0-9-]+")


@dataclass(frozen=True, slots=True)
class DriverNetwork:
    """How drivers reach the group: the folder with its file, the relay's `entry`, and the relay's rules."""

    folder: Path
    entry: str
    connections: ConnectionPolicy


@dataclass(frozen=True, slots=True)
class DriverJail:
    """The additions to the jail of one start.

    Attributes
    ----------
    place
        The project's path in the jail. It is not the worker's working folder, which is emptied after a call.
    on_size
        Gets the bytes that the jail has on the disk, often and in the jail's thread. It returns how
        many it has freed, or raises `noria.jail.exchange.LimitReached`.
    """

    folder: DriverFolder
    place: str
    python: Python
    network: DriverNetwork
    on_size: Callable[[int], int]

    def mounts(self) -> list[JailMount]:
        """Return what the jail sees beyond a call's."""
        kept = self.folder.kept
        return [
            JailMount(kept / terms.PROJECT, self.place, is_writable=True),
            JailMount(kept / terms.HOME, f"{terms.JAIL_KEPT}/{terms.HOME}", is_writable=True),
            JailMount(kept / terms.LOG, f"{terms.JAIL_KEPT}/{terms.LOG}", is_writable=True),
            JailMount(self.folder.signals, terms.JAIL_SIGNALS),
            JailMount(self.network.folder, terms.JAIL_NETWORK),
            *(JailMount(source, f"{terms.JAIL_PACKAGES}/{name}") for name, source in own_entries().items()),
        ]

    def create_venv(self, folder: Path, packages: Sequence[Path]) -> list[Path]:
        """Return the jail's folders of packages: a new virtual environment, and the script's own.

        Those come before Noria's on the import path, so the script has the versions that its owner has.
        """
        places = {f"/packages/{number}": each for number, each in enumerate(packages, start=1)}
        layout = venv_layout(self.python, places, [site_line(terms.JAIL_PACKAGES)])
        VenvLayout({**layout.files, "bin/noria": _COMMAND}, layout.links).write(folder)
        return [folder, *packages]


def python_for(view: View, call: Call) -> Python:
    """Return the owner's version of Python if the machine has it, and otherwise the node's."""
    wanted = stated_packages(call)
    return view.pythons[wanted.python] if wanted and wanted.python in view.versions() else view.own


def packages_for(view: View, call: Call) -> tuple[str, ...]:
    """Return what a driver's jail installs. The node's copies of Noria's requirements fit only its Python."""
    packages = {_NAME.findall(each)[0]: each for each in call.packages}
    if python_for(view, call).version != view.own.version:
        # An index has no versions with a local part.
        pins = {name: f"{name}=={one.version.partition('+')[0]}" for name, one in _requirements().items()}
        packages = pins | packages
    # The node has checked that its own release fits, and its build may be in no index.
    packages.pop("noria", None)
    return tuple(sorted(packages.values()))


def installation() -> tuple[int, int] | None:
    """Return a value that changes when an update replaces the files of Noria, which running jails see too."""
    try:
        status = Path(noria.__file__).stat()
    except OSError:
        return None
    # The change time would also move when uv links the same file into another environment.
    return status.st_ino, status.st_mtime_ns


@cache
def own_entries() -> Mapping[str, Path]:
    """Return the top-level files and folders of Noria and its requirements, and nothing else of the node's.

    A ``.pth`` file could name any folder, so none is among them.
    """
    package = Path(noria.__file__).parent
    found = {"noria": package, SNAKEMAKE_PLUGIN: package.with_name(SNAKEMAKE_PLUGIN)}
    for name, one in (*_requirements().items(), ("noria", distribution("noria"))):
        for top in {file.parts[0] for file in one.files or ()} - {"..", "__pycache__", "noria"}:
            path = Path(str(one.locate_file(top)))
            # Of an editable Noria, only the description is wanted. A repaired wheel also has libraries.
            is_wanted = name != "noria" or top.endswith((".dist-info", ".libs"))
            if is_wanted and not top.endswith(".pth") and path.exists():
                found[top] = path
    return found


@cache
def _requirements() -> Mapping[str, Distribution]:
    """Return the distributions that Noria needs here, directly or not."""
    found: dict[str, Distribution] = {}

    def visit(requirement: Requirement) -> list[Requirement]:
        one = found[normalised(requirement.name)] = distribution(requirement.name)
        return declared_by(one)

    required([Requirement("noria")], visit, platforms=[{}])
    del found["noria"]
    return found
