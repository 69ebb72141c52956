"""The user's locale, and the files of settings in the home folder."""

from __future__ import annotations

import locale
import os
from collections.abc import Collection
from pathlib import Path
from typing import Final

from noria.workflows.files.inputs import normal_name

SETTINGS: Final = (
    ".Rprofile",
    ".Renviron",
    ".config/matplotlib/matplotlibrc",
    ".matplotlib/matplotlibrc",
    ".julia/config/startup.jl",
    ".octaverc",
    ".gnuplot",
    ".sqliterc",
    ".duckdbrc",
    ".jq",
)
"""The files in the home folder that common programs read unasked, and that can change their results."""


def home_settings(without: Collection[str]) -> dict[str, int]:
    """Return the sizes of the user's files of settings, except for those that jobs may run `without`."""
    paths = {f"~/{name}": Path.home() / name for name in SETTINGS}
    kept = {name: path for name, path in paths.items() if normal_name(path) not in without}
    return {name: path.stat().st_size for name, path in kept.items() if os.path.isfile(path)}  # noqa: PTH113


def locale_variables() -> dict[str, str]:
    """Return the variables by which the user's programs sort and format."""
    return {name: value for name, value in os.environ.items() if name == "LANG" or name.startswith("LC_")}


def collation() -> str:
    """Return the locale by which the user's programs sort; nothing if they sort by code points."""
    before = locale.setlocale(locale.LC_COLLATE)
    try:
        name = locale.setlocale(locale.LC_COLLATE, "")
    except locale.Error:
        return ""
    locale.setlocale(locale.LC_COLLATE, before)
    return "" if name.partition(".")[0] in ("C", "POSIX") else name
