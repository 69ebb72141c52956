"""Refuse packages from a private index, whose names a stranger may own on the miners' index.

Installers do not record a package's index, so this module reads lock files and settings. No message quotes an
index's URL, which often holds a password. For the cases that leave no trace here, a miner compares its wheel
with the client's (`noria.jail.packages.installer`).
"""

from __future__ import annotations

import configparser
import os
import re
import sys
import tomllib
from collections.abc import Container, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Final

from noria.functions.capture.origins import CannotTravel
from noria.jail.protocol.calls import SENT
from noria.native.dependencies.installed import Installed
from noria.work.distributions import normalised

FROM_INDEX: Final = "@index"
"""The entry of ``packages=`` that confirms all packages which are not known to be private."""
_PUBLIC: Final = ("https://pypi.org/", "https://download.pytorch.org/", "https://pypi.nvidia.com")
_VARIABLES: Final = ("PIP_EXTRA_INDEX_URL", "UV_EXTRA_INDEX_URL", "UV_INDEX")
_EXTRA_INDEX: Final = re.compile(r"^\s*--extra-index-url[ \t=]+(\S+)", re.MULTILINE)
_DANGER: Final = "miners look for each name on their own index, where it may be a stranger's package"


def refuse_private(packages: Sequence[Installed]) -> None:
    """Raise `CannotTravel` if some of the packages that miners would install are private."""
    locked = _locked_names()
    if private := [one for one in packages if one.is_private or one.name in locked]:
        raise CannotTravel(
            f"package {', '.join(one.name for one in private)}",
            f"a private index has supplied it, and {_DANGER}",
            f"send the source with packages={[one.name + SENT for one in private]}, or confirm that the "
            f"miners' index is right with packages={[one.pin for one in private]}",
            "",
        )


def refuse_unknown(packages: Sequence[Installed], imported: Container[str]) -> None:
    """Raise `CannotTravel` if some packages may not be PyPI's. `imported` names those that code imports."""
    if system := [one for one in packages if one.is_system and one.name in imported]:
        doubtful, cause = system, "the system has installed it"
    elif packages and (setting := _extra_index_setting()):
        doubtful, cause = list(packages), f"{setting} adds an index that may have supplied it"
    else:
        return
    raise CannotTravel(
        f"package {', '.join(one.name for one in doubtful)}",
        f"{cause}, and {_DANGER}",
        f"send each private one as in packages=['NAME{SENT}'], and add '{FROM_INDEX}' for the others",
        "",
    )


def _locked_names() -> set[str]:
    """Return the packages for which the project's lock file names a private index."""
    names: set[str] = set()
    for folder in (Path(), Path(sys.prefix).parent):
        for path in (folder / "uv.lock", folder / "poetry.lock"):
            # A missing or malformed file must not stop a call.
            with suppress(OSError, ValueError, LookupError, TypeError, AttributeError):
                names |= _read_lock(path.absolute(), path.stat().st_mtime_ns)
    return names


@lru_cache(maxsize=8)
def _read_lock(path: Path, changed: int) -> frozenset[str]:
    names = set()
    for package in tomllib.loads(path.read_text("utf-8"))["package"]:
        source = package.get("source", {})
        if has_private(source.get("registry") or source.get("url", "")):
            names.add(normalised(package["name"]))
    return frozenset(names)


def _extra_index_setting() -> str | None:
    """Name the variable or file that adds an index. One that replaces PyPI is usually just a mirror."""
    for variable in _VARIABLES:
        if has_private(os.environ.get(variable, "")):
            return variable
    for path in _pip_files():
        parser = configparser.RawConfigParser()
        with suppress(configparser.Error, ValueError):
            parser.read(path)
            if any(has_private(section.get("extra-index-url", "")) for section in parser.values()):
                return path
    with suppress(OSError, ValueError):
        if any(map(has_private, _EXTRA_INDEX.findall(Path("requirements.txt").read_text("utf-8")))):
            return "requirements.txt"
    return None


def _pip_files() -> list[str]:
    chosen = os.environ.get("PIP_CONFIG_FILE", "")
    if chosen == os.devnull:
        return []
    home = os.environ.get("HOME")
    usual = os.environ.get("XDG_CONFIG_HOME") or f"{home}/.config"
    folders = (sys.prefix, f"{usual}/pip", f"{home}/.pip", f"{home}/Library/Application Support/pip", "/etc")
    return [chosen, *(f"{folder}/pip.conf" for folder in folders)]


def has_private(urls: str) -> bool:
    """Return whether one of these indexes is not known to be public."""
    return any(not url.startswith(_PUBLIC) for url in urls.split())
