"""Warn of packages from a private index, whose names a stranger may own on the miners' index.

Installers do not record a package's index, so this module reads lock files and settings. No warning quotes an
index's URL, which often holds a password.
"""

from __future__ import annotations

import configparser
import os
import sys
import tomllib
from collections.abc import Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Final

from noria.functions.results.notices import SandboxWarning
from noria.jail.protocol.calls import SENT
from noria.native.dependencies.installed import Installed
from noria.primitives.voice import warn
from noria.work.distributions import normalised

_PUBLIC: Final = ("https://pypi.org/", "https://download.pytorch.org/", "https://pypi.nvidia.com")
_VARIABLES: Final = ("PIP_EXTRA_INDEX_URL", "UV_EXTRA_INDEX_URL", "UV_INDEX")
_DANGER: Final = "miners look for each name on their own index, where it may be a stranger's package"


def warn_of_private(packages: Sequence[Installed]) -> None:
    """Warn if some of the packages that miners will install may have come from a private index."""
    locked = _locked_names()
    if private := [one for one in packages if one.is_private or one.name in locked]:
        message = (
            f"a private index seems to have supplied {', '.join(one.name for one in private)}, but "
            f"{_DANGER}: send the source with packages={[one.name + SENT for one in private]}, or confirm "
            f"that the miners' index is right with packages={[one.pin for one in private]}"
        )
    elif packages and (setting := _extra_index_setting()):
        message = (
            f"{setting} adds a package index, but {_DANGER}: if your code needs a private package, send it "
            f"with packages=['NAME{SENT}']"
        )
    else:
        return
    warn(message, SandboxWarning)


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
        if _has_private(source.get("registry") or source.get("url", "")):
            names.add(normalised(package["name"]))
    return frozenset(names)


def _extra_index_setting() -> str | None:
    """Name the variable or file that adds an index. One that replaces PyPI is usually just a mirror."""
    for variable in _VARIABLES:
        if _has_private(os.environ.get(variable, "")):
            return variable
    for path in _pip_files():
        parser = configparser.RawConfigParser()
        with suppress(configparser.Error, ValueError):
            parser.read(path)
            if any(_has_private(section.get("extra-index-url", "")) for section in parser.values()):
                return path
    return None


def _pip_files() -> list[str]:
    chosen = os.environ.get("PIP_CONFIG_FILE", "")
    if chosen == os.devnull:
        return []
    home = os.environ.get("HOME")
    usual = os.environ.get("XDG_CONFIG_HOME") or f"{home}/.config"
    folders = (sys.prefix, f"{usual}/pip", f"{home}/.pip", f"{home}/Library/Application Support/pip", "/etc")
    return [chosen, *(f"{folder}/pip.conf" for folder in folders)]


def _has_private(urls: str) -> bool:
    return any(not url.startswith(_PUBLIC) for url in urls.split())
